//! `Status::silent_voters`, and the warnings that name them.

use crate::cluster::{Cluster, Result, WAIT, commit, leader, shut_down, wait_until};
use crate::warnings::Warnings;
use kafka_coordination_quorum::{DynamicVoter, Node, Status};
use std::thread;
use std::time::{Duration, Instant};

const SILENT: &str = "voters do not fetch";
const NO_LEADER: &str = "knows no leader";
const ADVICE: &str = "empty all directories";

fn await_silent(node: &Node, expected: &[DynamicVoter]) {
    wait_until("the node misses these voters", || node.status().silent_voters == expected);
}

#[test]
fn a_leader_names_a_voter_that_is_gone_until_that_is_removed() -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(5, 5)?;
    // The last voter never fetches.
    let nodes: Vec<_> = (0..4).map(|id| Ok(cluster.start(id)?.0)).collect::<Result<_>>()?;
    let gone = &cluster.nodes[4..];
    wait_until("a node misses that voter", || {
        let statuses: Vec<_> = nodes.iter().map(Node::status).collect();
        let follows = |it: &&Status| it.leader_id.is_some_and(|id| id != it.local.node_id());
        assert!(statuses.iter().filter(follows).all(|it| it.silent_voters.is_empty()));
        statuses.iter().any(|it| it.leader_id.is_some() && it.silent_voters == gone)
    });
    warnings.await_rare(&[SILENT, "the loss of 1 more", &format!("silent=\"{}\"", gone[0])]);
    nodes[0].remove_voter(&gone[0], WAIT).wait()?;
    await_silent(&nodes[leader(&nodes)], &[]);
    shut_down(&nodes)
}

/// The times without these voters overlap, and together they are longer than any single one may be.
#[test]
fn restarts_within_ten_seconds_cause_no_warning_of_a_silent_voter() -> Result {
    const DOWN: Duration = Duration::from_secs(9);
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(5, 5)?;
    let (mut nodes, _) = cluster.start_all()?;
    let id = leader(&nodes);
    let mut down = None;
    for next in [1, 2, 3].map(|step| Some((id + step) % 5)).into_iter().chain([None]) {
        let began_at = Instant::now();
        if let Some(next) = next {
            shut_down(&nodes[next..=next])?;
        }
        thread::sleep((DOWN / 2).saturating_sub(began_at.elapsed()));
        if let Some(former) = std::mem::replace(&mut down, next) {
            assert!(
                nodes.iter().any(|it| it.status().silent_voters.contains(&cluster.nodes[former]))
            );
            nodes[former] = cluster.start(former)?.0;
        }
    }
    nodes.iter().try_for_each(|node| commit(node, "a").map(drop))?;
    await_silent(&nodes[leader(&nodes)], &[]);
    for voter in &cluster.nodes {
        assert_eq!(warnings.count(&[SILENT, &voter.to_string()]), 0);
    }
    shut_down(&nodes)
}

#[test]
fn a_node_without_a_majority_names_the_lost_voters_and_advises_no_deletion() -> Result {
    let warnings = Warnings::from_now();
    let mut cluster = Cluster::new(3, 3)?;
    let (nodes, _) = cluster.start_all()?;
    commit(&nodes[0], "a")?;
    shut_down(&nodes[1..])?;
    // Node 1 responds with another directory, and node 2 does not respond.
    let lost = [cluster.replace_disk(1)?, cluster.nodes[2].clone()];
    let (empty, _) = cluster.start(1)?;
    await_silent(&nodes[0], &lost);
    let names = format!("silent=\"{}, {}\"", lost[0], lost[1]);
    warnings.await_rare(&[NO_LEADER, &names]);
    assert_eq!(warnings.count(&[ADVICE, &names]), 0);
    let error = nodes[0].propose("b", Duration::from_secs(1)).wait().unwrap_err().to_string();
    assert!(error.contains(NO_LEADER) && !error.contains(ADVICE), "{error}");

    let (returned, _) = cluster.start(2)?;
    let nodes = [nodes[0].clone(), empty, returned];
    await_silent(&nodes[leader(&nodes)], &lost[..1]);
    shut_down(&nodes)?;
    assert!(nodes.iter().all(|node| node.status().silent_voters.is_empty()));
    Ok(())
}

#[test]
fn a_node_that_has_never_had_a_leader_advises_beginning_again() -> Result {
    let warnings = Warnings::from_now();
    let cluster = Cluster::new(2, 2)?;
    let (node, _) = cluster.start(0)?;
    warnings.await_rare(&[NO_LEADER, ADVICE, &cluster.nodes[1].to_string()]);
    shut_down(&[node])
}
