//! The mistakes that no call reports, so that only the log shows them.

use crate::cluster::{Cluster, Hooked, Log, Result, WAIT, shut_down, unknown};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{Config, ErrorKind, Node};
use std::fs::{self, File};
use std::path::Path;
use tracing::Subscriber;

fn log_to(path: &Path) -> Result<impl Subscriber + use<>> {
    let log = tracing_subscriber::fmt().with_max_level(tracing::Level::WARN);
    Ok(log.with_ansi(false).with_writer(File::create(path)?).finish())
}

#[test]
fn a_failure_that_nobody_awaits_and_a_lone_voter_are_logged() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let warnings = Warnings::from_now();

    // Node 0 is the only voter, and node 1 is an observer.
    for (id, count, is_warned) in [(0, 2, true), (0, 1, false), (1, 2, false)] {
        let path = cluster.directory(id).join("start");
        let config = Config::new(cluster.directory(id), &cluster.addresses[..count]);
        let start = || Node::start(config, Log::default());
        shut_down(&[tracing::subscriber::with_default(log_to(&path)?, start)?])?;
        let log = fs::read_to_string(path)?;
        assert_eq!(log.contains("the only voter"), is_warned, "node {id} of {count}: {log}");
    }

    let hook =
        |name: &str, _| if name == "apply" { Err("this is not awaited".into()) } else { Ok(()) };
    let node = Node::start(cluster.config(0), Hooked(Log::default(), hook))?;
    assert_eq!(unknown(node.propose("a", WAIT).wait()), ErrorKind::Stopped);
    assert_eq!(warnings.count(&["this is not awaited"]), 1);
    Ok(())
}
