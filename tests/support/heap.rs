//! Measures the heap memory of a value.

/// The allocator's overhead per allocation, in bytes.
const ALLOCATION_OVERHEAD: u64 = 16;

/// Drops the value, and returns the bytes that this frees.
pub(crate) fn freed_bytes<T>(value: T) -> u64 {
    let freed = allocation_counter::measure(|| drop(value));
    freed.bytes_current.unsigned_abs() + ALLOCATION_OVERHEAD * freed.count_current.unsigned_abs()
}
