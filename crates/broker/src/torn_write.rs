//! Distinguishes a torn (partial) write at the end of a segment from corruption. The `controller`
//! example also includes this file.
//!
//! A write that a crash interrupts leaves a prefix of one batch. File systems may add zeros. Such a
//! batch was never acknowledged, and recovery removes it. Any other corrupt data may have been
//! acknowledged.

use kafka_coordination::producer::RecordBatch;

/// The size of a batch header, and the byte positions of its fields.
const HEADER_BYTES: usize = 61;
const LENGTH: usize = 8;
const LENGTH_END: usize = 12;
const MAGIC: usize = 16;
const CHECKSUM: usize = 17;
const CHECKSUMMED_FROM: usize = 21;
const LAST_OFFSET_DELTA: usize = 23;

/// Whether `tail`, all that follows the last valid batch, is a torn write. The valid batches end at
/// `end_offset`.
pub(crate) fn is_torn(tail: &[u8], end_offset: i64) -> bool {
    let nonzero_len = tail.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    if nonzero_len < HEADER_BYTES {
        return true;
    }
    let Ok(length) = usize::try_from(i32::from_be_bytes(field(tail, LENGTH))) else { return false };
    let size = LENGTH_END + length;
    // Records can end with zeros, so a batch of exactly its size counts as written in full.
    let is_incomplete = nonzero_len < size && tail.len() != size;
    is_incomplete && field(tail, MAGIC) == [2] && !has_corrupt_length(tail, nonzero_len, end_offset)
}

/// Whether the first batch is complete and only its length field, which the checksum does not
/// cover, is corrupt: at some other length the checksum matches or the next batch begins.
fn has_corrupt_length(tail: &[u8], nonzero_len: usize, end_offset: i64) -> bool {
    let offset_count = i64::from(i32::from_be_bytes(field(tail, LAST_OFFSET_DELTA))) + 1;
    let next_base_offset = end_offset.saturating_add(offset_count).to_be_bytes();
    let expected = u32::from_be_bytes(field(tail, CHECKSUM));
    let (mut checksum, mut checked_until) = (0, CHECKSUMMED_FROM);
    (HEADER_BYTES..=tail.len()).any(|end| {
        let (batch, rest) = tail.split_at(end);
        let is_followed = rest.starts_with(&next_base_offset);
        if !is_followed && end + next_base_offset.len() < nonzero_len {
            return false;
        }
        checksum = crc32c::crc32c_append(checksum, batch.split_at(checked_until).1);
        checked_until = end;
        let is_valid = |(next, _): (RecordBatch<'_>, _)| next.check_checksum().is_ok();
        checksum == expected || is_followed && RecordBatch::read_first(rest).is_ok_and(is_valid)
    })
}

fn field<const N: usize>(header: &[u8], at: usize) -> [u8; N] {
    header.get(at..).and_then(<[u8]>::first_chunk).copied().unwrap_or([0; N])
}
