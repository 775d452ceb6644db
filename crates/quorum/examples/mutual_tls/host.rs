//! A host that replicates a set of topic names.

use kafka_coordination_quorum::{
    BoxError, Config, Node, ProposeError, SnapshotReader, SnapshotWriter, StateMachine, prepare,
};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The node changes the names through one clone, and the host reads them through another.
#[derive(Clone, Default)]
pub(crate) struct Topics(pub(crate) Arc<Mutex<BTreeSet<Vec<u8>>>>);

impl StateMachine for Topics {
    fn apply(&mut self, _offset: i64, name: &[u8]) -> Result<Vec<u8>, BoxError> {
        let is_new = self.0.lock().unwrap().insert(name.to_vec());
        Ok(if is_new { "created" } else { "exists" }.into())
    }

    fn snapshot(&mut self, _end: i64, out: &mut SnapshotWriter) -> Result<(), BoxError> {
        Ok(self.0.lock().unwrap().iter().try_for_each(|name| out.write(name))?)
    }

    fn restore(&mut self, _end: i64, records: &mut SnapshotReader) -> Result<(), BoxError> {
        *self.0.lock().unwrap() = records.collect::<Result<_, _>>()?;
        Ok(())
    }
}

/// Blocks until the node is ready. Each start of each node runs this.
pub(crate) fn start(
    config: Config,
    id: i32,
    address: &str,
    votes: bool,
) -> Result<(Node, Topics), BoxError> {
    prepare(&config, "topics", id, address, Duration::MAX)?;
    let topics = Topics::default();
    let node = Node::start(config, topics.clone())?;
    if votes {
        node.become_voter(Duration::MAX).wait()?;
    } else {
        node.caught_up(Duration::MAX).wait()?;
        let status = node.status();
        // After a lost disk, the voter with this id has another directory.
        let own = status.voters.iter().find(|it| it.node_id() == id);
        node.remove_voter(own.unwrap_or(&status.local), Duration::MAX).wait()?;
    }
    Ok((node, topics))
}

pub(crate) async fn create(node: &Node, name: &str) -> String {
    match node.propose(name, Duration::from_secs(30)).await {
        Ok(response) => String::from_utf8_lossy(&response).into(),
        Err(ProposeError::NotApplied(error)) => format!("safe to repeat: {error}"),
        Err(error) => error.to_string(), // It may still be applied.
    }
}
