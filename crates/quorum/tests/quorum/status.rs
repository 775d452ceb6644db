//! The fields of `Status` for an operator, and the probes of `crates/quorum/docs/guide.md`.

use crate::cluster::{Cluster, Result, SHORT, WAIT, commit, hanging_from, shut_down, wait_until};
use kafka_coordination_quorum::{Node, Status};
use std::thread;
use std::time::{Duration, Instant};

fn is_ready(status: &Status) -> bool {
    status.leader_id.is_some() && status.lag < 1_000 && status.stalled < Duration::from_secs(2)
}

fn is_live(status: &Status) -> bool {
    !status.is_stopped && status.stalled < Duration::from_secs(120)
}

#[test]
fn the_epoch_rises_with_each_election_and_the_probes_follow_the_quorum() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let (observer, _) = cluster.start(1)?;
    assert_eq!(observer.status().epoch, 0);
    for epoch in [1, 2] {
        wait_until("the observer is not ready", || !is_ready(&observer.status()));
        assert!(is_live(&observer.status()));
        let (leader, _) = cluster.start(0)?;
        wait_until("the observer is ready", || is_ready(&observer.status()));
        let status = leader.status();
        assert!(status.epoch >= epoch, "{status:?}");
        wait_until("both have one epoch", || observer.status().epoch == status.epoch);
        leader.shut_down(WAIT).wait()?;
        assert!(!is_ready(&leader.status()) && !is_live(&leader.status()));
    }
    shut_down(&[observer])
}

#[test]
fn the_lag_is_the_distance_of_the_state_from_the_leaders_high_watermark() -> Result {
    let cluster = Cluster::new(2, 1)?;
    let (leader, _) = cluster.start(0)?;
    // The log of the observer lags too, since these take several fetches.
    let command = "x".repeat(1 << 10);
    let pending: Vec<_> = (0..6_000).map(|_| leader.propose(&*command, WAIT)).collect();
    pending.into_iter().try_for_each(|it| it.wait().map(drop))?;
    let Status { end_offset, lag, .. } = leader.status();
    assert_eq!(lag, 0);

    let (release, state) = hanging_from(4_000);
    let observer = Node::start(cluster.config(1), state)?;
    wait_until("the observer knows its lag", || observer.status().lag > 0);
    let status = observer.status();
    assert_eq!(status.end_offset + status.lag, end_offset);
    assert!(!is_ready(&status) && is_live(&status));
    drop(release);
    wait_until("the observer has no lag", || observer.status().lag == 0);
    assert_eq!(observer.status().end_offset, end_offset);
    shut_down(&[leader, observer])
}

#[test]
fn a_node_is_stalled_while_its_state_machine_hangs_and_not_while_it_is_idle() -> Result {
    let cluster = Cluster::new(1, 1)?;
    let (release, state) = hanging_from(0);
    let node = Node::start(cluster.config(0), state)?;
    node.caught_up(WAIT).wait()?;
    let await_idle = || {
        wait_until("the node is idle", || {
            thread::sleep(SHORT);
            node.status().stalled.is_zero()
        });
    };
    let began_at = Instant::now();
    await_idle();
    let proposal = node.propose("a", WAIT);
    wait_until("the node is not ready", || !is_ready(&node.status()));
    let status = node.status();
    assert!((Duration::from_secs(2)..=began_at.elapsed()).contains(&status.stalled), "{status:?}");
    assert_eq!(status.leader_id, Some(0));
    drop(release);
    proposal.wait()?;
    await_idle();
    commit(&node, "b")?;
    shut_down(&[node])
}
