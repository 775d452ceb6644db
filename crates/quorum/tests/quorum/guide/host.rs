use kafka_coordination_quorum::{
    BoxError, Config, Node, ProposeError, SnapshotReader, SnapshotWriter, StateMachine,
};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The node changes the names through one clone, and the host reads them through another.
#[derive(Clone, Default)]
struct Topics(Arc<Mutex<BTreeSet<Vec<u8>>>>);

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

pub(crate) async fn run(directory: &str, nodes: &[String]) -> Result<usize, BoxError> {
    let (topics, timeout) = (Topics::default(), Duration::from_secs(30));
    let node = Node::start(Config::new(directory, nodes), topics.clone())?;
    node.caught_up(timeout).await?;
    match node.propose("orders", timeout).await {
        Ok(response) => println!("{}", String::from_utf8_lossy(&response)),
        Err(ProposeError::NotApplied(error)) => println!("safe to repeat: {error}"),
        Err(error) => println!("{error}"), // It may still be applied.
    }
    let count = topics.0.lock().unwrap().len();
    node.shut_down(timeout).await?;
    Ok(count)
}
