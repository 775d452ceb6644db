//! Checks that groups converge to their target assignments after a period without faults.
//! `GN-n` and `GM-n` are the invariants that the docs of `mixed_protocols` list.

use super::{CLIENTS, Simulation, group_of};
use crate::mixed_protocols::checker;
use crate::mixed_protocols::client::Client;
use crate::mixed_protocols::snapshot::{Snapshot, groups};
use kafka_coordination::group::offsets::OffsetsAnswer;
use kafka_coordination::group::{GroupEnv, GroupOutput, GroupResponse, MigrationPolicy};
use kafka_coordination::{
    ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicIdPartition,
};

impl Simulation {
    /// Runs all clients for `rounds` rounds without faults.
    pub(crate) fn stabilize(&mut self, rounds: usize) {
        for _ in 0..rounds {
            for client_index in 0..CLIENTS {
                self.send_next_request(client_index);
                self.commit_all_writes();
                while !self.regex_resolutions.is_empty() {
                    self.resolve_regexes(true);
                    self.commit_all_writes();
                }
            }
            self.advance(1_500);
        }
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
        self.stabilize(30);
        checker::check_log(&self.log);
        let groups = groups(&mut self.coordinator, &self.image);
        for &id in self.active_groups {
            let members: Vec<&Client> = { self.clients.iter().enumerate() }
                .filter(|(client_index, client)| {
                    let group = groups.get(id);
                    group_of(*client_index) == id
                        && group.is_some_and(|it| it.has_member(&client.member_id))
                })
                .map(|(_, client)| client)
                .collect();
            let can_all_clients_join = self.policy == MigrationPolicy::Bidirectional
                && !self.clients.iter().any(|client| client.has_left_permanently);
            assert!(
                !can_all_clients_join || members.len() > 1,
                "GM-2: {id} has {members:?}: {:?}",
                groups.get(id)
            );
            for topic in self.image.topics() {
                let name = topic.name().to_owned();
                let has_subscriber =
                    members.iter().any(|it| it.topics(&self.image).contains(&name));
                if let Some(Snapshot::Consumer(group, _)) = groups.get(id) {
                    assert_eq!(
                        self.is_subscribed(id, &name),
                        has_subscriber,
                        "GN-13: {name} {group:?}"
                    );
                }
                for partition in 0..topic.partition_count() {
                    let partition = TopicIdPartition::new(topic.id(), partition);
                    let consumers = members
                        .iter()
                        .filter(|client| client.consumed.contains(&partition))
                        .count();
                    assert_eq!(
                        consumers,
                        usize::from(has_subscriber),
                        "GN-2, GM-2: {id} {name} {partition:?}\n{members:#?}\n{:?}",
                        groups.get(id)
                    );
                }
            }
        }
        let records = self.log.len();
        self.stabilize(1);
        assert_eq!(self.log.len(), records, "GN-11: {:?}", &self.log[records..]);
        assert!(self.sent_requests.is_empty(), "GM-11: {:?} at the end", self.sent_requests);
    }

    /// Whether `OffsetDelete` for the topic fails with `GROUP_SUBSCRIBED_TO_TOPIC`.
    fn is_subscribed(&self, id: &str, topic: &str) -> bool {
        let env = &mut GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(self.now),
            image: &self.image,
            random: &mut SeededRandom::new(0),
        };
        let mut coordinator = self.coordinator.clone();
        coordinator.delete_offsets(RequestId(0), id, &[(topic, 0)], env);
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
