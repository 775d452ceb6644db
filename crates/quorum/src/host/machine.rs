//! What a node needs of the state that it replicates, and how it calls that.

use super::error::{BoxError, Error, ErrorKind};
use super::snapshot::{MemoryFile, SnapshotFile, SnapshotReader, SnapshotWriter};
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::SnapshotHeader;
use kafka_coordination::kraft::voters::KRaftVersion;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

/// The replicated state. The node calls it on its own thread, and does nothing else meanwhile. A
/// call that takes a fetch timeout, two seconds by default, can start an election.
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
        let kraft_version = KRaftVersion::V0;
        let header =
            SnapshotHeader { last_contained_log_timestamp: now, kraft_version, voters: None };
        let writer = SnapshotWriter::new(Arc::new(MemoryFile::default()), &header, 0, now)?;
        restore(target, end_offset, Some(snapshot(source, end_offset, writer)?))
    };
    copy().map_err(Error::from_boxed)
}

/// Returns the whole file, which is not synced yet.
pub(crate) fn snapshot(
    state: &mut impl StateMachine,
    end_offset: i64,
    mut writer: SnapshotWriter,
) -> Result<Arc<dyn SnapshotFile>, BoxError> {
    let result = call("snapshot", end_offset, || state.snapshot(end_offset, &mut writer));
    // The state machine may have ignored this error, and is not its cause.
    if let Some(failure) = writer.failure {
        return Err(
            format!("the snapshot at offset {end_offset} cannot be written: {failure}").into()
        );
    }
    result?;
    Ok(writer.finish()?)
}

/// `file` must have been checked. Without one, the state becomes empty.
pub(crate) fn restore(
    state: &mut impl StateMachine,
    end_offset: i64,
    file: Option<Arc<dyn SnapshotFile>>,
) -> Result<(), BoxError> {
    let mut reader = SnapshotReader::new(file)?;
    let result = call("restore", end_offset, || {
        state.restore(end_offset, &mut reader)?;
        // A store that has kept its own state would apply commands twice, or lack some.
        match reader.by_ref().count() {
            0 => Ok(()),
            count => Err(format!("it has left {count} records unread").into()),
        }
    });
    // A state machine that has skipped this error, as by `flatten`, has only a part of the state.
    if let Some(failure) = reader.failure {
        return Err(format!("the snapshot at offset {end_offset} cannot be read: {failure}").into());
    }
    Ok(result?)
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
