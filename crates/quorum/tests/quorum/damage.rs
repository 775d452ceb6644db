//! A file of the leader is damaged while that runs, and a new node asks for its bytes.

use crate::cluster::{Cluster, Log, Result, SHORT, WAIT, commit, shut_down, wait_until};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{ErrorKind, Node};
use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::time::Duration;

/// Changes the leader's only file with this extension. Both nodes go on, and the log has `warning`.
/// Once the file is repaired, the new node catches up.
fn join_with_damage(
    extension: &str,
    damage: fn(&mut Vec<u8>),
    warning: impl Fn(&Cluster) -> String,
) -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(2, 1)?;
    let mut config = cluster.config(0);
    config.records_per_snapshot = if extension == "log" { u32::MAX } else { 10 };
    config.snapshot_retention = Duration::ZERO;
    let leader = Node::start(config, Log::default())?;
    (0..10).try_for_each(|_| commit(&leader, "a command").map(drop))?;
    let paths = fs::read_dir(cluster.directory(0))?.map(|entry| entry.unwrap().path());
    let paths: Vec<_> =
        paths.filter(|it| it.extension().is_some_and(|it| it == extension)).collect();
    let [path] = &paths[..] else { panic!("{paths:?}") };
    let intact = fs::read(path)?;
    let replace = |bytes: &[u8]| -> Result {
        let file = File::options().write(true).open(path)?;
        file.write_all_at(bytes, 0)?;
        Ok(file.set_len(bytes.len().try_into()?)?)
    };
    let mut damaged = intact.clone();
    damage(&mut damaged);
    replace(&damaged)?;

    let (new, log) = cluster.start(1)?;
    let warning = warning(&cluster);
    wait_until("the log shows the damage", || warnings.count(&[&warning]) > 0);
    std::thread::sleep(Duration::from_secs(2));
    warnings.await_rare(&[&warning]);
    assert_eq!(new.caught_up(SHORT).wait().unwrap_err().kind(), ErrorKind::TimedOut);
    replace(&intact)?;
    commit(&leader, "a command")?;
    new.caught_up(WAIT).wait()?;
    wait_until("the new node has all commands", || log.commands().len() == 11);
    shut_down(&[leader, new])
}

fn names_the_leader(cluster: &Cluster) -> String {
    format!("peer=\"{}\"", cluster.addresses[0])
}

fn change_a_command(bytes: &mut Vec<u8>) {
    let index = bytes.windows(9).position(|it| it == b"a command").unwrap();
    bytes.splice(index..=index, *b"A");
}

#[test]
fn a_node_that_gets_a_damaged_snapshot_names_the_peer_and_goes_on() -> Result {
    join_with_damage("checkpoint", change_a_command, names_the_leader)
}

#[test]
fn a_node_that_gets_a_damaged_batch_names_the_peer_and_goes_on() -> Result {
    join_with_damage("log", change_a_command, names_the_leader)
}

/// No checksum covers the length.
#[test]
fn a_node_that_gets_a_batch_with_a_damaged_length_names_the_peer_and_goes_on() -> Result {
    join_with_damage("log", |bytes| bytes[9] = 1, names_the_leader)
}

#[test]
fn a_leader_that_cannot_read_its_log_for_a_peer_warns_and_goes_on() -> Result {
    join_with_damage(
        "log",
        |bytes| bytes.truncate(100),
        |_| "cannot be read: failed to fill".into(),
    )
}

#[test]
fn a_leader_whose_snapshot_is_cut_short_warns_and_goes_on() -> Result {
    join_with_damage(
        "checkpoint",
        |bytes| bytes.truncate(100),
        |_| "cannot be read: the snapshot".into(),
    )
}
