//! A simulated consumer that behaves like the Java client.

use bytes::Bytes;
use kafka_coordination::group::protocol::{Assignment, Subscription, TopicPartitions};
use kafka_coordination::group::{
    ClassicGroupError, ConsumerGroupError, ConsumerHeartbeatAnswer, JoinAnswer,
};
use kafka_coordination::group_record::{List, Text};
use kafka_coordination::metadata::{ClusterImage, MetadataImage};
use kafka_coordination::{TopicId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) type Partitions = BTreeSet<TopicIdPartition>;

/// The protocol of a client.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum RebalanceProtocol {
    #[default]
    Consumer,
    /// The classic protocol with eager rebalancing: it revokes all partitions before it joins.
    Eager,
    /// The classic protocol with cooperative rebalancing: it keeps consuming during a rebalance.
    Cooperative,
}

/// The rebalance phase of a classic client.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Phase {
    /// The client must send `JoinGroup`.
    #[default]
    NeedsJoin,
    /// The client must send `SyncGroup`. The leader has the subscriptions of all members, unless it
    /// must skip the assignment.
    Joined(Option<Vec<(String, Bytes)>>),
    Synced,
}

/// Topic names, and a regex for clients that support one.
pub(crate) const SUBSCRIPTIONS: [(&[&str], &str); 6] = [
    (&["a", "ab"], ""),
    (&["a"], ""),
    (&["b", "ab"], ""),
    (&[], "a.*"),
    (&["b"], "a.*"),
    (&["gone"], ""),
];

