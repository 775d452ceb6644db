//! Heartbeats of random streams groups (KIP-1331): within the backoff window for requesting the
//! topology description, after that window, and with the description already stored.

use crate::timing::measure;
use criterion::Criterion;
use foldhash::fast::FixedState;
use hashbrown::HashMap;
use kafka_coordination::topology::{
    BackoffWindow, Belief, Fencing, Groups, Heartbeat, Life, Plugin, StreamsGroup, TopologyConfig,
    TopologyEpoch, TopologyManager,
};
use kafka_coordination::{ErrorCode, Monotonic};
use rand_pcg::Pcg32;
use rand_pcg::rand_core::SeedableRng;
use std::hint::black_box;

const EPOCH: i32 = 5;

/// Every group exists and has members.
struct LiveGroups;

impl Groups for LiveGroups {
    fn latest(&self, _: &str) -> Option<StreamsGroup> {
        let current = TopologyEpoch::new(EPOCH);
        Some(StreamsGroup { current, belief: Belief::NEW, life: Life::Live })
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.latest(group_id)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        true
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

/// A heartbeat of a group with these stored topology epochs.
const fn heartbeat(group_id: &str, stored_epochs: Belief) -> Heartbeat<'_> {
    Heartbeat {
        group_id,
        version: 1,
        member_epoch: 7,
        error: ErrorCode::None,
        statuses: &[],
        current: TopologyEpoch::new(EPOCH),
        belief: stored_epochs,
    }
}

/// Benchmarks three counts of groups.
pub(crate) fn bench(criterion: &mut Criterion) {
    for groups in [1_000, 100_000, 1_000_000] {
        // 21 characters, a typical length for an `application.id`.
        let group_ids: Vec<Box<str>> =
            (0..groups).map(|id| format!("application-{id:09}").into_boxed_str()).collect();
        let plugin = Plugin::Present(Fencing::Tokens);
        let config = TopologyConfig::default().with_plugin(plugin).with_hash_seed(0x5eed);
        let mut manager = TopologyManager::new(config);
        manager.loaded(0, Monotonic::from_millis(0)).expect("it is new");
        let mut random = Pcg32::seed_from_u64(1);
        for id in &group_ids {
            let now = Monotonic::from_millis(0);
            assert!(manager.heartbeat(&heartbeat(id, Belief::NEW), &LiveGroups, &mut random, now));
        }
        let mut order = RandomOrder::new(groups);

        let case = || {
            let request = heartbeat(&group_ids[order.next()], Belief::NEW);
            let now = Monotonic::from_millis(1);
            assert!(!black_box(manager.heartbeat(&request, &LiveGroups, &mut random, now)));
        };
        measure(criterion, &format!("topology heartbeat/in backoff/{groups}"), case);

        // For scale: the same order and the same windows, in a general hash table.
        let window = BackoffWindow { epoch: EPOCH, attempts: 0, ends: Monotonic::from_millis(2) };
        let mut windows = HashMap::with_hasher(FixedState::with_seed(0x5eed));
        windows.extend(group_ids.iter().map(|id| (id.clone(), window)));
        let case = || assert_eq!(black_box(windows[&group_ids[order.next()]].epoch), EPOCH);
        measure(criterion, &format!("topology heartbeat/bare lookup/{groups}"), case);
        drop(windows);

        // The clock advances by more than the longest backoff window before each heartbeat.
        let mut now = 0;
        let case = || {
            now += 4_000_000;
            let request = heartbeat(&group_ids[order.next()], Belief::NEW);
            let now = Monotonic::from_millis(now);
            assert!(manager.heartbeat(&request, &LiveGroups, &mut random, now));
        };
        measure(criterion, &format!("topology heartbeat/description requested/{groups}"), case);

        let stored = Belief::from_record(EPOCH, -1).expect("an epoch");
        let case = || {
            let request = heartbeat(&group_ids[order.next()], stored);
            let now = Monotonic::from_millis(1);
            assert!(!black_box(manager.heartbeat(&request, &LiveGroups, &mut random, now)));
        };
        measure(
            criterion,
            &format!("topology heartbeat/description already stored/{groups}"),
            case,
        );
    }
}

/// Generates group indexes in random order.
struct RandomOrder {
    groups: u64,
    random: u64,
}

impl RandomOrder {
    const fn new(groups: u64) -> Self {
        Self { groups, random: 0x9e37_79b9_7f4a_7c15 }
    }

    const fn next(&mut self) -> usize {
        self.random ^= self.random << 13;
        self.random ^= self.random >> 7;
        self.random ^= self.random << 17;
        ((self.random as u128 * self.groups as u128) >> 64) as usize
    }
}
