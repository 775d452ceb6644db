//! A consumer of either protocol, as a client library implements it.

use crate::{GROUP, Host, ORDERS, PARTITIONS, RACKS, TOPIC};
use bytes::Bytes;
use kafka_coordination::RequestId;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, FetchOffsets, FetchedOffset, FetchedOffsets, OffsetToCommit,
    OffsetToFetch, OffsetsAnswer,
};
use kafka_coordination::group::protocol::{Assignment, Subscription, TopicPartitions};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupProtocol, GroupResponse, Heartbeat, JoinGroup, JoinedMember,
    LeaveGroup, LeavingMember, MemberAssignment, SyncGroup,
};
use std::collections::BTreeMap;

#[derive(Default)]
pub(crate) struct Consumer {
    pub(crate) id: u64,
    /// Whether it uses the consumer protocol (KIP-848).
    pub(crate) uses_consumer_protocol: bool,
    pub(crate) member_id: String,
    /// The generation id or member epoch; 0 until the consumer has joined.
    epoch: i32,
    pub(crate) partitions: Vec<i32>,
    pub(crate) is_awaiting_join: bool,
}

impl Consumer {
    pub(crate) fn new(id: u64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Sends a heartbeat, or joins.
    pub(crate) fn heartbeat(&mut self, host: &mut Host) {
        let (request, member_id) = (RequestId(self.id), &*self.member_id);
        let rack = RACKS[usize::try_from(self.id).unwrap()];
        if self.uses_consumer_protocol {
            let is_joining = self.epoch == 0;
            let heartbeat = ConsumerHeartbeat {
                group_id: GROUP,
                member_id,
                member_epoch: self.epoch,
                instance_id: None,
                rack_id: Some(rack),
                rebalance_timeout_ms: if is_joining { 300_000 } else { -1 },
                topics: is_joining.then_some(&[TOPIC]),
                expression: None,
                assignor: None,
                owned: Some(if is_joining { &[] } else { &[(ORDERS, &self.partitions)] }),
                client_id: "example",
                client_host: "/127.0.0.1",
                version: 1,
            };
            host.call(|it, env| it.consumer_heartbeat(request, &heartbeat, env));
        } else if self.epoch == 0 {
            let (topics, mut metadata) = ([TOPIC.into()], Vec::new());
            let subscription = Subscription {
                version: 3,
                topics: (&topics).into(),
                user_data: None,
                owned: [].as_slice().into(),
                generation: -1,
                rack_id: Some(rack.into()),
            };
            subscription.encode(&mut metadata).unwrap();
            let join = JoinGroup {
                version: 9,
                group_id: GROUP,
                member_id,
                instance_id: None,
                client_id: "example",
                client_host: "/127.0.0.1",
                session_timeout_ms: 45_000,
                rebalance_timeout_ms: 300_000,
                protocol_type: "consumer",
                protocols: &[GroupProtocol { name: "range", metadata: &metadata.into() }],
            };
            self.is_awaiting_join = true;
            host.call(|it, env| it.join(request, &join, env));
        } else {
            let generation = self.epoch;
            let heartbeat = Heartbeat { group_id: GROUP, member_id, instance_id: None, generation };
            host.call(|it, env| it.heartbeat(request, &heartbeat, env));
        }
    }

    pub(crate) fn handle_response(&mut self, response: GroupResponse, host: &mut Host) {
        match response {
            GroupResponse::JoinGroup(response) => {
                self.is_awaiting_join = false;
                self.member_id = response.member_id.as_deref().unwrap_or_default().into();
                if response.result.is_ok() {
                    self.epoch = response.generation;
                    self.sync(&response.members, host);
                }
            }
            GroupResponse::SyncGroup(Ok(response)) => {
                let assignment = Assignment::decode(&response.assignment).unwrap();
                self.partitions =
                    assignment.partitions.iter().flat_map(|it| it.partitions).collect();
            }
            GroupResponse::ConsumerGroupHeartbeat(Ok(response)) => {
                self.epoch = response.member_epoch;
                if let Some(assignment) = response.assignment {
                    self.partitions = assignment.iter().map(|it| it.partition.partition).collect();
                }
            }
            // The group rebalances: the consumer revokes all partitions, and rejoins.
            GroupResponse::SyncGroup(Err(_)) | GroupResponse::Heartbeat(Err(_)) => {
                (self.epoch, self.partitions) = (0, Vec::new());
            }
            _ => {}
        }
    }

    /// Sends `SyncGroup`. The group leader computes the assignment for `members`.
    fn sync(&mut self, members: &[JoinedMember], host: &mut Host) {
        let mut encoded_assignments = Vec::new();
        for member_index in 0..members.len() {
            let partitions: Vec<i32> =
                (0..PARTITIONS).skip(member_index).step_by(members.len()).collect();
            let topic =
                [TopicPartitions { topic: TOPIC.into(), partitions: (&*partitions).into() }];
            let mut bytes = Vec::new();
            let assignment =
                Assignment { version: 3, partitions: (&topic).into(), user_data: None };
            assignment.encode(&mut bytes).unwrap();
            encoded_assignments.push(Bytes::from(bytes));
        }
        let assignments = members.iter().zip(&encoded_assignments);
        let assignments: Vec<_> = assignments
            .map(|(it, assignment)| MemberAssignment { member_id: &it.member_id, assignment })
            .collect();
        let sync = SyncGroup {
            group_id: GROUP,
            member_id: &self.member_id,
            instance_id: None,
            generation: self.epoch,
            protocol_type: None,
            protocol: None,
            assignments: &assignments,
        };
        host.call(|it, env| it.sync(RequestId(self.id), &sync, env));
    }

    /// Reads the next record of each assigned partition, and commits the offset after it.
    pub(crate) fn consume(
        &self,
        host: &mut Host,
        consumed_records: &mut BTreeMap<(i32, i64), u64>,
    ) {
        let (topic, topic_id, member_id) = (TOPIC, ORDERS, &*self.member_id);
        for &partition in &self.partitions {
            let fetch = FetchOffsets {
                group_id: GROUP,
                member_id: None,
                epoch: -1,
                require_stable: true,
                partitions: Some(&[OffsetToFetch { topic, topic_id, partition }]),
            };
            host.call(|it, env| it.fetch_offsets(RequestId(self.id), &fetch, env));
            let Some((_, GroupResponse::Offsets(OffsetsAnswer::Fetch(Ok(fetched))))) =
                host.responses.pop()
            else {
                panic!("the offsets can be fetched");
            };
            let offset = match fetched {
                FetchedOffsets::Asked(fetched) => match fetched.first() {
                    Some(&FetchedOffset::Committed { offset, .. }) => offset,
                    _ => 0,
                },
                FetchedOffsets::All(_) => 0,
            };
            let commit = OffsetToCommit {
                topic,
                topic_id,
                partition,
                offset: offset + 1,
                leader_epoch: None,
                metadata: "",
            };
            let caller = Caller { version: 10, member_id, instance_id: None, epoch: self.epoch };
            let commit =
                CommitOffsets { group_id: GROUP, caller, retention_ms: None, offsets: &[commit] };
            host.call(|it, env| it.commit_offsets(RequestId(self.id), &commit, env));
            let response = host.responses.pop();
            if matches!(response, Some((_, GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_)))))) {
                assert_eq!(
                    consumed_records.insert((partition, offset), self.id),
                    None,
                    "read twice"
                );
            }
        }
    }

    pub(crate) fn leave(&mut self, host: &mut Host) {
        let members = &[LeavingMember { member_id: &self.member_id, instance_id: None }];
        host.call(|it, env| it.leave(RequestId(9), &LeaveGroup { group_id: GROUP, members }, env));
        *self = Self { id: self.id, ..Self::default() };
    }
}
