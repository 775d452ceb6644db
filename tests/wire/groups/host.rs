//! A broker that coordinates all groups, with a log that commits every write immediately.

use kafka_coordination::group::offsets::OffsetsAnswer;
use kafka_coordination::group::{
    GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
};
use kafka_coordination::group_record::{
    GroupMetadataMember, GroupMetadataValue, GroupRecord, List, OffsetCommitKey, OffsetCommitValue,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::wire::group::{
    GroupClient, PendingCommit, PendingDelete, PendingFetch, PendingTxnCommit,
    consumer_heartbeat_response, deleted_groups, described_consumer_group, described_group,
    heartbeat, heartbeat_response, join_group_response, leave_group_response, listed_group,
    named_groups, offset_fetch_response, sync_group_response, with_consumer_heartbeat,
    with_group_filter, with_join_group, with_leave_group, with_sync_group,
};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use kafka_protocol::messages::{
    ConsumerGroupDescribeResponse, DeleteGroupsResponse, DescribeGroupsResponse,
    ListGroupsResponse, RequestKind, ResponseKind,
};

pub(super) const ORDERS: TopicId = TopicId::from_u128(1);
pub(super) const USERS: TopicId = TopicId::from_u128(2);
pub(super) const CLIENT: GroupClient<'_> = GroupClient { id: "c", host: "/10.0.0.1" };

pub(super) struct Host {
    pub(super) groups: GroupCoordinator,
    pub(super) image: ClusterImage,
    log_end: i64,
    now: Monotonic,
    last_request_id: u64,
}

/// The group "billing", with a static member as its leader and one dynamic member.
fn billing_group_record() -> GroupRecord<'static> {
    let members =
        [("m-1", Some("i-1"), &b"one"[..], &b"all"[..]), ("m-2", None, b"other", b"none")];
    let members =
        members.map(|(member_id, instance_id, subscription, assignment)| GroupMetadataMember {
            member_id: member_id.into(),
            instance_id: instance_id.map(Into::into),
            client_id: CLIENT.id.into(),
            client_host: CLIENT.host.into(),
            rebalance_timeout_ms: 300_000,
            session_timeout_ms: 45_000,
            subscription,
            assignment,
        });
    let value = GroupMetadataValue {
        protocol_type: "consumer".into(),
        generation: 3,
        protocol: Some("range".into()),
        leader: Some("m-1".into()),
        state_time: None,
        members: List::from(&*Box::leak(Box::new(members))),
    };
    GroupRecord::GroupMetadata { group_id: "billing".into(), value: Some(value) }
}

