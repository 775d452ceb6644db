//! What a node needs of the state that it replicates, and the bytes of that state's snapshots.

use super::error::{BoxError, Error, ErrorKind};
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    SnapshotHeader, encode_data_batch, encode_snapshot_footer, encode_snapshot_header,
};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::{fmt, io, vec};

/// A batch of a snapshot ends at this many records, or at `BATCH_BYTES`.
const BATCH_RECORDS: usize = 1_000;
const BATCH_BYTES: usize = 1 << 20;

/// The replicated state. The node calls it on its own thread, and does nothing else meanwhile. A
/// call that takes two seconds can start an election.
///
/// An error or a panic stops this node, which then makes no further call.
pub trait StateMachine {
    /// Executes a committed command, and returns the response for the caller that has proposed it.
    ///
    /// Each node applies each command, and again after a restart. So a command that always fails
    /// would stop all nodes for good: **respond to an invalid command with `Ok`.** A clock, a random
    /// number or the order of a `HashMap` would make the nodes differ, so use only the state and
    /// the arguments. Skip no command, even if your store has seen its offset before.
    ///
    /// `offset` is the command's place in the log, and the same on all nodes. Offsets have gaps.
    ///
    /// # Errors
    /// Only if this node cannot go on, as after a failure of its store.
    fn apply(&mut self, offset: i64, command: &[u8]) -> Result<Vec<u8>, BoxError>;

    /// Writes the whole state, as any number of records. It has the commands below `end_offset`.
    ///
    /// # Errors
    /// If the state cannot be read, or `snapshot` cannot be written.
    fn snapshot(&mut self, end_offset: i64, snapshot: &mut SnapshotWriter) -> Result<(), BoxError>;

    /// **Replaces the whole state** by the one that wrote these records, on this node or on another.
    ///
    /// This is the first call after each start, and comes again if the node has fallen far behind.
    /// If there is no snapshot yet, `end_offset` is 0 and there are no records. A persistent store
    /// must drop what it has even then, since the node applies all commands from `end_offset` on.
    /// Your server may be reading during a later call, so replace the state in one step.
    ///
    /// # Errors
    /// If a record cannot be read, or the state cannot be replaced. The node also stops if this
    /// returns without having read all records.
    fn restore(&mut self, end_offset: i64, snapshot: &mut SnapshotReader) -> Result<(), BoxError>;
}

/// Takes the records of a snapshot.
pub struct SnapshotWriter {
    epoch: i32,
    now: Timestamp,
    bytes: Vec<u8>,
    /// The offset of the first record of `batch`.
    offset: i64,
    batch: Vec<Vec<u8>>,
    batch_bytes: usize,
}

impl SnapshotWriter {
    /// Adds a record, which [`StateMachine::restore`] gets back unchanged and in this order.
    ///
    /// # Errors
    /// If the record cannot be stored. The snapshot then fails, whatever the state machine returns.
    pub fn write(&mut self, record: impl AsRef<[u8]>) -> io::Result<()> {
        let record = record.as_ref();
        self.batch.push(record.to_vec());
        self.batch_bytes += record.len();
        if self.batch.len() >= BATCH_RECORDS || self.batch_bytes >= BATCH_BYTES {
            self.end_batch()?;
        }
        Ok(())
    }

    /// A snapshot is a header with the voters, the state as data batches, and a footer.
    pub(crate) fn new(header: &SnapshotHeader, epoch: i32, now: Timestamp) -> io::Result<Self> {
        let mut bytes = Vec::new();
        let offset =
            encode_snapshot_header(header, epoch, now, &mut bytes).map_err(io::Error::other)?;
        Ok(Self { epoch, now, bytes, offset, batch: Vec::new(), batch_bytes: 0 })
    }

    pub(crate) fn finish(mut self) -> io::Result<Vec<u8>> {
        self.end_batch()?;
        encode_snapshot_footer(self.offset, self.epoch, self.now, &mut self.bytes)
            .map_err(io::Error::other)?;
        Ok(self.bytes)
    }

    /// A batch that fails stays, so `finish` fails too.
    fn end_batch(&mut self) -> io::Result<()> {
        if !self.batch.is_empty() {
            encode_data_batch(self.offset, self.epoch, self.now, &self.batch, &mut self.bytes)
                .map_err(io::Error::other)?;
            self.offset += i64::try_from(self.batch.len()).map_err(io::Error::other)?;
            self.batch.clear();
            self.batch_bytes = 0;
        }
        Ok(())
    }
}

impl fmt::Debug for SnapshotWriter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotWriter").finish_non_exhaustive()
    }
}

/// The records of a snapshot, in the order in which they were written.
pub struct SnapshotReader {
    pub(crate) records: vec::IntoIter<Bytes>,
}

impl Iterator for SnapshotReader {
    type Item = io::Result<Vec<u8>>;

    fn next(&mut self) -> Option<Self::Item> {
        self.records.next().map(|record| Ok(record.to_vec()))
    }
}

impl fmt::Debug for SnapshotReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotReader").finish_non_exhaustive()
    }
}

/// Has `target` restore a snapshot of `source`, as a node does. It is for the tests of your state machine:
/// `target` must then equal `source`, whatever it had before. Both calls get `end_offset`.
///
/// # Errors
/// [`ErrorKind::StateMachine`] if a call fails or panics, or `restore` leaves records unread.
pub fn copy_state(
    source: &mut impl StateMachine,
    target: &mut impl StateMachine,
    end_offset: i64,
) -> Result<(), Error> {
    let mut copy = || -> Result<(), BoxError> {
        let now = Timestamp::from_millis(0);
        let kraft_version = kafka_coordination::kraft::voters::KRaftVersion::V0;
        let header =
            SnapshotHeader { last_contained_log_timestamp: now, kraft_version, voters: None };
        let mut snapshot = SnapshotWriter::new(&header, 0, now)?;
        call("snapshot", end_offset, || source.snapshot(end_offset, &mut snapshot))?;
        Ok(restore(target, end_offset, super::host::data_records(&snapshot.finish()?.into())?)?)
    };
    copy().map_err(Error::from_boxed)
}

pub(crate) fn restore(
    state: &mut impl StateMachine,
    end_offset: i64,
    records: Vec<Bytes>,
) -> Result<(), Error> {
    let mut snapshot = SnapshotReader { records: records.into_iter() };
    call("restore", end_offset, || {
        state.restore(end_offset, &mut snapshot)?;
        // A store that has kept its own state would apply commands twice, or lack some.
        match snapshot.records.len() {
            0 => Ok(()),
            count => Err(format!("it has left {count} records unread").into()),
        }
    })
}

/// Runs the method of the state machine that has this name.
pub(crate) fn call<T>(
    name: &str,
    offset: i64,
    method: impl FnOnce() -> Result<T, BoxError>,
) -> Result<T, Error> {
    catch_panic(method).map_err(|error| {
        let context = format!("the state machine has failed in `{name}` at offset {offset}: ");
        Error::caused_by(ErrorKind::StateMachine, &context, error)
    })
}

/// Turns a panic into an error. The caller must then drop all that `run` has changed.
pub(crate) fn catch_panic<T>(run: impl FnOnce() -> Result<T, BoxError>) -> Result<T, BoxError> {
    catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or_else(|| panic.downcast_ref().copied());
        Err(format!("a panic: {}", text.unwrap_or("it has no message")).into())
    })
}
