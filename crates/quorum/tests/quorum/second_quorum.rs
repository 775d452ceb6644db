//! An empty node whose list lacks the nodes of a quorum that still runs.

use crate::cluster::{Cluster, Result, SHORT, WAIT, commit, in_parallel, shut_down};
use kafka_coordination_quorum::{Config, ErrorKind, Node, prepare};
use std::fs;
use std::time::Duration;

/// Node 0 lists only itself, as it did before the quorum grew. It listens for long enough even on a
/// busy machine.
fn short_list(cluster: &Cluster) -> Config {
    let mut config = Config::new(cluster.directory(0), &cluster.addresses[..1]);
    config.fetch_timeout = Duration::from_secs(8);
    config
}

/// Node 0 has founded a quorum and has lost its disk. Returns the others, which are voters or observers.
fn lose_founder(cluster: &Cluster, are_voters: bool) -> Result<Vec<Node>> {
    let (founder, _) =
        cluster.join(0, Config::new(cluster.directory(0), &cluster.addresses[..1]))?;
    commit(&founder, "a")?;
    let others = in_parallel(1..cluster.addresses.len(), |id| {
        cluster.prepare(id, &cluster.config(id), WAIT)?;
        let (node, _) = cluster.start(id)?;
        if are_voters { node.become_voter(WAIT) } else { node.caught_up(WAIT) }.wait()?;
        Ok(node)
    })?;
    founder.shut_down(WAIT).wait()?;
    fs::remove_dir_all(cluster.directory(0))?;
    Ok(others)
}

/// Of three voters, a leader calls the node. Of two, the one that is left asks for its vote.
#[test]
fn a_node_that_a_running_quorum_calls_founds_no_second_one() -> Result {
    let case = |count| {
        let cluster = Cluster::unformatted(count)?;
        let mut nodes = lose_founder(&cluster, true)?;
        let error = cluster.prepare(0, &short_list(&cluster), SHORT).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::TimedOut);
        assert!(error.to_string().contains("Add its nodes"), "{error}");
        assert!(!cluster.directory(0).join("identity").exists());
        if count == 3 {
            let (node, log) = cluster.join(0, cluster.config(0))?;
            assert!(log.commands().contains(&"a".into()));
            nodes.push(node);
        }
        shut_down(&nodes)
    };
    in_parallel([2, 3], case).map(drop)
}

/// The time limit is far shorter than the time for which the founder listens.
#[test]
fn an_observer_or_a_quorum_with_another_name_does_not_block_a_first_start() -> Result {
    let case = |are_voters| {
        let cluster = Cluster::unformatted(3)?;
        let nodes = lose_founder(&cluster, are_voters)?;
        let name = if are_voters { "other".into() } else { cluster.name() };
        let cluster_id = prepare(&short_list(&cluster), &name, 0, &cluster.addresses[0], SHORT)?;
        shut_down(&nodes)?;
        assert_ne!(cluster_id, cluster.prepare(1, &cluster.config(1), SHORT)?);
        Ok(())
    };
    in_parallel([false, true], case).map(drop)
}
