//! The checkpoint of a coordinator's log, encoded in steps while the log takes further batches.

use alloc::vec::Vec;
use bytes::Bytes;

use super::batch::LogError;
use super::checkpoint::{checkpoint_prefix, put_live_record};
use super::log::PartitionLog;

/// Gives the bytes that [`PartitionLog::begin_checkpoint`] would have given at its start. They may be
/// stored only once the batches below that log end offset are committed.
#[derive(Debug)]
pub(crate) struct StepwiseCheckpoint {
    body: Vec<Bytes>,
    checksum: u32,
}

impl StepwiseCheckpoint {
    /// Replaces any earlier one of this log. O(producers and aborted transactions).
    pub(crate) fn begin(log: &mut PartitionLog) -> Result<Self, LogError> {
        let mut checkpoint = Self { body: Vec::new(), checksum: 0 };
        checkpoint.push(log.checkpoint_without_records()?);
        if let Some(records) = &mut log.live_records {
            records.begin_snapshot(log.end_offset);
        }
        Ok(checkpoint)
    }

    /// Encodes live records until they have `bytes`. After the last, it returns the checkpoint.
    pub(crate) fn step(&mut self, log: &mut PartitionLog, bytes: usize) -> Option<Vec<Bytes>> {
        let mut buffer = Vec::new();
        let is_complete = log.live_records.as_mut().is_none_or(|records| {
            records.read_snapshot(|offset, record| {
                put_live_record(offset, record, &mut buffer);
                buffer.len() < bytes
            })
        });
        self.push(buffer);
        if !is_complete {
            return None;
        }
        self.body.insert(0, checkpoint_prefix(self.checksum).into());
        Some(core::mem::take(&mut self.body))
    }

    fn push(&mut self, buffer: Vec<u8>) {
        // A host may take a write of no bytes for a failure.
        if !buffer.is_empty() {
            self.checksum = crate::codec::crc32c_append(self.checksum, &buffer);
            self.body.push(buffer.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::{BatchHeader, RecordBatch, encode_records};
    use crate::producer::{EndMarker, MarkerKind, ProducerConfig, encode_marker};
    use crate::time::Timestamp;
    use crate::topic::TopicPartition;
    use proptest::prelude::*;

    const NOW: Timestamp = Timestamp::from_millis(0);

    #[derive(Clone, Copy, Debug)]
    enum Change {
        /// A key's type and name, whether it has a value, and the producer of its transaction.
        Record(u8, u8, bool, Option<i64>),
        Marker(i64, bool),
    }

    fn change() -> impl Strategy<Value = Change> {
        let record = (0..2_u8, 0..4_u8, prop::bool::weighted(0.8), prop::option::of(0..2_i64));
        prop_oneof![
            4 => record.prop_map(|(kind, name, has_value, id)| Change::Record(kind, name, has_value, id)),
            1 => (0..2_i64, any::<bool>()).prop_map(|(id, commits)| Change::Marker(id, commits)),
        ]
    }

    fn apply(log: &mut PartitionLog, change: Change) {
        let base_offset = log.end_offset();
        let mut bytes = match change {
            Change::Record(kind, name, has_value, producer_id) => {
                let header = BatchHeader {
                    is_transactional: producer_id.is_some(),
                    producer_id: producer_id.unwrap_or(-1),
                    producer_epoch: if producer_id.is_some() { 0 } else { -1 },
                    ..BatchHeader::new(NOW)
                };
                let value = base_offset.to_be_bytes();
                encode_records(header, [(&[0, kind, name][..], has_value.then_some(&value[..]))])
                    .unwrap()
            }
            Change::Marker(producer_id, commits) => {
                let kind = if commits { MarkerKind::Commit } else { MarkerKind::Abort };
                let marker = EndMarker { kind, coordinator_epoch: 0, timestamp: NOW };
                encode_marker(base_offset, 0, producer_id, 0, marker).into()
            }
        };
        bytes.splice(..8, base_offset.to_be_bytes());
        log.replay(&RecordBatch::read(&bytes).unwrap(), NOW).unwrap();
    }

    proptest! {
        #[test]
        fn changes_between_the_steps_are_not_in_the_checkpoint(
            before in prop::collection::vec(change(), 0..30),
            between in prop::collection::vec(prop::collection::vec(change(), 0..4), 30),
            step_bytes in 1..100_usize,
        ) {
            let partition = TopicPartition::new("__consumer_offsets", 0);
            let log = &mut PartitionLog::with_live_records(partition, ProducerConfig::default());
            for change in before {
                apply(log, change);
            }
            let expected = log.begin_checkpoint().unwrap().into_uncommitted_bytes();
            let mut checkpoint = StepwiseCheckpoint::begin(log).unwrap();
            let buffers = between.into_iter().find_map(|changes| {
                for change in changes {
                    apply(log, change);
                }
                checkpoint.step(log, step_bytes)
            });
            let buffers = buffers.unwrap();
            // After the checksum and the producers, each buffer ends with the record that fills it.
            prop_assert!(buffers.iter().skip(2).all(|it| (1..step_bytes + 35).contains(&it.len())));
            prop_assert_eq!(buffers.concat(), expected);
        }
    }
}
