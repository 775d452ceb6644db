//! Makes the type of `state_machine.rs` the state machine of a node.

use super::host::Result;
use super::host::machine;
use super::host::snapshot::{SnapshotReader, SnapshotWriter};
use super::state_machine::StateMachine;
use std::{io, iter};

impl machine::StateMachine for StateMachine {
    fn apply(&mut self, _: i64, command: &[u8]) -> Result<Vec<u8>> {
        Ok(Self::apply(self, command).into())
    }

    fn snapshot(&mut self, _: i64, snapshot: &mut SnapshotWriter) -> Result<()> {
        Ok(Self::snapshot(self).into_iter().try_for_each(|record| snapshot.write(record))?)
    }

    fn restore(&mut self, end_offset: i64, snapshot: &mut SnapshotReader) -> Result<()> {
        // That file takes all records at once.
        let records = iter::from_fn(|| snapshot.next_record()).collect::<io::Result<Vec<_>>>()?;
        // That file may expect only records which its own `snapshot` has returned.
        *self = if end_offset == 0 { Self::default() } else { Self::restore(&records)? };
        Ok(())
    }
}
