//! A simulated broker: its metadata, its logs, and the events that change them.

use super::log::{FOLLOWERS, Log, ReplicationThrottle};
use super::rule::VisitRule;
use kafka_coordination::fetch::Change;
use kafka_coordination::{TopicId, TopicName};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::{BTreeMap, BTreeSet};

/// The topics; each has two partitions while it exists.
pub(crate) const TOPICS: [&str; 12] = ["a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l"];
/// A topic count that is small enough for operations to collide.
pub(crate) const FEW_TOPICS: usize = 2;
pub(crate) const PARTITIONS_PER_TOPIC: i32 = 2;

/// Everything that reads depend on.
#[derive(Clone, Debug)]
pub(crate) struct BrokerState {
    /// The topics in the metadata.
    pub(crate) topics: BTreeMap<String, TopicId>,
    /// The replicas that this broker holds.
    pub(crate) logs: BTreeMap<(String, i32), Log>,
    /// Which principals may not read which topics.
    pub(crate) denied_topics: BTreeSet<(u8, String)>,
    pub(crate) followers_are_authorised: bool,
    pub(crate) broker_epochs: BTreeMap<i32, u64>,
    next_id: u128,
}

/// A change of the broker's state. Events on a partition start with its topic index and partition
/// index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Event {
    Append(usize, i32, u8),
    /// Moves the high watermark to this distance below the log end offset. The flag tells whether
    /// the last stable offset follows.
    HighWatermark(usize, i32, u8, bool),
    /// Moves the last stable offset to this distance below the high watermark.
    LastStable(usize, i32, u8),
    /// Moves the log start offset to this distance below the high watermark. The last field is the
    /// number of offsets after it that are in the remote tier.
    LogStart(usize, i32, u8, u8),
    Truncate(usize, i32, u8),
    Leader(usize, i32, LeaderEvent),
    /// Creates a topic. The flag tells whether this broker hosts its replicas.
    Create(usize, bool),
    Delete(usize),
    /// Deletes and creates a topic in one metadata update.
    Recreate(usize, bool),
    /// Sets whether a principal may read a topic.
    TopicAcl(u8, usize, bool),
    /// Sets whether followers are authorized to fetch.
    FollowerAcl(bool),
    /// Sets whether a follower is in the ISR.
    InSync(usize, i32, usize, bool),
    /// Bumps the broker epoch of a follower.
    BrokerEpoch(usize),
    PreferredReplica(usize, i32, Option<u8>),
    Throttle(usize, i32, ReplicationThrottle),
    /// Sets whether the remote tier responds at once.
    RemoteReady(usize, i32, bool),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaderEvent {
    Resign,
    /// Becomes leader with the next epoch, which starts at the log end offset.
    BecomeLeader,
    LogDirOnline(bool),
    AssignReplica(usize, bool),
}

/// A change that the host has to report with `FetchCache::mark`, and the rule that requires the
/// call.
#[derive(Clone, Debug)]
pub(crate) struct ChangeMark {
    pub(crate) rule: VisitRule,
    /// `None` for all partitions.
    pub(crate) partition: Option<(TopicId, String, i32)>,
    pub(crate) change: Change,
}

impl BrokerState {
    pub(crate) fn new() -> Self {
        let mut broker_state = Self {
            topics: BTreeMap::new(),
            logs: BTreeMap::new(),
            denied_topics: BTreeSet::new(),
            followers_are_authorised: true,
            broker_epochs: FOLLOWERS.iter().map(|&broker| (broker, 0)).collect(),
            next_id: 1,
        };
        for topic in TOPICS {
            broker_state.create(topic, true);
        }
        broker_state
    }

    pub(crate) fn name_of(&self, id: TopicId) -> Option<TopicName> {
        let mut topics = self.topics.iter();
        topics.find(|(_, it)| **it == id).map(|(name, _)| TopicName::from(name.as_str()))
    }

