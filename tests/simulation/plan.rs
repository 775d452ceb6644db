//! The parameters that a seed decides once: the size of the cluster, and the rates of faults.

use crate::rng::Rng;

/// Where the voter set comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoterSource {
    /// The log (`kraft.version` 1).
    Log,
    /// The static configuration (`kraft.version` 0).
    Configuration,
    /// The static configuration, until `kraft.version` is upgraded.
    ConfigurationUntilUpgrade,
}

impl VoterSource {
    /// Whether the cluster starts with static voters.
    pub(crate) fn is_static(self) -> bool {
        self != Self::Log
    }
}

/// The cluster size, and the kinds and rates of faults of a run.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) voters: usize,
    pub(crate) voter_source: VoterSource,
    /// The number of listeners of a node, and how many of them are in the initial voter set.
    pub(crate) listeners: usize,
    pub(crate) listeners_known: usize,
    /// Whether the initial observers start without a bootstrap checkpoint, and so know no voters.
    pub(crate) unknown_voters: bool,
    /// Whether observers add themselves as voters.
    pub(crate) auto_join: bool,
    /// Whether a node loses its disk and restarts with another one.
    pub(crate) wipes: bool,
    /// Nodes with older versions of the protocol, per 1,000.
    pub(crate) old_release_rate: u32,
    /// Milliseconds between two faults.
    pub(crate) fault_every: i64,
    /// Lost and duplicated messages, per 1,000.
    pub(crate) loss_rate: u32,
    pub(crate) duplication_rate: u32,
    /// Responses that are replaced by an error, per 1,000.
    pub(crate) error_rate: u32,
    /// The maximum latency of a message in milliseconds; one in twenty takes twenty times that.
    pub(crate) max_delay_ms: u32,
    /// The maximum duration of a flush in milliseconds.
    pub(crate) max_flush_ms: u32,
    /// Writes that fail and crash the node, per 1,000.
    pub(crate) disk_errors: u32,
    /// The maximum clock drift in parts per million.
    pub(crate) skew: u32,
    pub(crate) append_every: i64,
    pub(crate) change_every: i64,
    pub(crate) snapshot_every: i64,
    /// The time at which the faults end.
    pub(crate) healed_at: i64,
    /// The time by which the cluster must have made progress.
    pub(crate) ends_at: i64,
}

impl Plan {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let nodes = 3 + rng.below(5);
        let is_static = rng.below(6) == 0;
        let wipes = !is_static && rng.below(5) == 0;
        let min_voters = if wipes { 3 } else { 1 };
        let voters = (1 + rng.below(nodes)).clamp(min_voters, 5);
        let listeners = 1 + rng.below(2);
        let listeners_known = if is_static { 1 } else { 1 + rng.below(listeners) };
        let is_fault_free = rng.below(8) == 0;
        let mut up_to = |max: u32| if is_fault_free { 0 } else { rng.number(max + 1) };
        Self {
            nodes,
            voters,
            voter_source: match is_static {
                true if up_to(2) > 0 => VoterSource::ConfigurationUntilUpgrade,
                true => VoterSource::Configuration,
                false => VoterSource::Log,
            },
            listeners,
            listeners_known,
            unknown_voters: !is_static && up_to(1) > 0,
            wipes,
            old_release_rate: if up_to(3) == 3 { up_to(700) } else { 0 },
            loss_rate: up_to(150),
            duplication_rate: up_to(100),
            error_rate: if up_to(2) == 2 { up_to(30) } else { 0 },
            disk_errors: up_to(3),
            skew: up_to(50_000),
            max_delay_ms: 1 + up_to(40),
            max_flush_ms: up_to(30),
            auto_join: up_to(3) == 3,
            fault_every: 300 + i64::from(up_to(3_000)),
            append_every: 20 + i64::from(up_to(200)),
            change_every: 500 + i64::from(up_to(3_000)),
            snapshot_every: 400 + i64::from(up_to(3_000)),
            healed_at: if is_fault_free { 5_000 } else { 25_000 },
            ends_at: if is_fault_free { 25_000 } else { 45_000 },
        }
    }

    /// Three voters and an observer, without faults.
    pub(crate) fn fault_free() -> Self {
        Self {
            nodes: 4,
            voters: 3,
            voter_source: VoterSource::Log,
            listeners: 1,
            listeners_known: 1,
            unknown_voters: false,
            auto_join: false,
            wipes: false,
            old_release_rate: 0,
            fault_every: i64::MAX,
            loss_rate: 0,
            duplication_rate: 0,
            error_rate: 0,
            max_delay_ms: 1,
            max_flush_ms: 0,
            disk_errors: 0,
            skew: 0,
            append_every: 100,
            change_every: i64::MAX,
            snapshot_every: i64::MAX,
            healed_at: i64::MAX,
            ends_at: i64::MAX,
        }
    }
}
