//! The invariant of `kraft.version` under random upgrades, voter changes and elections.

use crate::nodes::{key, voter};
use crate::quorum::{LEADER, Quorum, SUPPORTS_ALL_VERSIONS, update_voter};
use crate::seed::cases;
use kafka_coordination::kraft::UpgradeMode;
use kafka_coordination::kraft::log::{ControlRecord, LogVoters};
use kafka_coordination::kraft::voters::KRaftVersion;
use proptest::prelude::*;

const CASES: u32 = 300;

#[derive(Clone, Debug)]
enum Step {
    /// A new leader is elected. Its log has the uncommitted records if `has_uncommitted` is set.
    Elect {
        has_uncommitted: bool,
    },
    /// A voter sends `UpdateRaftVoter`.
    Update {
        id: i32,
    },
    Upgrade {
        level: KRaftVersion,
        mode: UpgradeMode,
    },
    Add {
        id: i32,
    },
    Remove {
        id: i32,
    },
    /// A replica fetches from the end of the log.
    Fetch {
        id: i32,
    },
    /// The queued batches are appended and flushed.
    Append,
    /// Every replica creates a snapshot of the committed records.
    Snapshot,
}

fn step() -> impl Strategy<Value = Step> {
    let id = 2..5_i32;
    let level = prop_oneof![1 => Just(KRaftVersion::V0), 2 => Just(KRaftVersion::V1)];
    let mode = prop_oneof![3 => Just(UpgradeMode::Apply), 1 => Just(UpgradeMode::ValidateOnly)];
    prop_oneof![
        2 => any::<bool>().prop_map(|has_uncommitted| Step::Elect { has_uncommitted }),
        6 => (2..4_i32).prop_map(|id| Step::Update { id }),
        4 => (level, mode).prop_map(|(level, mode)| Step::Upgrade { level, mode }),
        1 => id.clone().prop_map(|id| Step::Add { id }),
        1 => id.clone().prop_map(|id| Step::Remove { id }),
        6 => id.prop_map(|id| Step::Fetch { id }),
        4 => Just(Step::Append),
        1 => Just(Step::Snapshot),
    ]
}

/// Applies one step, and updates the committed offset.
fn apply_step(mut quorum: Quorum, committed: &mut i64, step: &Step) -> Quorum {
    quorum.defers_appends = true;
    match step {
        Step::Elect { has_uncommitted } => {
            let mut log = quorum.log.clone();
            if !has_uncommitted {
                log.truncate_to(*committed);
            }
            return Quorum::elected(voter(LEADER), log);
        }
        Step::Update { id } => {
            let sent_before = quorum.api_versions_requests.len();
            quorum.update(&update_voter(key(*id)));
            if quorum.api_versions_requests.len() > sent_before {
                let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
            }
        }
        Step::Upgrade { level, mode } => {
            let log = LogVoters::from(&quorum.log);
            let epoch = quorum.leader.epoch();
            let leader = &mut quorum.leader;
            let _ = quorum.changes.upgrade_version(epoch, *level, *mode, leader, log);
            quorum.execute_effects();
        }
        Step::Add { id } => {
            let sent_before = quorum.api_versions_requests.len();
            quorum.add_replica(key(*id));
            if quorum.api_versions_requests.len() > sent_before {
                let _ = quorum.complete_api_versions(SUPPORTS_ALL_VERSIONS);
            }
        }
        Step::Remove { id } => {
            quorum.remove_replica(key(*id));
        }
        Step::Fetch { id } => quorum.catch_up(key(*id)),
        Step::Append => quorum.append(),
        Step::Snapshot => {
            if *committed > 0 {
                quorum.log.on_snapshot(*committed);
            }
        }
    }
    *committed = quorum.leader.high_watermark().unwrap_or(0).max(*committed);
    quorum
}

proptest! {
    #![proptest_config(cases(CASES))]

    #[test]
    fn kraft_version_never_decreases_along_a_log(
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut quorum = Quorum::static_caught_up([1, 2, 3]);
        let (mut committed, mut level) = (0, KRaftVersion::V0);
        for step in &steps {
            quorum = apply_step(quorum, &mut committed, step);
            let written = quorum.log.kraft_versions().map(|(_, level)| level);
            let queued = quorum.queued_batches.iter().flat_map(|queued| &queued.records);
            let queued = queued.filter_map(|record| match record {
                ControlRecord::KRaftVersion(level) => Some(*level),
                _ => None,
            });
            let levels: Vec<_> = written.chain(queued).collect();
            prop_assert!(levels.is_sorted(), "{:?} after {:?}", levels, step);
            // A committed `kraft.version` survives every leader change.
            prop_assert!(quorum.log.kraft_version() >= level);
            if committed > 0 {
                level = quorum.log.kraft_version_at(committed - 1).unwrap();
            }
        }
    }
}