    pub(crate) fn log(&self, topic: usize, partition: i32) -> Option<&Log> {
        self.logs.get(&(TOPICS[topic].to_owned(), partition))
    }

    /// The id that the next topic will have.
    pub(crate) const fn next_topic_id(&self) -> TopicId {
        TopicId::from_u128(self.next_id)
    }

    fn create(&mut self, topic: &str, is_hosted: bool) {
        let id = self.next_topic_id();
        self.next_id += 1;
        self.topics.insert(topic.to_owned(), id);
        for partition in (0..PARTITIONS_PER_TOPIC).filter(|_| is_hosted) {
            self.logs.insert((topic.to_owned(), partition), Log::new(id));
        }
    }

    fn delete(&mut self, topic: &str) {
        self.topics.remove(topic);
        self.logs.retain(|(name, _), _| name != topic);
    }

    /// Returns the change marks that an event requires. The partitions are marked before the event
    /// is applied, so that the times of the last fetches that skipped them are recorded against the
    /// previous log.
    pub(crate) fn marks(&self, event: Event) -> Vec<ChangeMark> {
        let mark_partition = |topic: usize, partition: i32, rule: VisitRule, change: Change| {
            let log = self.log(topic, partition)?;
            let partition = Some((log.topic_id, TOPICS[topic].to_owned(), partition));
            Some(ChangeMark { rule, partition, change })
        };
        let mark_all = |rule| ChangeMark { rule, partition: None, change: Change::Unspecified };
        match event {
            Event::Append(topic, partition, _) => {
                mark_partition(topic, partition, VisitRule::Append, Change::Appended)
                    .into_iter()
                    .collect()
            }
            Event::HighWatermark(topic, partition, _, _) => {
                // The last stable offset cannot stay above the high watermark.
                let marks = [
                    mark_partition(
                        topic,
                        partition,
                        VisitRule::HighWatermark,
                        Change::HighWatermark,
                    ),
                    mark_partition(
                        topic,
                        partition,
                        VisitRule::LastStableOffset,
                        Change::LastStableOffset,
                    ),
                ];
                marks.into_iter().flatten().collect()
            }
            Event::LastStable(topic, partition, _) => mark_partition(
                topic,
                partition,
                VisitRule::LastStableOffset,
                Change::LastStableOffset,
            )
            .into_iter()
            .collect(),
            Event::LogStart(topic, partition, _, _) => {
                mark_partition(topic, partition, VisitRule::LogStartOffset, Change::LogStartOffset)
                    .into_iter()
                    .collect()
            }
            Event::Truncate(topic, partition, _) => {
                mark_partition(topic, partition, VisitRule::Truncation, Change::Truncated)
                    .into_iter()
                    .collect()
            }
            Event::Leader(topic, partition, _) => {
                mark_partition(topic, partition, VisitRule::Leadership, Change::Leadership)
                    .into_iter()
                    .collect()
            }
            Event::Create(topic, _) | Event::Delete(topic) | Event::Recreate(topic, _) => {
                // The ids of the old topic and of the new one.
                let old = self.topics.get(TOPICS[topic]).copied();
                let ids = [old, Some(self.next_topic_id())];
                let marks = ids.into_iter().flatten().flat_map(|id| {
                    (0..PARTITIONS_PER_TOPIC).map(move |partition| ChangeMark {
                        rule: VisitRule::TopicChange,
                        partition: Some((id, TOPICS[topic].to_owned(), partition)),
                        change: Change::Metadata,
                    })
                });
                marks.collect()
            }
            Event::TopicAcl(..) | Event::FollowerAcl(_) => vec![mark_all(VisitRule::AclChange)],
            Event::InSync(topic, partition, _, _) => {
                mark_partition(topic, partition, VisitRule::FollowerState, Change::FollowerState)
                    .into_iter()
                    .collect()
            }
            Event::BrokerEpoch(_) => {
                let logs = self.logs.iter();
                let marks = logs.map(|((name, partition), log)| ChangeMark {
                    rule: VisitRule::FollowerState,
                    partition: Some((log.topic_id, name.clone(), *partition)),
                    change: Change::FollowerState,
                });
                marks.collect()
            }
            Event::PreferredReplica(topic, partition, _) => mark_partition(
                topic,
                partition,
                VisitRule::ReplicaSelection,
                Change::ReplicaSelection,
            )
            .into_iter()
            .collect(),
            // No mark is needed: the next fetch reads a partition whose data was withheld anyway.
            Event::Throttle(..) | Event::RemoteReady(..) => Vec::new(),
        }
    }

