//! CRC-32C, the checksum of record batches and producer snapshots.

/// The checksum of the concatenated parts, hardware-accelerated where available.
#[cfg(feature = "std")]
pub(crate) fn crc32c(parts: &[&[u8]]) -> u32 {
    parts.iter().fold(0, |checksum, part| crc32c::crc32c_append(checksum, part))
}

/// The checksum of the concatenated parts, computed with a lookup table, because CPU feature
/// detection needs `std`.
#[cfg(not(feature = "std"))]
pub(crate) fn crc32c(parts: &[&[u8]]) -> u32 {
    use crc::{CRC_32_ISCSI, Crc, Table};

    static CRC: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);
    let mut digest = CRC.digest();
    for part in parts {
        digest.update(part);
    }
    digest.finalize()
}
