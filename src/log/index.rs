//! The entries of the offset index and of the time index, and the search in their files.
//!
//! An entry holds its offset in 31 bits, relative to the segment's base offset.

use super::reader::{Files, SegmentError, SegmentFile, SegmentReader};
use super::segment::Segment;
use crate::codec::FixedWriter;
use crate::time::Timestamp;

/// How many entries are read at once.
const BLOCK_ENTRIES: u32 = 256;

/// An entry of the offset index: the last offset of a batch, and the batch's position.
#[derive(Clone, Copy, Debug)]
pub(super) struct OffsetEntry {
    pub(super) offset: i64,
    pub(super) position: u64,
}

impl OffsetEntry {
    /// Returns `None` if the offset or the position does not fit. The index is sparse, so a lookup
    /// then reads more headers.
    pub(super) fn to_bytes(self, base_offset: i64) -> Option<[u8; Segment::OFFSET_ENTRY_BYTES]> {
        let relative_offset = i32::try_from(self.offset.checked_sub(base_offset)?).ok()?;
        let position = i32::try_from(self.position).ok()?;
        let bytes = FixedWriter::new().put(relative_offset.to_be_bytes());
        (relative_offset >= 0).then_some(bytes.put(position.to_be_bytes()).bytes())
    }

    #[inline]
    fn from_bytes(base_offset: i64, bytes: [u8; Segment::OFFSET_ENTRY_BYTES]) -> Self {
        let entry = u64::from_be_bytes(bytes);
        let offset = base_offset.saturating_add_unsigned(entry >> u32::BITS);
        Self { offset, position: entry & u64::from(u32::MAX) }
    }
}

/// An entry of the time index: the largest timestamp so far, and the last offset of the first
/// batch that has it.
#[derive(Clone, Copy, Debug)]
pub(super) struct TimeEntry {
    pub(super) timestamp: Timestamp,
    pub(super) offset: i64,
}

impl TimeEntry {
    /// An offset that does not fit is lowered, so that a lookup starts earlier.
    pub(super) fn to_bytes(self, base_offset: i64) -> [u8; Segment::TIME_ENTRY_BYTES] {
        let relative_offset = self.offset.saturating_sub(base_offset).max(0);
        FixedWriter::new()
            .put(self.timestamp.as_millis().to_be_bytes())
            .put(i32::try_from(relative_offset).unwrap_or(i32::MAX).to_be_bytes())
            .bytes()
    }

    #[inline]
    fn from_bytes(base_offset: i64, bytes: [u8; Segment::TIME_ENTRY_BYTES]) -> Self {
        let [timestamp @ .., _, _, _, _] = bytes;
        let [_, _, _, _, _, _, _, _, relative_offset @ ..] = bytes;
        Self {
            timestamp: Timestamp::from_millis(i64::from_be_bytes(timestamp)),
            offset: base_offset.saturating_add(u32::from_be_bytes(relative_offset).into()),
        }
    }
}

/// The entries at the start of an index that meet a condition.
pub(super) struct Prefix<T> {
    pub(super) count: u32,
    /// The last of them.
    pub(super) last: Option<T>,
    /// The entry that follows them.
    pub(super) next: Option<T>,
}

impl<R: SegmentReader> Files<'_, R> {
    /// The entries of the offset index whose offset is at or below `offset`.
    pub(super) fn offset_entries_through(
        &mut self,
        offset: i64,
    ) -> Result<Prefix<OffsetEntry>, SegmentError<R::Error>> {
        let &Segment { base_offset, offset_entries, .. } = self.segment;
        let decode = |bytes| OffsetEntry::from_bytes(base_offset, bytes);
        self.prefix(SegmentFile::OffsetIndex, offset_entries, decode, |it| it.offset <= offset)
    }

    /// The entries at the start of the time index that are `included`.
    pub(super) fn time_entries_while(
        &mut self,
        included: impl Fn(TimeEntry) -> bool,
    ) -> Result<Prefix<TimeEntry>, SegmentError<R::Error>> {
        let &Segment { base_offset, time_entries, .. } = self.segment;
        let decode = |bytes| TimeEntry::from_bytes(base_offset, bytes);
        self.prefix(SegmentFile::TimeIndex, time_entries, decode, included)
    }

    /// A binary search. It tries the newest block first, which most lookups need, and reads single
    /// entries until one block is left.
    #[inline]
    fn prefix<const N: usize, T: Copy>(
        &mut self,
        file: SegmentFile,
        entries: u32,
        decode: impl Fn([u8; N]) -> T,
        included: impl Fn(T) -> bool,
    ) -> Result<Prefix<T>, SegmentError<R::Error>> {
        let (mut low, mut high, mut last, mut next) = (0, entries, None, None);
        let mut probe = entries.saturating_sub(BLOCK_ENTRIES);
        while high - low > BLOCK_ENTRIES {
            let entry = self.entries(file, probe, 1)?.first().map(|bytes| decode(*bytes));
            if entry.is_some_and(&included) {
                (low, last) = (probe + 1, entry);
            } else {
                (high, next) = (probe, entry);
            }
            probe = low + (high - low) / 2;
        }
        let block = if low < high { self.entries(file, low, high - low)? } else { &[] };
        let count = block.partition_point(|bytes| included(decode(*bytes)));
        let entry = |index| block.get::<usize>(index).map(|bytes| decode(*bytes));
        Ok(Prefix {
            count: low + u32::try_from(count).unwrap_or(BLOCK_ENTRIES),
            last: count.checked_sub(1).and_then(entry).or(last),
            next: entry(count).or(next),
        })
    }

    /// Fails if the last of several entries is all zeros, as Kafka leaves the indexes of the active
    /// segment in an unclean shutdown.
    pub(super) fn check_not_padded<const N: usize>(
        &mut self,
        file: SegmentFile,
        entries: u32,
    ) -> Result<(), SegmentError<R::Error>> {
        if entries > 1 && self.entries(file, entries - 1, 1)? == [[0; N]] {
            let (base_offset, position) = (self.segment.base_offset, position::<N>(entries - 1));
            return Err(SegmentError::Corrupt { base_offset, file, position });
        }
        Ok(())
    }

    #[inline]
    fn entries<const N: usize>(
        &mut self,
        file: SegmentFile,
        first: u32,
        count: u32,
    ) -> Result<&[[u8; N]], SegmentError<R::Error>> {
        let (entries, _) = self.read(file, position::<N>(first), count as usize * N)?.as_chunks();
        Ok(entries.get(..count as usize).unwrap_or(entries))
    }
}

/// The position of an entry in its file.
fn position<const N: usize>(index: u32) -> u64 {
    u64::from(index) * N as u64
}