    /// Applies an event.
    pub(crate) fn apply(&mut self, event: Event) {
        match event {
            Event::Create(topic, is_hosted) => {
                if !self.topics.contains_key(TOPICS[topic]) {
                    self.create(TOPICS[topic], is_hosted);
                }
            }
            Event::Delete(topic) => self.delete(TOPICS[topic]),
            Event::Recreate(topic, is_hosted) => {
                self.delete(TOPICS[topic]);
                self.create(TOPICS[topic], is_hosted);
            }
            Event::TopicAcl(principal, topic, is_allowed) => {
                set_membership(
                    &mut self.denied_topics,
                    (principal, TOPICS[topic].to_owned()),
                    !is_allowed,
                );
            }
            Event::FollowerAcl(is_allowed) => self.followers_are_authorised = is_allowed,
            Event::BrokerEpoch(follower) => {
                *self.broker_epochs.entry(FOLLOWERS[follower]).or_insert(0) += 1;
            }
            Event::Append(topic, partition, _)
            | Event::HighWatermark(topic, partition, _, _)
            | Event::LastStable(topic, partition, _)
            | Event::LogStart(topic, partition, _, _)
            | Event::Truncate(topic, partition, _)
            | Event::Leader(topic, partition, _)
            | Event::InSync(topic, partition, _, _)
            | Event::PreferredReplica(topic, partition, _)
            | Event::Throttle(topic, partition, _)
            | Event::RemoteReady(topic, partition, _) => {
                if let Some(log) = self.logs.get_mut(&(TOPICS[topic].to_owned(), partition)) {
                    apply_to_log(log, event);
                }
            }
        }
    }
}

fn apply_to_log(log: &mut Log, event: Event) {
    match event {
        Event::Append(_, _, count) => log.end_offset += i64::from(count),
        Event::HighWatermark(_, _, distance, moves_last_stable) => {
            log.high_watermark = (log.end_offset - i64::from(distance)).max(log.start_offset);
            if moves_last_stable {
                log.last_stable_offset = log.high_watermark;
            }
            log.last_stable_offset = log.last_stable_offset.min(log.high_watermark);
        }
        Event::LastStable(_, _, distance) => {
            log.last_stable_offset =
                (log.high_watermark - i64::from(distance)).max(log.start_offset);
        }
        Event::LogStart(_, _, distance, remote_count) => {
            log.start_offset = (log.high_watermark - i64::from(distance)).max(0);
            log.remote_end_offset =
                (log.start_offset + i64::from(remote_count)).min(log.high_watermark);
            log.last_stable_offset = log.last_stable_offset.max(log.start_offset);
        }
        Event::Truncate(_, _, distance) => log.truncate(log.end_offset - i64::from(distance)),
        Event::Leader(_, _, change) => match change {
            LeaderEvent::Resign => log.is_leader = false,
            LeaderEvent::BecomeLeader => {
                log.is_leader = true;
                log.leader_epoch += 1;
                log.epoch_start_offset = log.end_offset;
            }
            LeaderEvent::LogDirOnline(is_online) => log.is_offline = !is_online,
            LeaderEvent::AssignReplica(follower, is_replica) => {
                set_membership(&mut log.replicas, FOLLOWERS[follower], is_replica);
            }
        },
        Event::InSync(_, _, follower, is_member) => {
            set_membership(&mut log.isr, FOLLOWERS[follower], is_member);
        }
        Event::PreferredReplica(_, _, rack) => log.preferred_replica_rack = rack,
        Event::Throttle(_, _, throttled) => log.throttled = throttled,
        Event::RemoteReady(_, _, is_ready) => log.is_remote_ready = is_ready,
        _ => {}
    }
}

