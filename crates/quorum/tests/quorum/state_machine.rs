//! The calls that a state machine gets, and what follows from its failures.

use crate::cluster::{
    Cluster, Hooked, Log, Result, WAIT, commit, not_applied, shut_down, unknown, wait_until,
};
use kafka_coordination_quorum::{
    Config, ErrorKind, Node, SnapshotReader, SnapshotWriter, StateMachine, copy_state,
};
use std::error::Error as _;
use std::io;
use std::sync::mpsc;

fn with_snapshots(cluster: &Cluster, records_per_snapshot: u32) -> Config {
    let mut config = cluster.config(0);
    config.records_per_snapshot = records_per_snapshot;
    config
}

/// The store outlives its node, so it is ahead of the snapshot at the second start. The first three
/// records of the log are the quorum's own.
#[test]
fn each_start_restores_a_store_that_is_ahead_and_applies_the_rest_again() -> Result {
    for (records_per_snapshot, first, second) in [
        (100, "restore 0, apply 3, apply 4, apply 5", "restore 0, apply 3, apply 4, apply 5"),
        (5, "restore 0, apply 3, apply 4, snapshot 5, apply 5", "restore 5, apply 5"),
    ] {
        let (cluster, store) = (Cluster::new(1, 1)?, Log::default());
        for (commands, expected) in [(&["a", "b", "c"][..], first), (&[], second)] {
            let (record, calls) = mpsc::channel();
            let hook = move |name: &str, offset| Ok(record.send(format!("{name} {offset}"))?);
            let config = with_snapshots(&cluster, records_per_snapshot);
            let node = Node::start(config, Hooked(store.clone(), hook))?;
            node.caught_up(WAIT).wait()?;
            for command in commands {
                commit(&node, command)?;
            }
            node.shut_down(WAIT).wait()?;
            assert_eq!(calls.iter().collect::<Vec<_>>().join(", "), expected);
            assert_eq!(store.commands(), ["a", "b", "c"]);
        }
    }
    Ok(())
}

fn records_of_many_batches() -> Vec<String> {
    let mut records: Vec<_> = (0..2_500).map(|index| index.to_string()).collect();
    records.splice(7..7, [String::new(), "x".repeat(3 << 20)]);
    records
}

#[test]
fn a_snapshot_of_many_batches_is_restored_in_order() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let mut records = records_of_many_batches();
    let log = Log::default();
    let node = Node::start(with_snapshots(&cluster, 4), log.clone())?;
    log.0.lock().unwrap().clone_from(&records);
    commit(&node, "last")?;
    node.shut_down(WAIT).wait()?;
    let (node, restored) = cluster.start(0)?;
    records.push("last".into());
    assert!(restored.commands() == records);
    shut_down(&[node])
}

#[test]
fn an_error_or_a_panic_stops_the_node_before_its_next_snapshot() -> Result {
    for (method, panics) in
        [("apply", false), ("apply", true), ("snapshot", false), ("snapshot", true)]
    {
        let cluster = Cluster::new(1, 1)?;
        let hook = move |name: &str, _| {
            assert!(name != method || !panics, "the store is full");
            if name == method { Err(io::Error::other("the store is full").into()) } else { Ok(()) }
        };
        let node = Node::start(with_snapshots(&cluster, 4), Hooked(Log::default(), hook))?;
        assert_eq!(unknown(node.propose("a", WAIT).wait()), ErrorKind::Stopped);
        let error = node.stopped().wait().unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StateMachine);
        let text = error.to_string();
        assert!(text.contains(method) && text.contains("the store is full"), "{text}");
        assert_eq!(error.source().unwrap().is::<io::Error>(), !panics);
        assert!(!cluster.has_snapshot(0) && node.status().is_stopped);
        assert_eq!(not_applied(node.propose("b", WAIT).wait()), ErrorKind::Stopped);
        assert_eq!(node.caught_up(WAIT).wait().unwrap_err().kind(), ErrorKind::Stopped);
        assert_eq!(node.shut_down(WAIT).wait().unwrap_err().kind(), ErrorKind::StateMachine);

        let (node, log) = cluster.start(0)?;
        node.caught_up(WAIT).wait()?;
        assert_eq!(log.commands(), ["a"]);
        shut_down(&[node])?;
    }
    Ok(())
}

/// A store that takes itself for up to date.
struct Keeps;

impl StateMachine for Keeps {
    fn apply(&mut self, _: i64, _: &[u8]) -> Result<Vec<u8>> {
        Ok(Vec::new())
    }

    fn snapshot(&mut self, _: i64, snapshot: &mut SnapshotWriter) -> Result {
        Ok(snapshot.write("state")?)
    }

    fn restore(&mut self, _: i64, _: &mut SnapshotReader) -> Result {
        Ok(())
    }
}

#[test]
fn a_restore_that_fails_or_leaves_records_unread_fails_the_start() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let node = Node::start(with_snapshots(&cluster, 1), Keeps)?;
    wait_until("there is a snapshot", || cluster.has_snapshot(0));
    shut_down(&[node])?;
    let fails = Hooked(Log::default(), |_: &str, _| Err("no store".into()));
    for (result, reason) in [
        (Node::start(cluster.config(0), Keeps), "1 records unread"),
        (Node::start(cluster.config(0), fails), "no store"),
    ] {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StateMachine);
        assert!(error.to_string().contains(reason), "{error}");
    }
    Ok(())
}

#[test]
fn a_state_is_copied_without_a_node() -> Result {
    let source = Log::default();
    source.0.lock().unwrap().extend(records_of_many_batches());
    let target = Log::default();
    target.0.lock().unwrap().push("replaced".into());
    let (record, calls) = mpsc::channel();
    let hook = |name: &str, offset| Ok(record.send(format!("{name} {offset}"))?);
    copy_state(&mut Hooked(source, hook), &mut Hooked(target.clone(), hook), 7)?;
    assert!(target.commands() == records_of_many_batches());
    assert_eq!(calls.try_iter().collect::<Vec<_>>(), ["snapshot 7", "restore 7"]);
    copy_state(&mut Log::default(), &mut target.clone(), 0)?;
    assert_eq!(target.commands(), [""; 0]);
    Ok(())
}

#[test]
fn a_copy_of_a_state_fails_where_a_node_would_stop() {
    let mut fails = Hooked(Log::default(), |_: &str, _| Err("no store".into()));
    let mut panics = Hooked(Log::default(), |_: &str, _| panic!("no store"));
    for (result, method, reason) in [
        (copy_state(&mut Keeps, &mut Keeps, 1), "restore", "unread"),
        (copy_state(&mut Keeps, &mut fails, 1), "restore", "no store"),
        (copy_state(&mut Keeps, &mut panics, 1), "restore", "no store"),
        (copy_state(&mut fails, &mut Log::default(), 1), "snapshot", "no store"),
        (copy_state(&mut panics, &mut Log::default(), 1), "snapshot", "no store"),
    ] {
        let error = result.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::StateMachine);
        let text = error.to_string();
        assert!(text.contains(method) && text.contains(reason), "{text}");
    }
}
