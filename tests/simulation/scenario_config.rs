//! The parameters of a run, generated from its seed: the cluster size and the fault rates.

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
pub(crate) struct ScenarioConfig {
    pub(crate) nodes: usize,
    pub(crate) voters: usize,
    pub(crate) voter_source: VoterSource,
    /// The number of listeners of a node, and how many of them the initial voter set lists.
    pub(crate) listeners: usize,
    pub(crate) listeners_in_voter_set: usize,
    /// Whether the initial observers start without a bootstrap checkpoint, and so know no voters.
    pub(crate) observers_lack_voter_set: bool,
    /// Whether observers add themselves as voters.
    pub(crate) auto_join: bool,
    /// Whether a node loses its disk and restarts with another one.
    pub(crate) disk_losses: bool,
    /// Nodes with older versions of the protocol, per 1,000.
    pub(crate) old_release_rate: u32,
    /// Milliseconds between two faults.
    pub(crate) fault_interval_ms: i64,
    /// Lost and duplicated messages, per 1,000.
    pub(crate) message_loss_rate: u32,
    pub(crate) duplication_rate: u32,
    /// Responses that are replaced by an error, per 1,000.
    pub(crate) response_error_rate: u32,
    /// The maximum latency of a message in milliseconds; one in twenty takes twenty times that.
    pub(crate) max_delay_ms: u32,
    /// The maximum duration of a flush in milliseconds.
    pub(crate) max_flush_ms: u32,
    /// The maximum number of batches in a fetch response.
    pub(crate) max_fetched_batches: usize,
    /// Disk writes that fail and crash the node, per 1,000.
    pub(crate) disk_error_rate: u32,
    /// The maximum clock drift in parts per million.
    pub(crate) max_clock_drift_ppm: u32,
    pub(crate) append_interval_ms: i64,
    pub(crate) voter_change_interval_ms: i64,
    pub(crate) snapshot_interval_ms: i64,
    /// The time at which fault injection stops and all faults are healed.
    pub(crate) faults_end_at: i64,
    /// The time by which the cluster must have made progress.
    pub(crate) progress_deadline: i64,
}

impl ScenarioConfig {
    pub(crate) fn new(rng: &mut Rng) -> Self {
        let nodes = 3 + rng.below(5);
        let is_static = rng.below(6) == 0;
        let disk_losses = !is_static && rng.below(5) == 0;
        let min_voters = if disk_losses { 3 } else { 1 };
        let voters = (1 + rng.below(nodes)).clamp(min_voters, 5);
        let listeners = 1 + rng.below(2);
        let listeners_in_voter_set = if is_static { 1 } else { 1 + rng.below(listeners) };
        let is_fault_free = rng.below(8) == 0;
        let mut up_to = |max: u32| if is_fault_free { 0 } else { rng.below_u32(max + 1) };
        Self {
            nodes,
            voters,
            voter_source: match is_static {
                true if up_to(2) > 0 => VoterSource::ConfigurationUntilUpgrade,
                true => VoterSource::Configuration,
                false => VoterSource::Log,
            },
            listeners,
            listeners_in_voter_set,
            observers_lack_voter_set: !is_static && up_to(1) > 0,
            disk_losses,
            old_release_rate: if up_to(3) == 3 { up_to(700) } else { 0 },
            message_loss_rate: up_to(150),
            duplication_rate: up_to(100),
            response_error_rate: if up_to(2) == 2 { up_to(30) } else { 0 },
            disk_error_rate: up_to(3),
            max_clock_drift_ppm: up_to(50_000),
            max_delay_ms: 1 + up_to(40),
            max_flush_ms: up_to(30),
            max_fetched_batches: 4,
            auto_join: up_to(3) == 3,
            fault_interval_ms: 300 + i64::from(up_to(3_000)),
            append_interval_ms: 20 + i64::from(up_to(200)),
            voter_change_interval_ms: 500 + i64::from(up_to(3_000)),
            snapshot_interval_ms: 400 + i64::from(up_to(3_000)),
            faults_end_at: if is_fault_free { 5_000 } else { 25_000 },
            progress_deadline: if is_fault_free { 25_000 } else { 45_000 },
        }
    }

    /// Three voters and an observer, without faults.
    pub(crate) fn fault_free() -> Self {
        Self {
            nodes: 4,
            voters: 3,
            voter_source: VoterSource::Log,
            listeners: 1,
            listeners_in_voter_set: 1,
            observers_lack_voter_set: false,
            auto_join: false,
            disk_losses: false,
            old_release_rate: 0,
            fault_interval_ms: i64::MAX,
            message_loss_rate: 0,
            duplication_rate: 0,
            response_error_rate: 0,
            max_delay_ms: 1,
            max_flush_ms: 0,
            max_fetched_batches: 4,
            disk_error_rate: 0,
            max_clock_drift_ppm: 0,
            append_interval_ms: 100,
            voter_change_interval_ms: i64::MAX,
            snapshot_interval_ms: i64::MAX,
            faults_end_at: i64::MAX,
            progress_deadline: i64::MAX,
        }
    }
}