/// The record of a committed offset for `orders-0`.
fn offset_record(group_id: &'static str) -> GroupRecord<'static> {
    GroupRecord::OffsetCommit {
        key: OffsetCommitKey { group_id: group_id.into(), topic: "orders".into(), partition: 0 },
        value: Some(OffsetCommitValue {
            offset: 42,
            leader_epoch: Some(5),
            metadata: "note".into(),
            commit_time: Timestamp::from_millis(1_000),
            expire_time: None,
            topic_id: ORDERS,
        }),
    }
}

impl Host {
    /// Two topics with two partitions each, the group "billing", and the group "simple", which has
    /// no members.
    pub(super) fn new() -> Self {
        let mut delta = ImageDelta::new(1);
        for (id, name) in [(ORDERS, "orders"), (USERS, "users")] {
            delta.create_topic(id, name).add_partition(id, 0, &[1]).add_partition(id, 1, &[1]);
        }
        let mut image = ClusterImage::new();
        image.apply(&delta).unwrap();
        let config = GroupConfig::default().with_offset_metadata_max(4);
        let mut groups = GroupCoordinator::new(config);
        for record in [billing_group_record(), offset_record("billing"), offset_record("simple")] {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            record.encode_key(&mut key).unwrap();
            record.encode_value(&mut value).unwrap();
            groups.replay(&key, Some(&value)).unwrap();
        }
        let now = Monotonic::from_millis(0);
        let mut host = Self { groups, image, log_end: 3, now, last_request_id: 0 };
        host.call(|it, env| it.loaded_at(0, 0, env));
        host
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let mut env = GroupEnv {
            now: self.now,
            time: Timestamp::from_millis(1_000 + self.now.as_millis()),
            image: &self.image,
            random: &mut SeededRandom::new(7),
        };
        call(&mut self.groups, &mut env);
    }

    /// Calls the coordinator, and advances the clock until the coordinator responds.
    pub(super) fn call_and_wait(
        &mut self,
        call: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) -> GroupResponse {
        self.last_request_id += 1;
        let id = RequestId(self.last_request_id);
        self.call(|groups, env| call(groups, id, env));
        loop {
            match self.groups.poll() {
                Some(GroupOutput::Append(write)) => {
                    let first = self.log_end;
                    // A marker has no records, and takes one offset in the log.
                    self.log_end += i64::try_from(write.records().count().max(1)).unwrap();
                    let end = self.log_end;
                    self.call(|groups, env| {
                        groups.appended(write.id(), Ok(first), env);
                        groups.committed(end, env);
                    });
                }
                Some(GroupOutput::Respond { request, response }) if request == id => {
                    return response;
                }
                Some(GroupOutput::Respond { .. } | GroupOutput::ResolveRegexes { .. }) => {}
                Some(other) => panic!("{other:?}"),
                None => {
                    self.now = self.groups.next_deadline().unwrap().max(self.now);
                    self.call(GroupCoordinator::handle_timeout);
                }
            }
        }
    }

    /// Handles a request as a broker does.
    pub(super) fn serve(&mut self, request: RequestKind, version: i16) -> ResponseKind {
        match request {
            RequestKind::JoinGroup(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    with_join_group(&request, version, CLIENT, |join| groups.join(id, join, env));
                });
                let GroupResponse::JoinGroup(response) = response else { panic!("{response:?}") };
                join_group_response(response, version).into()
            }
            RequestKind::SyncGroup(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    with_sync_group(&request, version, |sync| groups.sync(id, sync, env)).unwrap();
                });
                let GroupResponse::SyncGroup(response) = response else { panic!("{response:?}") };
                sync_group_response(response).into()
            }
            RequestKind::Heartbeat(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    groups.heartbeat(id, &heartbeat(&request), env);
                });
                let GroupResponse::Heartbeat(response) = response else { panic!("{response:?}") };
                heartbeat_response(response).into()
            }
            RequestKind::LeaveGroup(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    with_leave_group(&request, version, |leave| groups.leave(id, leave, env));
                });
                let GroupResponse::LeaveGroup(response) = response else { panic!("{response:?}") };
                leave_group_response(response, version).into()
            }
            RequestKind::ConsumerGroupHeartbeat(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    with_consumer_heartbeat(
                        &request,
                        version,
                        CLIENT,
                        |_| true,
                        |heartbeat| {
                            groups.consumer_heartbeat(id, heartbeat, env);
                        },
                    );
                });
                let GroupResponse::ConsumerGroupHeartbeat(response) = response else {
                    panic!("{response:?}")
                };
                consumer_heartbeat_response(&request.member_id, response).into()
            }
            RequestKind::DeleteGroups(request) => {
                let response = self.call_and_wait(|groups, id, env| {
                    groups.delete_groups(id, &named_groups(&request.groups_names), env);
                });
                let GroupResponse::DeleteGroups(results) = response else { panic!("{response:?}") };
                let results = deleted_groups(results).collect();
                DeleteGroupsResponse::default().with_results(results).into()
            }
            request => self.serve_offsets(request, version),
        }
    }

    /// Handles a request about offsets.
    fn serve_offsets(&mut self, request: RequestKind, version: i16) -> ResponseKind {
        match request {
            RequestKind::OffsetCommit(request) => {
                match PendingCommit::new(request, version, &self.image, |_| true) {
                    Ok(pending) => {
                        let result = self.call_and_wait(|groups, id, env| {
                            pending.ask(|commit| groups.commit_offsets(id, commit, env));
                        });
                        let GroupResponse::Offsets(OffsetsAnswer::Commit(result)) = result else {
                            panic!("{result:?}")
                        };
                        pending.response(result).into()
                    }
                    Err(response) => response.into(),
                }
            }
            RequestKind::TxnOffsetCommit(request) => {
                match PendingTxnCommit::new(request, version, &self.image, |_| true) {
                    Ok(pending) => {
                        let result = self.call_and_wait(|groups, id, env| {
                            pending.ask(|producer, commit| {
                                groups.stage_offsets(id, producer, commit, env);
                            });
                        });
                        let GroupResponse::Offsets(OffsetsAnswer::Commit(result)) = result else {
                            panic!("{result:?}")
                        };
                        pending.response(result).into()
                    }
                    Err(response) => response.into(),
                }
            }
            RequestKind::OffsetFetch(request) => {
                let groups = PendingFetch::each(request, version, &self.image, |_| true);
                let groups = groups.into_iter().map(|pending| {
                    let result = self.call_and_wait(|groups, id, env| {
                        pending.ask(|fetch| groups.fetch_offsets(id, fetch, env));
                    });
                    let GroupResponse::Offsets(OffsetsAnswer::Fetch(result)) = result else {
                        panic!("{result:?}")
                    };
                    pending.response_for(result, &self.image, |_| true)
                });
                offset_fetch_response(groups.collect(), version).into()
            }
            RequestKind::OffsetDelete(request) => {
                match PendingDelete::new(request, &self.image, |_| true) {
                    Ok(pending) => {
                        let result = self.call_and_wait(|groups, id, env| {
                            pending.ask(|group_id, partitions| {
                                groups.delete_offsets(id, group_id, partitions, env);
                            });
                        });
                        let GroupResponse::Offsets(OffsetsAnswer::Delete(result)) = result else {
                            panic!("{result:?}")
                        };
                        pending.response(result).into()
                    }
                    Err(response) => response.into(),
                }
            }
            request => self.serve_read_only(request, version),
        }
    }

    /// Handles a read-only request.
    fn serve_read_only(&self, request: RequestKind, version: i16) -> ResponseKind {
        match request {
            RequestKind::DescribeGroups(request) => {
                let groups = named_groups(&request.groups).into_iter();
                let groups =
                    groups.map(|id| described_group(id, self.groups.describe(id), version));
                DescribeGroupsResponse::default().with_groups(groups.collect()).into()
            }
            RequestKind::ConsumerGroupDescribe(request) => {
                let groups = named_groups(&request.group_ids).into_iter().map(|id| {
                    let group = self.groups.describe_consumer_group(id, &self.image);
                    described_consumer_group(id, group, &self.image)
                });
                ConsumerGroupDescribeResponse::default().with_groups(groups.collect()).into()
            }
            RequestKind::ListGroups(request) => {
                let groups = with_group_filter(&request, |filter| {
                    self.groups.list(filter).unwrap().map(listed_group).collect()
                });
                ListGroupsResponse::default().with_groups(groups).into()
            }
            request => panic!("{request:?}"),
        }
    }
}
