//! The state of a simulated node: that of `kraft_server`, which would not show a command that is
//! applied twice, and a check of the offsets.

use super::super::host::Result;
use super::super::host::machine::StateMachine;
use super::super::host::snapshot::{SnapshotReader, SnapshotWriter};
use super::super::state_machine;
use std::ops::Deref;

#[derive(Default)]
pub(crate) struct CheckedState {
    state: state_machine::StateMachine,
    /// It has no command at or above this offset.
    end_offset: i64,
}

impl CheckedState {
    fn check_lacks(&self, offset: i64) -> Result<()> {
        if offset < self.end_offset {
            return Err(format!("the state has the commands below {}", self.end_offset).into());
        }
        Ok(())
    }
}

impl Deref for CheckedState {
    type Target = state_machine::StateMachine;

    fn deref(&self) -> &Self::Target {
        &self.state
    }
}

impl StateMachine for CheckedState {
    fn apply(&mut self, offset: i64, command: &[u8]) -> Result<Vec<u8>> {
        self.check_lacks(offset)?;
        self.end_offset = offset + 1;
        StateMachine::apply(&mut self.state, offset, command)
    }

    fn snapshot(&mut self, end_offset: i64, snapshot: &mut SnapshotWriter) -> Result<()> {
        self.check_lacks(end_offset)?;
        StateMachine::snapshot(&mut self.state, end_offset, snapshot)
    }

    fn restore(&mut self, end_offset: i64, snapshot: &mut SnapshotReader) -> Result<()> {
        self.end_offset = end_offset;
        StateMachine::restore(&mut self.state, end_offset, snapshot)
    }
}
