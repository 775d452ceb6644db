//! What compaction leaves of a batch whose records it has removed.

use bytes::Bytes;

pub(crate) fn emptied(batch: &[u8]) -> Bytes {
    let mut header = batch[..61].to_vec();
    // The length, and the number of records.
    header[8..12].copy_from_slice(&49_i32.to_be_bytes());
    header[57..].fill(0);
    let checksum = crc32c::crc32c(&header[21..]);
    header[17..21].copy_from_slice(&checksum.to_be_bytes());
    header.into()
}
