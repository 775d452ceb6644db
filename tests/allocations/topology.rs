//! Allocations of the `TopologyManager`, mostly for streams groups without a call to the topology
//! description plugin in progress. A `Belief` holds a group's stored topology epochs.

use crate::allocations;
use core::num::NonZeroU32;
use kafka_coordination::topology::{
    Belief, Cleanup, Ending, Fencing, Groups, Heartbeat, Life, Plugin, StreamsGroup,
    TopologyConfig, TopologyEffect, TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic, Random};

const TOPOLOGY_EPOCH: i32 = 5;

struct ZeroRandom;

impl Random for ZeroRandom {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        0
    }
}

/// Every group exists, with these stored topology epochs and no members.
struct IdenticalGroups(Belief);

impl Groups for IdenticalGroups {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        let current = TopologyEpoch::new(TOPOLOGY_EPOCH);
        Some(StreamsGroup { current, belief: self.0, life: Life::Empty })
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.latest(group_id)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        false
    }

    fn has_offsets(&self, _: &str) -> bool {
        true
    }
}

fn at_ms(ms: i64) -> Monotonic {
    Monotonic::from_millis(ms)
}

fn manager() -> TopologyManager {
    let config = TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens));
    let mut manager = TopologyManager::new(config);
    assert_eq!(manager.loaded(0, at_ms(0)), Ok(()));
    manager
}

const fn heartbeat(group_id: &str, stored_epochs: Belief) -> Heartbeat<'_> {
    Heartbeat {
        group_id,
        version: 1,
        member_epoch: 7,
        error: ErrorCode::None,
        statuses: &[],
        current: TopologyEpoch::new(TOPOLOGY_EPOCH),
        belief: stored_epochs,
    }
}

fn group_ids(groups: usize) -> Vec<String> {
    (0..groups).map(|id| format!("application-{id:09}")).collect()
}

#[test]
fn heartbeats_allocate_only_the_first_backoff_window_of_a_group() {
    let (mut manager, group_ids, identical_groups) =
        (manager(), group_ids(1_000), IdenticalGroups(Belief::NEW));
    let mut send_heartbeat = |stored_epochs, ms| {
        allocations(|| {
            for id in &group_ids {
                _ = manager.heartbeat(
                    &heartbeat(id, stored_epochs),
                    &identical_groups,
                    &mut ZeroRandom,
                    at_ms(ms),
                );
            }
        })
    };
    let description_stored = Belief::from_record(TOPOLOGY_EPOCH, -1).unwrap();
    assert_eq!(send_heartbeat(description_stored, 0), 0, "the descriptions are stored");
    assert!(send_heartbeat(Belief::NEW, 0) > 0);
    assert_eq!(send_heartbeat(Belief::NEW, 1), 0, "within the backoff windows");
    assert_eq!(send_heartbeat(Belief::NEW, 100_000), 0, "the descriptions are requested again");
}

#[test]
fn groups_with_a_stored_description_take_no_memory() {
    let (mut manager, group_ids) = (manager(), group_ids(1_000));
    let description_stored = Belief::from_record(TOPOLOGY_EPOCH, -1).unwrap();
    let group = |life| StreamsGroup {
        current: TopologyEpoch::new(TOPOLOGY_EPOCH),
        belief: description_stored,
        life,
    };
    let count = allocations(|| {
        for id in &group_ids {
            manager.observe(id, Some(&group(Life::Live)));
        }
    });
    assert_eq!(count, 0);
}

#[test]
fn a_backoff_window_takes_no_more_than_100_bytes() {
    // With 114,689 groups the hash table has just doubled, which is its worst case.
    for groups in [10_000, 100_000, 114_689] {
        let group_ids = group_ids(groups);
        let memory = allocation_counter::measure(|| {
            let mut manager = manager();
            for id in &group_ids {
                let request = heartbeat(id, Belief::NEW);
                _ = manager.heartbeat(
                    &request,
                    &IdenticalGroups(Belief::NEW),
                    &mut ZeroRandom,
                    at_ms(0),
                );
            }
            core::mem::forget(manager);
        });
        let bytes = memory.bytes_current / i64::try_from(groups).unwrap();
        assert!(bytes <= 100, "{bytes} bytes per backoff window with {groups} groups");
    }
}

#[test]
fn a_cleanup_visits_only_eligible_groups() {
    let mut manager = manager();
    let description_stored = Belief::from_record(TOPOLOGY_EPOCH, -1).unwrap();
    let group = |life, stored_epochs| StreamsGroup {
        current: TopologyEpoch::new(TOPOLOGY_EPOCH),
        belief: stored_epochs,
        life,
    };
    for id in group_ids(10_000) {
        manager.observe(&id, Some(&group(Life::Live, description_stored)));
        manager.observe(&id, Some(&group(Life::Empty, Belief::NEW)));
    }
    manager.observe("left", Some(&group(Life::Empty, description_stored)));
    assert_eq!(manager.uncleaned_count(), 1);
    assert_eq!(
        manager.start_cleanup(&IdenticalGroups(description_stored), at_ms(0)),
        Cleanup::Idle,
        "the group has offsets"
    );
}

#[test]
fn a_completed_deletion_leaks_no_memory() {
    let (mut manager, identical_groups) =
        (manager(), IdenticalGroups(Belief::from_record(-2, -1).unwrap()));
    let mut delete = |round: usize| {
        manager.delete_groups(
            (0..100).map(|id| format!("{round}-{id}")),
            &identical_groups,
            at_ms(0),
        );
        while let Some(effect) = manager.poll_effect() {
            match effect {
                TopologyEffect::AwaitCommit { operation }
                | TopologyEffect::Write { operation, .. } => {
                    manager.written(
                        operation,
                        Ok(()),
                        &identical_groups,
                        &mut ZeroRandom,
                        at_ms(0),
                    );
                }
                TopologyEffect::Delete(call) => {
                    manager.delete_ended(
                        &call,
                        Ending::Done,
                        &identical_groups,
                        &mut ZeroRandom,
                        at_ms(0),
                    );
                }
                other => assert!(matches!(other, TopologyEffect::DeleteGroups { .. }), "{other:?}"),
            }
        }
    };
    // Warm-up: the tables reach their final capacity.
    (0..10).for_each(&mut delete);
    let memory = allocation_counter::measure(|| (10..60).for_each(&mut delete));
    assert_eq!(memory.bytes_current, 0);
}
