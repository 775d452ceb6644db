//! How long observers need to find the leader while voters are silent, as frozen machines are.
//!
//! The nodes have the default timeouts, and exactly the voters as bootstrap servers. No message is
//! lost, and a round trip takes at most 40 ms.

use crate::cluster::Cluster;
use crate::node::Node;
use crate::rng::Rng;
use crate::scenario_config::ScenarioConfig;
use crate::{seed, seeds_to_run};
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::inside::EpochState;
use kafka_coordination::kraft::message::Response;
use std::collections::BTreeMap;

/// The default request timeout.
const TIMEOUT_MS: i64 = 2_000;

/// The time after which a run gives up. An election with a bare majority can take several rounds.
const MAX_RUN_MS: i64 = 120_000;

/// Why the observers search for the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Cause {
    /// The leader is one of the silent voters.
    SilentLeader,
    Resignation,
    /// The observers start with empty disks.
    Start,
}

/// A quorum whose leader has been stable for some seconds.
fn settled(voters: usize, observers: usize, seed: u64) -> Result<Cluster, String> {
    let mut rng = Rng::new(seed);
    let is_idle = rng.chance(500);
    let config = ScenarioConfig {
        nodes: voters + observers,
        voters,
        max_delay_ms: rng.below_u32(20),
        // Each record makes all nodes fetch at once. Without records their fetches drift apart, so the
        // voters can elect a leader before an observer has noticed anything.
        append_interval_ms: if is_idle { i64::MAX } else { 300 + rng.millis(3_000) },
        ..ScenarioConfig::fault_free()
    };
    let mut cluster = Cluster::with_config(config, rng, None, false);
    cluster.is_healed = true;
    for node in &mut cluster.nodes {
        node.config.bootstrap.truncate(voters);
        node.config.request_timeout_ms = u32::try_from(TIMEOUT_MS).expect("it is small");
    }
    let mut now = cluster.rng.millis(if is_idle { 60_000 } else { 1_000 });
    let mut leader = None;
    while leader.is_none() || leader != cluster.active_leader() {
        leader = cluster.active_leader();
        now += 1_500;
        cluster.run_until(now)?;
    }
    cluster.now = now;
    Ok(cluster)
}

impl Cluster {
    /// The index and the epoch of the latest leader that has got its `LeaderChanged`.
    fn active_leader(&self) -> Option<(usize, i32)> {
        let leaders = self.nodes.iter().filter_map(|node| match node.state_machine.leader {
            Some((Some(id), epoch)) if id == node.id() => Some((node.index, epoch)),
            _ => None,
        });
        leaders.max_by_key(|(_, epoch)| *epoch)
    }
}

fn has_fetched_in(node: &Node, epoch: i32) -> bool {
    let state = node.replica.as_ref().map(|replica| replica.inspect().state());
    node.state.epoch == epoch
        && matches!(state, Some(EpochState::Follower(state)) if state.has_fetched_from_leader())
}

/// The milliseconds from the leader's `LeaderChanged`, or from the start of the observers, until each
/// of them has fetched from that leader.
fn search_ms(voters: usize, silent: usize, cause: Cause, seed: u64) -> Result<i64, String> {
    let mut cluster = settled(voters, 4, seed)?;
    let observers = voters..cluster.nodes.len();
    let (leader, first_epoch) = cluster.active_leader().expect("it has settled");
    let mut followers: Vec<_> = (0..voters).filter(|index| *index != leader).collect();
    for count in 0..silent {
        let index = match (count, cause) {
            (0, Cause::SilentLeader) => leader,
            _ => followers.swap_remove(cluster.rng.below(followers.len())),
        };
        cluster.block(index, 2 * MAX_RUN_MS);
    }
    match cause {
        Cause::SilentLeader => {}
        Cause::Resignation => cluster.resign()?,
        Cause::Start => observers.clone().try_for_each(|index| {
            cluster.node_with_lost_disk = None;
            cluster.lose_disk(index)
        })?,
    }
    let mut activations = BTreeMap::new();
    for now in cluster.now..cluster.now + MAX_RUN_MS {
        cluster.run_until(now)?;
        let (_, epoch) =
            cluster.active_leader().filter(|it| it.1 >= first_epoch).unwrap_or_default();
        let activated_at = *activations.entry(epoch).or_insert(now);
        let is_new = epoch > first_epoch || cause == Cause::Start;
        if is_new && cluster.nodes[observers.clone()].iter().all(|it| has_fetched_in(it, epoch)) {
            return Ok(now - activated_at);
        }
        // Every second host has a timeout of its own, and reports it before the replica's timer fires.
        cluster.now = now + 1;
        for index in observers.clone().step_by(2) {
            let node = &cluster.nodes[index];
            let timed_out = node.in_flight.sent_at(node.clock(cluster.now - TIMEOUT_MS));
            if let Some(correlation) = timed_out {
                let failure = Response::Failed(ErrorCode::BrokerNotAvailable);
                cluster.on_response(leader, index, correlation, failure)?;
            }
        }
    }
    Err(String::from("the observers do not find a leader"))
}

#[test]
fn observers_find_the_leader_in_a_bounded_time() {
    for (voters, silent, cause, max_ms) in [
        (3, 1, Cause::SilentLeader, 4_400),
        (5, 1, Cause::SilentLeader, 4_400),
        (5, 2, Cause::SilentLeader, 8_400),
        (3, 1, Cause::Resignation, 4_400),
        (5, 2, Cause::Resignation, 6_400),
        (3, 1, Cause::Start, 2_400),
        (5, 2, Cause::Start, 4_400),
    ] {
        let case = format!("{silent} of {voters} voters are silent, {cause:?}");
        let run = |seed| match search_ms(voters, silent, cause, seed) {
            Ok(ms) => (ms, seed),
            Err(failure) => panic!("{case}, SIMULATION_FIRST_SEED={seed}: {failure}"),
        };
        let (ms, seed) = seeds_to_run(seed::scaled(16)).map(run).max().expect("there are seeds");
        eprintln!("simulation: {case}: at most {ms} ms");
        assert!(ms <= max_ms, "{case}, SIMULATION_FIRST_SEED={seed}: the search takes {ms} ms");
    }
}
