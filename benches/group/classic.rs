//! Heartbeats of classic members, and rebalances of a group of 100 members, in coordinators with
//! 1,000 to 1,000,000 groups.

use crate::base_offset::base_offset;
use bytes::Bytes;
use criterion::Criterion;
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupProtocol, GroupResponse, Heartbeat,
    JoinAnswer, JoinGroup, MemberAssignment, SyncGroup,
};
use kafka_coordination::group_record::{
    GroupMetadataMember, GroupMetadataValue, GroupRecord, List,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp};
use std::hint::black_box;

use crate::heartbeats::{CLASSIC_INTERVAL_MS, measure_heartbeats};
use crate::timing::{is_measuring, measure};

/// The size of a rebalancing group, and the number of such groups.
const LARGE_GROUP_SIZE: usize = 100;
const LARGE_GROUPS: usize = 20;

/// Two protocols. Their metadata has 17 bytes, and an assignment has 50.
const PROTOCOLS: [&str; 2] = ["range", "roundrobin"];
static SUBSCRIPTION: Bytes =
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
    /// Creates `small_groups` groups of one member, followed by the large groups.
    fn new(small_groups: usize) -> Self {
        let mut groups = GroupCoordinator::new(config());
        let (mut key, mut value) = (Vec::new(), Vec::new());
        for group in 0..small_groups + LARGE_GROUPS {
            let members = if group < small_groups { 1 } else { LARGE_GROUP_SIZE };
            let ids: Vec<String> = (0..members).map(|member| member_id(group, member)).collect();
            let members = ids.iter().map(|id| GroupMetadataMember {
                member_id: id.as_str().into(),
                instance_id: None,
                client_id: "consumer".into(),
                client_host: "/10.0.0.1".into(),
                rebalance_timeout_ms: 300_000,
                // The large groups send nothing while the heartbeats move the clock.
                session_timeout_ms: if group < small_groups { 45_000 } else { i32::MAX },
                subscription: &SUBSCRIPTION,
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
        Self::finish_loading(groups, ClusterImage::new())
    }

    /// Creates a coordinator without groups.
    pub(crate) fn empty(image: ClusterImage) -> Self {
        Self::finish_loading(GroupCoordinator::new(config()), image)
    }

    /// Wraps a coordinator that has replayed its log, and finishes the load.
    fn finish_loading(groups: GroupCoordinator, image: ClusterImage) -> Self {
        let mut host = Self { groups, image, random: SeededRandom::new(1), now: 0 };
        host.call(|groups, env| groups.loaded_at(0, 0, env), |_| {});
        host
    }

    fn coordinator_and_env(&mut self) -> (&mut GroupCoordinator, GroupEnv<'_>) {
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
        mut on_response: impl FnMut(GroupResponse),
    ) {
        let (groups, env) = &mut self.coordinator_and_env();
        call(groups, env);
        while let Some(output) = groups.poll() {
            match output {
                GroupOutput::Append(write) => {
                    groups.appended(write.id(), Ok(base_offset(&write)), env);
                    groups.committed(i64::MAX, env);
                    black_box(write);
                }
                GroupOutput::Respond { response, .. } => on_response(response),
                other => unreachable!("{other:?}"),
            }
        }
    }

    /// Advances the clock and runs the timers that are due.
    pub(crate) fn advance(&mut self, ms: i64) {
        self.now += ms;
        let (groups, env) = &mut self.coordinator_and_env();
        while groups.next_deadline().is_some_and(|due| due <= env.now) {
            groups.handle_timeout(env);
            assert!(groups.poll().is_none(), "nothing has expired");
        }
    }

    /// Returns the time until the next deadline, in milliseconds.
    pub(crate) fn time_to_next_deadline(&self) -> Option<i64> {
        self.groups.next_deadline().map(|deadline| deadline.as_millis() - self.now)
    }

    fn heartbeat(&mut self, group_id: &str, member_id: &str) {
        let heartbeat = Heartbeat { group_id, member_id, instance_id: None, generation: 1 };
        self.call(
            |groups, env| groups.heartbeat(RequestId(1), &heartbeat, env),
            |response| assert!(matches!(black_box(response), GroupResponse::Heartbeat(Ok(())))),
        );
    }

    /// Runs a rebalance: all members re-join, the leader first, and then sync.
    fn rebalance(&mut self, group_id: &str, members: &[String]) {
        let protocols = PROTOCOLS.map(|name| GroupProtocol { name, metadata: &SUBSCRIPTION });
        let (mut generation, mut joined_members) = (0, None);
        for (index, member_id) in members.iter().enumerate() {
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
                |groups, env| groups.join(RequestId(index as u64), &join, env),
                |response| {
                    let GroupResponse::JoinGroup(response) = black_box(response) else { return };
                    let JoinAnswer { generation: response_generation, members, .. } = response;
                    generation = response_generation;
                    if !members.is_empty() {
                        joined_members = Some(members);
                    }
                },
            );
        }
        let joined_members = joined_members.expect("one member is the leader");
        let assignments: Vec<_> = { joined_members.iter() }
            .map(|it| MemberAssignment { member_id: &it.member_id, assignment: &ASSIGNMENT })
            .collect();
        for (index, member_id) in members.iter().enumerate() {
            let sync = SyncGroup {
                group_id,
                member_id,
                instance_id: None,
                generation,
                protocol_type: Some("consumer"),
                protocol: Some("range"),
                assignments: if index == 0 { &assignments } else { &[] },
            };
            self.call(
                |groups, env| groups.sync(RequestId(index as u64), &sync, env),
                |response| _ = black_box(response),
            );
        }
    }
}

pub(crate) fn bench(criterion: &mut Criterion) {
    for count in [1_000, 100_000, 1_000_000] {
        let [heartbeat_name, rebalance_name] = ["heartbeat", "rebalance of 100"]
            .map(|case_name| format!("classic/{case_name}/{count}"));
        if !is_measuring(&heartbeat_name) && !is_measuring(&rebalance_name) && count > 1_000 {
            continue;
        }
        let small_groups = count - LARGE_GROUPS;
        let mut host = Host::new(small_groups);
        let ids: Vec<_> =
            (0..small_groups).map(|group| (group_id(group), member_id(group, 0))).collect();
        measure_heartbeats(
            criterion,
            &heartbeat_name,
            ids.len(),
            CLASSIC_INTERVAL_MS,
            |index, ms| {
                host.advance(ms);
                let (group, member) = &ids[index];
                host.heartbeat(group, member);
            },
        );
        let large_groups: Vec<_> = (small_groups..count)
            .map(|group| {
                let members: Vec<_> =
                    (0..LARGE_GROUP_SIZE).map(|member| member_id(group, member)).collect();
                (group_id(group), members)
            })
            .collect();
        let mut cursor = large_groups.iter().cycle();
        measure(criterion, &rebalance_name, || {
            let (group, members) = cursor.next().expect("the cycle is not empty");
            host.rebalance(group, members);
        });
    }
}
