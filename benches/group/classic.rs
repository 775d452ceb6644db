//! Heartbeats of classic members, and rebalances of a group of 100 members, in coordinators with
//! 1,000 to 1,000,000 groups.
//!
//! Baseline: the same lookups, stores, lists and records on plain tables.

use bytes::Bytes;
use criterion::Criterion;
use kafka_coordination::group::{
    GroupAnswer, GroupConfig, GroupCoordinator, GroupEffect, GroupEnv, GroupProtocol, Heartbeat,
    JoinAnswer, JoinGroup, MemberAssignment, SyncGroup,
};
use kafka_coordination::group_record::{
    GroupMetadataMember, GroupMetadataValue, GroupRecord, List,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};
use std::hint::black_box;

use crate::classic_baseline::Baseline;
use crate::ratio::{is_measuring, paired};

/// The size of a rebalancing group, and the number of such groups.
const MEMBERS: usize = 100;
const LARGE_GROUPS: usize = 20;

/// Two protocols. Their metadata has 17 bytes, and an assignment has 50.
const PROTOCOLS: [&str; 2] = ["range", "roundrobin"];
static METADATA: Bytes =
    Bytes::from_static(&[0, 0, 0, 0, 0, 1, 0, 3, b'a', b'b', b'c', 0, 0, 0, 0, 9, 9]);
static ASSIGNMENT: Bytes = Bytes::from_static(&[7; 50]);

pub(crate) fn group_id(group: usize) -> String {
    format!("consumer-group-{group:08}")
}

pub(crate) fn member_id(group: usize, member: usize) -> String {
    format!("consumer-{member:04}-0a1b2c3d-4e5f-4a6b-8c7d-{group:012}")
}

/// The default limits are too low for a million groups.
fn config() -> GroupConfig {
    GroupConfig::default().with_members_max(usize::MAX).with_bytes_max(usize::MAX)
}

/// A coordinator whose log commits every write immediately.
pub(crate) struct Host {
    groups: GroupCoordinator,
    image: ClusterImage,
    random: SeededRandom,
    now: i64,
}

impl Host {
    /// Creates `small` groups of one member, followed by the large groups.
    fn new(small: usize) -> Self {
        let mut groups = GroupCoordinator::new(config());
        let (mut key, mut value) = (Vec::new(), Vec::new());
        for group in 0..small + LARGE_GROUPS {
            let members = if group < small { 1 } else { MEMBERS };
            let ids: Vec<String> = (0..members).map(|member| member_id(group, member)).collect();
            let members = ids.iter().map(|id| GroupMetadataMember {
                member_id: id.as_str().into(),
                instance_id: None,
                client_id: "consumer".into(),
                client_host: "/10.0.0.1".into(),
                rebalance_timeout_ms: 300_000,
                session_timeout_ms: 45_000,
                subscription: &METADATA,
                assignment: &ASSIGNMENT,
            });
            let members: Vec<_> = members.collect();
            let record = GroupMetadataValue {
                protocol_type: "consumer".into(),
                generation: 1,
                protocol: Some("range".into()),
                leader: Some(ids[0].as_str().into()),
                state_time: None,
                members: List::from(&*members),
            };
            let id = group_id(group);
            let record =
                GroupRecord::GroupMetadata { group_id: id.as_str().into(), value: Some(record) };
            key.clear();
            value.clear();
            record.encode_key(&mut key).expect("short strings");
            record.encode_value(&mut value).expect("short strings");
            groups.replay(&key, Some(&value)).expect("a valid record");
        }
        Self::of(groups, ClusterImage::new())
    }

    /// Creates a coordinator without groups.
    pub(crate) fn empty(image: ClusterImage) -> Self {
        Self::of(GroupCoordinator::new(config()), image)
    }

    /// Wraps a coordinator that has replayed its log, and finishes the load.
    fn of(groups: GroupCoordinator, image: ClusterImage) -> Self {
        let mut host = Self { groups, image, random: SeededRandom::new(1), now: 0 };
        host.call(GroupCoordinator::loaded, |_| {});
        host
    }