/// The existing topics that a regex matches.
pub(crate) fn matching_topics(regex: &str, image: &ClusterImage) -> Vec<String> {
    let prefix = regex.trim_end_matches(".*");
    let names = image.topics().map(|topic| topic.name().to_owned());
    names.filter(|name| !regex.is_empty() && name.starts_with(prefix)).collect()
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Client {
    pub(crate) rebalance_protocol: RebalanceProtocol,
    pub(crate) is_running: bool,
    pub(crate) member_id: String,
    /// The member epoch or generation; 0 before the client has joined.
    pub(crate) epoch: i32,
    /// The member's current and previous epoch on the coordinator. The client may resume from
    /// either.
    pub(crate) coordinator_member_epoch: i32,
    pub(crate) previous_epoch: i32,
    pub(crate) subscription: usize,
    /// The subscription when the client sent its last `ConsumerGroupHeartbeat`.
    pub(crate) sent_subscription: usize,
    pub(crate) consumed: Partitions,
    /// The received assignment, until the client starts to consume it.
    pub(crate) pending_assignment: Option<Partitions>,
    /// The partitions that the other members of the consumer group owned when the client sent its
    /// last `SyncGroup`.
    pub(crate) owned_by_others: Partitions,
    /// Whether the next heartbeat sets all fields.
    pub(crate) sends_full_heartbeat: bool,
    pub(crate) in_flight_request: Option<u64>,
    pub(crate) phase: Phase,
    /// For the leader: the metadata image offset at which the group's assignment was computed.
    pub(crate) leader_image_offset: Option<i64>,
    /// The image offset of the assignment in the last `SyncGroup`, if that assignment withholds no
    /// partition. The offset takes effect when the response arrives.
    pub(crate) sync_image_offset: Option<i64>,
    /// The protocol name in the last `JoinGroup` response, which the next `SyncGroup` repeats.
    pub(crate) protocol: Option<String>,
    /// The client has left permanently.
    pub(crate) has_left_permanently: bool,
    /// The subscribed topics in the last `JoinGroup` request.
    pub(crate) joined_topics: Vec<String>,
    /// The group has removed the client or rebalanced without it. The client may not know that yet.
    pub(crate) is_zombie: bool,
}

impl Client {
    /// Returns the partitions that the client consumes, or may start to consume at any moment.
    pub(crate) fn held_partitions(&self) -> impl Iterator<Item = &TopicIdPartition> {
        self.consumed.iter().chain(self.pending_assignment.iter().flatten())
    }

    pub(crate) fn topics(&self, image: &ClusterImage) -> Vec<String> {
        let (names, regex) = SUBSCRIPTIONS[self.subscription];
        let mut topics = matching_topics(regex, image);
        topics.extend(names.iter().map(|&name| name.to_owned()));
        topics
    }

    /// Drops the client's partitions and epoch, so that it rejoins.
    pub(crate) fn reset_membership(&mut self) {
        self.consumed.clear();
        (self.pending_assignment, self.leader_image_offset, self.phase) =
            (None, None, Phase::NeedsJoin);
        (self.epoch, self.sends_full_heartbeat, self.is_zombie) = (0, true, false);
    }

    pub(crate) fn stop(&mut self) {
        self.reset_membership();
        (self.is_running, self.in_flight_request) = (false, None);
    }

    /// Starts to consume the pending assignment. Returns whether the consumed partitions changed.
    pub(crate) fn adopt_assignment(&mut self) -> bool {
        let Some(pending_assignment) = self.pending_assignment.take() else { return false };
        let has_changed = pending_assignment != self.consumed;
        self.consumed = pending_assignment;
        self.is_zombie = false;
        has_changed
    }

    pub(crate) fn on_heartbeat_response(
        &mut self,
        response: Result<ConsumerHeartbeatAnswer, ConsumerGroupError>,
    ) {
        match response {
            Ok(response) => {
                self.epoch = response.member_epoch;
                self.sends_full_heartbeat = self.sent_subscription != self.subscription;
                if let Some(owned) = response.assignment {
                    self.pending_assignment =
                        Some(owned.iter().map(|owned| owned.partition).collect());
                }
            }
            Err(ConsumerGroupError::Unavailable { .. }) => self.sends_full_heartbeat = true,
            Err(
                ConsumerGroupError::Epoch { .. }
                | ConsumerGroupError::NoMember
                | ConsumerGroupError::UnknownState,
            ) => self.reset_membership(),
            Err(_) => self.stop(),
        }
    }

    /// Handles a `JoinGroup` response. `assignment_offset` is the metadata image offset of the
    /// group's last assignment; `None` if a partition was withheld.
    pub(crate) fn on_join_response(
        &mut self,
        response: JoinAnswer,
        assignment_offset: Option<i64>,
        image: &ClusterImage,
    ) {
        match response.result {
            Ok(()) => {
                self.protocol = response.protocol.as_deref().map(str::to_owned);
                self.epoch = response.generation;
                self.member_id = response.member_id.as_deref().unwrap_or_default().to_owned();
                let is_leader = response.leader == response.member_id;
                // Unlike the Java client, this client notices metadata changes that happened while
                // it was down. The docs of `group` describe that limitation.
                let latest = image.offset();
                let image_offset =
                    if response.skip_assignment { assignment_offset.unwrap_or(-1) } else { latest };
                self.leader_image_offset = is_leader.then_some(image_offset);
                let members = response.members.into_iter();
                let members = members.map(|member| (member.member_id.to_string(), member.metadata));
                let assigns = is_leader && !response.skip_assignment;
                self.phase = Phase::Joined(assigns.then(|| members.collect()));
            }
            Err(ClassicGroupError::MemberIdRequired) => {
                self.member_id = response.member_id.as_deref().unwrap_or_default().to_owned();
            }
            Err(error) => self.on_classic_error(error),
        }
    }

    pub(crate) fn on_classic_error(&mut self, error: ClassicGroupError) {
        match error {
            ClassicGroupError::Rebalancing => self.phase = Phase::NeedsJoin,
            ClassicGroupError::Generation { .. } => self.reset_membership(),
            ClassicGroupError::UnknownMember => {
                self.reset_membership();
                self.member_id.clear();
            }
            ClassicGroupError::Coordinator { .. } | ClassicGroupError::Superseded => {}
            _ => self.stop(),
        }
    }

    pub(crate) fn on_sync_response(&mut self, assignment: &Bytes, image: &ClusterImage) {
        let received = read_assignment(assignment, image);
        let topics = self.topics(image);
        let is_subscribed = |partition: &TopicIdPartition| {
            let topic = image.topic_by_id(partition.topic_id);
            topic.is_some_and(|topic| topics.iter().any(|name| name == topic.name()))
        };
        if !received.iter().all(is_subscribed) {
            // The subscription has changed since the join: ignore the assignment and rejoin.
            self.phase = Phase::NeedsJoin;
            return;
        }
        let revokes = !self.consumed.is_subset(&received);
        self.pending_assignment = Some(received);
        self.adopt_assignment();
        // After a revocation the client rejoins, so that the partitions can be reassigned.
        self.phase = if revokes { Phase::NeedsJoin } else { Phase::Synced };
    }

    /// Encodes the protocol metadata of the client's `JoinGroup` request.
    pub(crate) fn classic_subscription(&self, rack_id: &str, image: &ClusterImage) -> Bytes {
        let topics = self.topics(image);
        let topics: Vec<Text<'_>> = topics.iter().map(|topic| topic.as_str().into()).collect();
        let owned = by_name(&self.consumed, image);
        let owned: Vec<_> = { owned.iter() }
            .map(|(name, partitions)| TopicPartitions {
                topic: (&**name).into(),
                partitions: List::from(&**partitions),
            })
            .collect();
        let subscription = Subscription {
            version: 3,
            topics: List::from(&*topics),
            user_data: None,
            owned: List::from(&*owned),
            generation: if self.epoch == 0 { -1 } else { self.epoch },
            rack_id: Some(rack_id.into()),
        };
        let mut bytes = Vec::new();
        subscription.encode(&mut bytes).unwrap();
        bytes.into()
    }
}

fn by_name(partitions: &Partitions, image: &ClusterImage) -> BTreeMap<String, Vec<i32>> {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        if let Some(topic) = image.topic_by_id(partition.topic_id) {
            topics.entry(topic.name().to_owned()).or_default().push(partition.partition);
        }
    }
    topics
}