fn set_membership<T: Ord>(set: &mut BTreeSet<T>, it: T, is_member: bool) {
    if is_member {
        set.insert(it);
    } else {
        set.remove(&it);
    }
}

/// Events on the first `topics` topics. Events that make fetches fail are usually undone soon.
pub(crate) fn event(topics: usize) -> impl Strategy<Value = Event> {
    let topic_partition = move || (0..topics, 0..PARTITIONS_PER_TOPIC);
    let throttled = select(&[
        ReplicationThrottle::NoFollower,
        ReplicationThrottle::OutOfSync,
        ReplicationThrottle::AllFollowers,
    ]);
    let mostly_true = || prop::bool::weighted(0.7);
    let leader = prop_oneof![
        1 => Just(LeaderEvent::Resign),
        4 => Just(LeaderEvent::BecomeLeader),
        2 => mostly_true().prop_map(LeaderEvent::LogDirOnline),
        2 => (0..2_usize, mostly_true()).prop_map(|(follower, is_replica)| {
            LeaderEvent::AssignReplica(follower, is_replica)
        }),
    ];
    prop_oneof![
        18 => (topic_partition(), 1..4_u8).prop_map(|((topic, partition), n)| {
            Event::Append(topic, partition, n)
        }),
        16 => (topic_partition(), select(&[0, 0, 0, 1, 2]), any::<bool>()).prop_map(
            |((topic, partition), distance, moves_last_stable)| {
                Event::HighWatermark(topic, partition, distance, moves_last_stable)
            },
        ),
        6 => (topic_partition(), select(&[0, 0, 1, 2])).prop_map(|((topic, partition), distance)| {
            Event::LastStable(topic, partition, distance)
        }),
        6 => (topic_partition(), 0..4_u8, select(&[0, 0, 1, 3])).prop_map(
            |((topic, partition), distance, remote_count)| {
                Event::LogStart(topic, partition, distance, remote_count)
            },
        ),
        3 => (topic_partition(), 1..3_u8).prop_map(|((topic, partition), distance)| {
            Event::Truncate(topic, partition, distance)
        }),
        5 => (topic_partition(), leader).prop_map(|((topic, partition), change)| {
            Event::Leader(topic, partition, change)
        }),
        4 => (0..topics, mostly_true()).prop_map(|(topic, is_hosted)| {
            Event::Create(topic, is_hosted)
        }),
        1 => (0..topics).prop_map(Event::Delete),
        1 => (0..topics, mostly_true()).prop_map(|(topic, is_hosted)| {
            Event::Recreate(topic, is_hosted)
        }),
        2 => (0..2_u8, 0..topics, mostly_true()).prop_map(|(principal, topic, is_allowed)| {
            Event::TopicAcl(principal, topic, is_allowed)
        }),
        2 => mostly_true().prop_map(Event::FollowerAcl),
        6 => (topic_partition(), 0..2_usize, mostly_true()).prop_map(
            |((topic, partition), follower, is_member)| {
                Event::InSync(topic, partition, follower, is_member)
            },
        ),
        1 => (0..2_usize).prop_map(Event::BrokerEpoch),
        4 => (topic_partition(), select(&[None, None, Some(0), Some(1)])).prop_map(
            |((topic, partition), rack)| Event::PreferredReplica(topic, partition, rack),
        ),
        6 => (topic_partition(), throttled).prop_map(|((topic, partition), throttled)| {
            Event::Throttle(topic, partition, throttled)
        }),
        5 => (topic_partition(), any::<bool>()).prop_map(|((topic, partition), is_ready)| {
            Event::RemoteReady(topic, partition, is_ready)
        }),
    ]
}
