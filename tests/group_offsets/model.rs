//! The reference model: the offsets that result from replaying a log.

use kafka_coordination::Timestamp;
use kafka_coordination::group::offsets::{FetchedOffset, InspectOffsets, InspectedOffset};
use kafka_coordination::group_record::{GroupRecord, OffsetCommitValue};
use std::collections::BTreeMap;

/// A record or marker of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Entry {
    Record { producer_id: Option<i64>, key: Vec<u8>, value: Option<Vec<u8>> },
    Marker { producer_id: i64, is_committed: bool },
}

/// Group, topic and partition.
pub(crate) type PartitionKey = (String, String, i32);

/// The value of an offset commit record, and that record's offset in the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LoggedOffset {
    pub(crate) log_offset: i64,
    pub(crate) fetched: FetchedOffset,
    pub(crate) value: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Model {
    pub(crate) committed: BTreeMap<PartitionKey, LoggedOffset>,
    pub(crate) pending: BTreeMap<(i64, PartitionKey), LoggedOffset>,
}

impl Model {
    pub(crate) fn of<'a>(log: impl IntoIterator<Item = &'a (i64, Entry)>) -> Self {
        let mut model = Self::default();
        for (offset, entry) in log {
            model.apply(*offset, entry);
        }
        model
    }

    fn apply(&mut self, log_offset: i64, entry: &Entry) {
        match entry {
            Entry::Marker { producer_id, is_committed } => {
                let pending = std::mem::take(&mut self.pending);
                for ((id, partition_key), logged) in pending {
                    if id != *producer_id {
                        self.pending.insert((id, partition_key), logged);
                    } else if *is_committed
                        && self
                            .committed
                            .get(&partition_key)
                            .is_none_or(|other| other.log_offset < logged.log_offset)
                    {
                        self.committed.insert(partition_key, logged);
                    }
                }
            }
            Entry::Record { producer_id, key, value } => {
                let record = GroupRecord::decode(key, value.as_deref()).expect("a record");
                let GroupRecord::OffsetCommit { key, value } = record else { return };
                let partition_key =
                    (key.group_id.to_string(), key.topic.to_string(), key.partition);
                match (value, producer_id) {
                    (None, _) => {
                        self.committed.remove(&partition_key);
                        self.pending.retain(|(_, other), _| *other != partition_key);
                    }
                    (Some(value), None) => {
                        self.committed.insert(partition_key, LoggedOffset::new(log_offset, &value));
                    }
                    (Some(value), Some(producer_id)) => {
                        self.pending.insert(
                            (*producer_id, partition_key),
                            LoggedOffset::new(log_offset, &value),
                        );
                    }
                }
            }
        }
    }

    /// Fails if the state machine's offsets differ from the model's, in value or in record order.
    pub(crate) fn compare(&self, offsets: &InspectOffsets) -> Result<(), String> {
        let mut by_sequence = BTreeMap::new();
        let mut to_logged = |offset: &InspectedOffset, logged: Option<&LoggedOffset>| {
            let log_offset = logged.map_or(-1, |logged| logged.log_offset);
            by_sequence.insert(offset.sequence, log_offset);
            to_logged_offset(offset, log_offset)
        };
        let committed: BTreeMap<PartitionKey, LoggedOffset> = { offsets.committed.iter() }
            .map(|offset| (key_of(offset), to_logged(offset, self.committed.get(&key_of(offset)))))
            .collect();
        let pending: BTreeMap<(i64, PartitionKey), LoggedOffset> = { offsets.staged.iter() }
            .map(|(id, offset)| {
                let partition_key = (*id, key_of(offset));
                let logged = to_logged(offset, self.pending.get(&partition_key));
                (partition_key, logged)
            })
            .collect();
        let actual = Self { committed, pending };
        if *self != actual {
            return Err(format!("offsets\n  expected {self:?}\n  actual   {actual:?}"));
        }
        let has_all = by_sequence.len() == self.committed.len() + self.pending.len();
        if !has_all || !by_sequence.values().is_sorted() {
            return Err(format!("records are out of order: {by_sequence:?}"));
        }
        Ok(())
    }
}

pub(crate) fn key_of(offset: &InspectedOffset) -> PartitionKey {
    (offset.group_id.to_string(), offset.topic.to_string(), offset.partition)
}

impl LoggedOffset {
    fn new(log_offset: i64, value: &OffsetCommitValue<'_>) -> Self {
        let OffsetCommitValue { offset, leader_epoch, metadata, .. } = *value;
        let fetched = FetchedOffset::Committed {
            offset,
            leader_epoch,
            metadata: metadata.to_string().into(),
        };
        Self { log_offset, fetched, value: format!("{value:?}") }
    }
}

fn to_logged_offset(offset: &InspectedOffset, log_offset: i64) -> LoggedOffset {
    with_value(offset, |mut value| {
        value.expire_time = offset.expires;
        LoggedOffset::new(log_offset, &value)
    })
}

/// Returns an offset's commit timestamp, and its expire timestamp if it has one.
pub(crate) fn timestamps_of(offset: &InspectedOffset) -> (Timestamp, Option<Timestamp>) {
    with_value(offset, |value| (value.commit_time, offset.expires))
}

pub(crate) fn with_value<R>(
    offset: &InspectedOffset,
    callback: impl FnOnce(OffsetCommitValue<'_>) -> R,
) -> R {
    let key = [0, 1, 0, 0, 0, 0, 0, 0, 0, 0];
    match GroupRecord::decode(&key, Some(&offset.value)) {
        Ok(GroupRecord::OffsetCommit { value: Some(value), .. }) => callback(value),
        other => panic!("not an offset commit record: {other:?}"),
    }
}
