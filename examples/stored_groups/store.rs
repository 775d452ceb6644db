//! A table of keys. Implement [`Store`] to keep the groups in your own database.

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