pub(crate) fn read_assignment(bytes: &Bytes, image: &ClusterImage) -> Partitions {
    if bytes.is_empty() {
        return Partitions::new();
    }
    let assignment = Assignment::decode(bytes).unwrap();
    with_ids(&assignment.partitions, image).collect()
}

fn with_ids<'a>(
    topics: &List<'a, TopicPartitions<'a>>,
    image: &ClusterImage,
) -> impl Iterator<Item = TopicIdPartition> {
    let topics = topics.iter().filter_map(|topic| {
        let id: TopicId = image.topic_by_name(topic.topic.as_str()?)?.id();
        let partitions: Vec<i32> = topic.partitions.iter().collect();
        Some(partitions.into_iter().map(move |partition| TopicIdPartition::new(id, partition)))
    });
    topics.flatten().collect::<Vec<_>>().into_iter()
}

/// Computes a leader's assignment: members keep their partitions, and a partition that has to move
/// is withheld until the next generation. Also returns whether none was withheld.
pub(crate) fn assign_as_leader(
    members: &[(String, Bytes)],
    image: &ClusterImage,
) -> (Vec<(String, Bytes)>, bool) {
    let mut owners: BTreeMap<TopicIdPartition, (i32, usize)> = BTreeMap::new();
    let mut topics = Vec::new();
    for (index, (_, metadata)) in members.iter().enumerate() {
        let subscription = Subscription::decode(metadata).unwrap();
        let names = subscription.topics.iter().filter_map(|topic| Some(topic.as_str()?.to_owned()));
        topics.push(names.collect::<BTreeSet<_>>());
        for partition in with_ids(&subscription.owned, image) {
            let claim = (subscription.generation, index);
            let owner = owners.entry(partition).or_insert(claim);
            *owner = claim.max(*owner);
        }
    }
    let mut by_member = vec![Partitions::new(); members.len()];
    let mut unassigned = Vec::new();
    let mut is_complete = true;
    for topic in image.topics() {
        for partition_index in 0..topic.partition_count() {
            let partition = TopicIdPartition::new(topic.id(), partition_index);
            match owners.get(&partition) {
                Some(&(_, owner)) if topics[owner].contains(topic.name()) => {
                    by_member[owner].insert(partition);
                }
                Some(_) => is_complete = false,
                None => unassigned.push((topic.name(), partition)),
            }
        }
    }
    for (topic, partition) in unassigned {
        let subscribers = (0..members.len()).filter(|&member| topics[member].contains(topic));
        if let Some(member) = subscribers.min_by_key(|&member| by_member[member].len()) {
            by_member[member].insert(partition);
        }
    }
    // The most loaded member revokes a partition that another could own, and then rejoins.
    if let Some(most_loaded) = (0..members.len()).max_by_key(|&member| by_member[member].len()) {
        let partition_to_move =
            by_member[most_loaded].iter().copied().filter(|it| owners.contains_key(it)).find(
                |partition| {
                    let name = image.topic_by_id(partition.topic_id).map(|topic| topic.name());
                    let is_subscriber =
                        |member: &usize| name.is_some_and(|name| topics[*member].contains(name));
                    (0..members.len())
                        .filter(is_subscriber)
                        .any(|member| by_member[member].len() + 1 < by_member[most_loaded].len())
                },
            );
        if let Some(partition) = partition_to_move {
            by_member[most_loaded].remove(&partition);
            is_complete = false;
        }
    }
    let by_member = members.iter().zip(&by_member).map(|((id, _), partitions)| {
        let topics = by_name(partitions, image);
        let topics: Vec<_> = { topics.iter() }
            .map(|(name, partitions)| TopicPartitions {
                topic: (&**name).into(),
                partitions: List::from(&**partitions),
            })
            .collect();
        let assignment =
            Assignment { version: 3, partitions: List::from(&*topics), user_data: None };
        let mut bytes = Vec::new();
        assignment.encode(&mut bytes).unwrap();
        (id.clone(), bytes.into())
    });
    (by_member.collect(), is_complete)
}
