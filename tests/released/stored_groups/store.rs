//! The coordinator's records as a table of keys: the last value of each key, without offsets.
//!
//! Implement [`Store`] to keep the groups in your own database. The layout of the rows belongs to
//! this example, and is no promised format. It cannot hold offsets that a transaction commits.

use kafka_coordination::group::GroupWrite;
use kafka_coordination::group_record::GroupRecord;
use std::collections::BTreeMap;
use std::io;

/// The value of each key.
pub(crate) type Rows = BTreeMap<Vec<u8>, Vec<u8>>;
/// The new value of each key, or `None` to delete the key.
pub(crate) type Changes = BTreeMap<Vec<u8>, Option<Vec<u8>>>;

/// A table of keys that only this process writes.
pub(crate) trait Store {
    /// Returns all rows. They must be durable, and no earlier write may take effect later.
    /// A store that was lost is an error: with no rows, all consumers would lose their offsets.
    fn load(&mut self) -> io::Result<Rows>;

    /// Stores all changes or none, also in a crash. Returns `Ok` only when they are durable.
    fn write(&mut self, changes: &Changes) -> Result<(), WriteError>;
}

/// Why a write has failed.
pub(crate) enum WriteError {
    /// No later load will return the changes.
    NotStored(io::Error),
    /// Any other failure, such as a timeout or a failed commit. If in doubt, return this.
    Unknown(io::Error),
}

/// Work for the thread that owns the store.
pub(crate) enum Job {
    Load,
    Write(GroupWrite),
}

/// The result of a [`Job`].
pub(crate) enum Completion {
    Loaded(io::Result<Rows>),
    Written(GroupWrite, Result<(), WriteError>),
}

impl Job {
    pub(crate) fn execute(self, store: &mut impl Store) -> Completion {
        match self {
            Self::Load => Completion::Loaded(store.load()),
            Self::Write(write) => {
                let result = store.write(&changes(&write));
                Completion::Written(write, result)
            }
        }
    }
}

/// A key and a value. A tombstone has no value.
pub(crate) type Record<'a> = (&'a [u8], Option<&'a [u8]>);

/// A row has the length of a tombstone's key, that key, and then the record's value. The key is
/// empty unless the record is that of a downgrade.
fn changes(write: &GroupWrite) -> Changes {
    let mut changes = Changes::new();
    let mut previous = None;
    for record @ (key, value) in write.records() {
        // Without its tombstone, a downgraded group loads as stable and never ends its rebalance.
        let tombstone = previous.filter(|&it| is_downgrade(it, record)).map_or(&[][..], |it| it.0);
        let length = (tombstone.len() as u64).to_be_bytes();
        changes.insert(key.to_vec(), value.map(|value| [&length, tombstone, value].concat()));
        previous = Some(record);
    }
    changes
}

/// Whether these adjacent records of one write turn a consumer group into a classic group.
fn is_downgrade(first: Record<'_>, second: Record<'_>) -> bool {
    use GroupRecord::{ConsumerGroupMetadata, GroupMetadata};
    match (GroupRecord::decode(first.0, first.1), GroupRecord::decode(second.0, second.1)) {
        (
            Ok(ConsumerGroupMetadata { group_id: deleted, value: None }),
            Ok(GroupMetadata { group_id, value: Some(_) }),
        ) => deleted == group_id,
        _ => false,
    }
}

/// The records to replay. The tombstone of a downgrade comes directly before its record.
pub(crate) fn records(rows: &Rows) -> io::Result<Vec<Record<'_>>> {
    let mut records = Vec::new();
    for (key, row) in rows {
        let parts = row.split_first_chunk().and_then(|(length, rest)| {
            rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)
        });
        let (tombstone, value) = parts.ok_or_else(|| io::Error::other("a row is damaged"))?;
        if !tombstone.is_empty() {
            records.push((tombstone, None));
        }
        records.push((key.as_slice(), Some(value)));
    }
    Ok(records)
}
