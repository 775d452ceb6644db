//! Checks that groups converge to their target assignments after a period without faults.
//! `GN-n` and `GM-n` are the invariants that the docs of `mixed_protocols` list.

use super::{CLIENTS, SESSION_TIMEOUT_MS, Simulation, group_of};
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::Client;
use crate::mixed_protocols::snapshot::Snapshot;
use kafka_coordination::group::offsets::OffsetsAnswer;
use kafka_coordination::group::{
    ClassicGroupState, ConsumerGroupState, GroupOutput, GroupResponse, MigrationPolicy,
};
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition};

impl Simulation {
    /// Runs all clients for `rounds` rounds without faults.
    pub(crate) fn stabilize(&mut self, rounds: usize) {
        for _ in 0..rounds {
            self.round(1_500);
        }
    }

    /// Each client sends a request without faults, and then time passes.
    fn round(&mut self, ms: i64) {
        for client_index in 0..CLIENTS {
            self.send_and_flush(client_index);
            while !self.regex_resolutions.is_empty() {
                self.resolve_regexes(true);
                self.commit_all_writes();
            }
        }
        self.advance(ms);
    }

    /// The clients that are members of a group.
    fn members(&self, id: &str) -> Vec<&Client> {
        let group = self.groups.get(id);
        let clients = self.clients.iter().enumerate().filter(|(index, _)| group_of(*index) == id);
        let is_member = |client: &&Client| group.is_some_and(|it| it.has_member(&client.member_id));
        clients.map(|(_, client)| client).filter(is_member).collect()
    }

    fn has_subscriber(&self, members: &[&Client], topic: &str) -> bool {
        members.iter().any(|it| it.topics(&self.image).iter().any(|name| name == topic))
    }

    /// A subscribed partition without exactly one consumer, or another partition with a consumer.
    fn misassigned_partition(&self, members: &[&Client]) -> Option<TopicIdPartition> {
        self.image.topics().find_map(|topic| {
            let expected = usize::from(self.has_subscriber(members, topic.name()));
            (0..topic.partition_count()).map(|it| TopicIdPartition::new(topic.id(), it)).find(
                |it| {
                    members.iter().filter(|client| client.consumed.contains(it)).count() != expected
                },
            )
        })
    }

    /// Whether a group is what its clients and the topics alone determine.
    fn matches_plain_model(&self, id: &str) -> bool {
        let members = self.members(id);
        let running = (0..CLIENTS)
            .filter(|&index| group_of(index) == id && !self.clients[index].has_left_permanently);
        // Other policies keep out the clients of one protocol.
        let is_complete =
            self.policy != MigrationPolicy::Bidirectional || members.len() == running.count();
        let Some(group) = self.groups.get(id).filter(|it| it.epoch_and_size().1 > 0) else {
            return is_complete;
        };
        let is_stable = match group {
            Snapshot::Classic(group) => group.state == ClassicGroupState::Stable,
            Snapshot::Consumer(group, _) => {
                group.state == ConsumerGroupState::Stable
                    && group.members.iter().all(|member| {
                        let client = members.iter().find(|it| *it.member_id == *member.member_id);
                        client.is_some_and(|it| it.consumed.iter().eq(&member.target))
                    })
            }
        };
        is_complete
            && is_stable
            && group.epoch_and_size().1 == members.len()
            && self.misassigned_partition(&members).is_none()
    }

    fn all_match_plain_model(&self) -> bool {
        self.active_groups.iter().all(|id| self.matches_plain_model(id))
    }

    /// GP-9: runs the clients without faults until the groups have matched the plain model for a
    /// whole session timeout. Unlike in `converge`, a stopped client stays away: the rebalance for
    /// it would hide that an earlier one was missed.
    pub(crate) fn settle(&mut self) {
        self.clients
            .iter_mut()
            .for_each(|client| client.has_left_permanently |= !client.is_running);
        self.finish_load();
        let (start, mut since) = (self.now, self.now);
        while self.now - since <= SESSION_TIMEOUT_MS.into() {
            assert!(self.now - start < 90_000, "GP-9: {:?}\n{:?}", self.groups, self.clients);
            let has_matched = self.all_match_plain_model();
            // A client must send two requests within its rebalance timeout.
            self.round(if has_matched { 4_100 } else { 2_000 });
            if !has_matched || !self.all_match_plain_model() {
                since = self.now;
            }
        }
        self.commit_all_writes();
        self.check_offsets();
        self.expire_offsets();
        self.check_offsets();
    }

    /// Runs all clients without faults, and checks the stable groups: each partition is consumed
    /// exactly once (GN-2, GM-2), a group is subscribed to its members' topics (GN-13), heartbeats
    /// write nothing (GN-11), and every request has a response (GM-11).
    pub(crate) fn converge(&mut self) {
        self.clock_skew_ms = 0;
        for client in &mut self.clients {
            client.in_flight_request = None;
            client.sends_full_heartbeat = true;
        }
        let start = self.now;
        while self.now - start < 45_000 {
            // In a stable group, more heartbeats would check nothing more.
            self.round(if self.all_match_plain_model() { 4_100 } else { 1_500 });
        }
        checker::check_log(&self.records());
        self.check_offsets();
        let groups = &self.groups;
        for &id in self.active_groups {
            let members = self.members(id);
            let can_all_clients_join = self.policy == MigrationPolicy::Bidirectional
                && !self.clients.iter().any(|client| client.has_left_permanently);
            assert!(
                !can_all_clients_join || members.len() > 1,
                "GM-2: {id} has {members:?}: {:?}",
                groups.get(id)
            );
            if let Some(Snapshot::Consumer(group, _)) = groups.get(id) {
                for name in self.image.topics().map(|topic| topic.name()) {
                    let has_subscriber = self.has_subscriber(&members, name);
                    assert_eq!(
                        self.is_subscribed(id, name),
                        has_subscriber,
                        "GN-13: {name} {group:?}"
                    );
                }
            }
            let misassigned = self.misassigned_partition(&members);
            assert_eq!(misassigned, None, "GN-2, GM-2: {id}\n{members:#?}\n{:?}", groups.get(id));
        }
        let records = self.log.len();
        self.stabilize(1);
        assert_eq!(self.log.len(), records, "GN-11: {:?}", &self.log[records..]);
        assert!(self.sent_requests.is_empty(), "GM-11: {:?} at the end", self.sent_requests);
    }

    /// Whether `OffsetDelete` for the topic fails with `GROUP_SUBSCRIBED_TO_TOPIC`.
    fn is_subscribed(&self, id: &str, topic: &str) -> bool {
        let mut coordinator = self.coordinator.clone();
        self.with_env(|env| coordinator.delete_offsets(RequestId(0), id, &[(topic, 0)], env));
        match coordinator.poll() {
            // The deletion was accepted: this write is the offset's tombstone.
            Some(GroupOutput::Append(_)) => false,
            Some(GroupOutput::Respond {
                response: GroupResponse::Offsets(OffsetsAnswer::Delete(Ok(results))),
                ..
            }) => results.code(0) == ErrorCode::GroupSubscribedToTopic,
            other => panic!("unexpected {other:?}"),
        }
    }
}