    fn parts(&mut self) -> (&mut GroupCoordinator, GroupEnv<'_>) {
        let env = GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(0),
            image: &self.image,
            random: &mut self.random,
        };
        (&mut self.groups, env)
    }

    pub(crate) fn call(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>),
        mut responded: impl FnMut(GroupAnswer),
    ) {
        let (groups, env) = &mut self.parts();
        call(groups, env);
        while let Some(effect) = groups.poll_effect() {
            match effect {
                GroupEffect::Append(write) => {
                    groups.appended(write.id(), Ok(0), env);
                    groups.committed(i64::MAX, env);
                    black_box(write);
                }
                GroupEffect::Answer { answer: response, .. } => responded(response),
                GroupEffect::Resolve { .. } => {}
            }
        }
    }

    /// Advances the clock and runs the timers that are due.
    pub(crate) fn advance(&mut self, ms: i64) {
        self.now += ms;
        let (groups, env) = &mut self.parts();
        groups.handle_timeout(env);
        assert!(groups.poll_effect().is_none(), "nothing has expired");
    }

    /// Returns the time until the next deadline, in milliseconds.
    pub(crate) fn time_left(&self) -> Option<i64> {
        self.groups.next_deadline().map(|deadline| deadline.as_millis() - self.now)
    }

    fn heartbeat(&mut self, group_id: &str, member_id: &str) {
        let heartbeat = Heartbeat { group_id, member_id, instance_id: None, generation: 1 };
        self.call(
            |groups, env| groups.heartbeat(RequestId(1), &heartbeat, env),
            |response| assert!(matches!(black_box(response), GroupAnswer::Heartbeat(Ok(())))),
        );
    }

    /// Runs a rebalance: all members re-join, the leader first, and then sync.
    fn rebalance(&mut self, group_id: &str, members: &[String]) {
        let protocols = PROTOCOLS.map(|name| GroupProtocol { name, metadata: &METADATA });
        let (mut generation, mut leader_members) = (0, None);
        for (at, member_id) in members.iter().enumerate() {
            let join = JoinGroup {
                version: 9,
                group_id,
                member_id,
                instance_id: None,
                client_id: "consumer",
                client_host: "/10.0.0.1",
                session_timeout_ms: 45_000,
                rebalance_timeout_ms: 300_000,
                protocol_type: "consumer",
                protocols: &protocols,
            };
            self.call(
                |groups, env| groups.join(RequestId(at as u64), &join, env),
                |response| {
                    let GroupAnswer::Join(response) = black_box(response) else { return };
                    let JoinAnswer { generation: joined, members, .. } = response;
                    generation = joined;
                    if !members.is_empty() {
                        leader_members = Some(members);
                    }
                },
            );
        }
        let leader_members = leader_members.expect("one member is the leader");
        let assignments: Vec<_> = { leader_members.iter() }
            .map(|it| MemberAssignment { member_id: &it.member_id, assignment: &ASSIGNMENT })
            .collect();
        for (at, member_id) in members.iter().enumerate() {
            let sync = SyncGroup {
                group_id,
                member_id,
                instance_id: None,
                generation,
                protocol_type: Some("consumer"),
                protocol: Some("range"),
                assignments: if at == 0 { &assignments } else { &[] },
            };
            self.call(
                |groups, env| groups.sync(RequestId(at as u64), &sync, env),
                |response| _ = black_box(response),
            );
        }
    }
}

pub(crate) fn bench(criterion: &mut Criterion) {
    for count in [1_000, 100_000, 1_000_000] {
        let [heartbeat, rebalance] =
            ["heartbeat", "rebalance of 100"].map(|row| format!("classic/{row}/{count}"));
        if !is_measuring(&heartbeat) && !is_measuring(&rebalance) && count > 1_000 {
            continue;
        }
        let small = count - LARGE_GROUPS;
        let (mut baseline, mut host) =
            (Baseline::new(small, LARGE_GROUPS, MEMBERS, PROTOCOLS), Host::new(small));
        let ids: Vec<_> = (0..small).map(|group| (group_id(group), member_id(group, 0))).collect();
        // Groups are visited in a scattered order.
        let step = |at: &mut usize| {
            *at = (*at + 611_953) % small;
            *at
        };
        let (mut baseline_cursor, mut case_cursor) = (0, 0);
        paired(
            criterion,
            &heartbeat,
            || {
                let (group, member) = &ids[step(&mut baseline_cursor)];
                baseline.heartbeat(group, member);
            },
            || {
                let (group, member) = &ids[step(&mut case_cursor)];
                host.heartbeat(group, member);
            },
        );
        let large: Vec<_> = (small..count)
            .map(|group| {
                let members: Vec<_> = (0..MEMBERS).map(|member| member_id(group, member)).collect();
                (group_id(group), members)
            })
            .collect();
        let (mut baseline_cursor, mut case_cursor) = (large.iter().cycle(), large.iter().cycle());
        let protocols = PROTOCOLS.map(|name| (name, &METADATA));
        paired(
            criterion,
            &rebalance,
            || {
                let (group, members) = baseline_cursor.next().expect("the cycle is not empty");
                baseline.rebalance(group, members, &protocols, &ASSIGNMENT);
            },
            || {
                let (group, members) = case_cursor.next().expect("the cycle is not empty");
                host.rebalance(group, members);
            },
        );
    }
}
