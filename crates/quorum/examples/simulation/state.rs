//! The state of a simulated node: a set of topic names. That would not show a command that is applied
//! twice, so it also checks the offsets.

use super::super::host::Result;
use super::super::host::machine::StateMachine;
use super::super::host::snapshot::{SnapshotReader, SnapshotWriter};
use bytes::Bytes;
use std::collections::BTreeSet;

#[derive(Default)]
pub(crate) struct CheckedState {
    pub(crate) topics: BTreeSet<Bytes>,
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

impl StateMachine for CheckedState {
    fn apply(&mut self, offset: i64, command: &[u8]) -> Result<Vec<u8>> {
        self.check_lacks(offset)?;
        self.end_offset = offset + 1;
        Ok(if let Some(name) = command.strip_prefix(b"create ") {
            let is_new = self.topics.insert(Bytes::copy_from_slice(name));
            if is_new { "created" } else { "exists" }.into()
        } else if command == b"list" {
            self.topics.iter().cloned().collect::<Vec<_>>().join(&b'\n')
        } else {
            "the commands are `create NAME` and `list`".into()
        })
    }

    fn snapshot(&mut self, end_offset: i64, snapshot: &mut SnapshotWriter) -> Result<()> {
        self.check_lacks(end_offset)?;
        Ok(self.topics.iter().try_for_each(|name| snapshot.write(name))?)
    }

    fn restore(&mut self, end_offset: i64, snapshot: &mut SnapshotReader) -> Result<()> {
        self.end_offset = end_offset;
        self.topics = snapshot.map(|name| Ok(name?.into())).collect::<Result<_>>()?;
        Ok(())
    }
}
