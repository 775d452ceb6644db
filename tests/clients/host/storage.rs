//! The bytes of one partition, and the faults of its writes.

use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::RecordBatch;

/// What happens to a write. The partition is then unavailable until it is restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// Its outcome is unknown, and it is stored.
    Landed,
    /// Its outcome is unknown, and it is not stored.
    Vanished,
    /// It is stored, but the broker stops leading before it responds.
    Moved,
    /// It is stored and its response is lost. Then the broker stops leading.
    Unanswered,
}

impl Fault {
    pub(crate) fn parse(name: &str) -> Self {
        match name {
            "landed" => Self::Landed,
            "vanished" => Self::Vanished,
            "moved" => Self::Moved,
            "unanswered" => Self::Unanswered,
            _ => panic!("no such fault: {name}"),
        }
    }

    pub(crate) const fn has_unknown_outcome(self) -> bool {
        matches!(self, Self::Landed | Self::Vanished)
    }
}

#[derive(Default)]
pub(crate) struct Storage {
    batches: Vec<Vec<u8>>,
    pub(crate) next_fault: Option<Fault>,
    /// The fault that has made the partition unavailable.
    pub(crate) outage: Option<Fault>,
}

impl Storage {
    /// Returns the fault that the write has met.
    pub(crate) fn write(&mut self, batch: Vec<u8>) -> Option<Fault> {
        assert_eq!(self.outage, None, "a write during an outage");
        assert_eq!(RecordBatch::read(&batch).unwrap().header().base_offset, self.end_offset());
        self.outage = self.next_fault.take();
        if self.outage != Some(Fault::Vanished) {
            self.batches.push(batch);
        }
        self.outage
    }

    pub(crate) fn batches(&self) -> impl DoubleEndedIterator<Item = RecordBatch<'_>> {
        self.batches.iter().map(|it| RecordBatch::read(it).unwrap())
    }

    pub(crate) fn end_offset(&self) -> i64 {
        self.batches().next_back().map_or(0, |it| it.header().last_offset() + 1)
    }

    /// The number at the start of each value.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u32> {
        self.batches().map(|it| decompressed(&it)).flat_map(|bytes| {
            let records = RecordBatch::read(&bytes).unwrap().records().unwrap();
            let values = records.map(|it| it.unwrap().value.unwrap());
            values.map(|it| u32::from_be_bytes(*it.first_chunk().unwrap())).collect::<Vec<_>>()
        })
    }
}

/// The same batch without compression. Its checksum is stale.
fn decompressed(batch: &RecordBatch<'_>) -> Vec<u8> {
    let (header, records) = batch.bytes().split_at(61);
    let records = Codecs::default().decompress_to_vec(batch.header().compression, records);
    let mut bytes = [header, &records.unwrap()].concat();
    // The length, and the low byte of the attributes.
    let length = u32::try_from(bytes.len() - 12).unwrap();
    bytes[8..12].copy_from_slice(&length.to_be_bytes());
    bytes[22] &= !7;
    bytes
}
