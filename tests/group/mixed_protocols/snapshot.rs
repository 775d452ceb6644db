//! Snapshots of live groups, and of groups replayed from a log.

use crate::mixed_protocols::plain_offsets::{OffsetKey, OffsetMap};
use kafka_coordination::TopicIdPartition;
use kafka_coordination::group::{
    ClassicGroupState, ConsumerGroupDescription, GroupConfig, GroupCoordinator,
    InspectedClassicGroup, InspectedConsumerMember,
};
use kafka_coordination::metadata::ClusterImage;
use std::collections::BTreeMap;

pub(crate) type Record = (Vec<u8>, Option<Vec<u8>>);

/// The persisted state of a group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Snapshot {
    Classic(ClassicSnapshot),
    Consumer(Box<ConsumerGroupDescription>, Vec<InspectedConsumerMember>),
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ClassicSnapshot {
    pub(crate) state: ClassicGroupState,
    pub(crate) generation: i32,
    pub(crate) protocol: Option<String>,
    pub(crate) members: BTreeMap<String, MemberSnapshot>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct MemberSnapshot {
    pub(crate) instance: Option<String>,
    pub(crate) assignment: Vec<u8>,
    pub(crate) awaits_join: bool,
    pub(crate) awaiting_request: Option<u64>,
}

impl ClassicSnapshot {
    fn of(group: &InspectedClassicGroup<'_>) -> Self {
        let members = group.members.iter().map(|member| {
            let snapshot = MemberSnapshot {
                instance: member.instance_id.map(Into::into),
                assignment: member.assignment.into(),
                awaits_join: member.awaits_join,
                awaiting_request: member.parked.map(|request| request.0),
            };
            (member.member_id.to_owned(), snapshot)
        });
        Self {
            state: group.state,
            generation: group.generation,
            protocol: group.protocol.map(Into::into),
            members: members.collect(),
        }
    }

    const fn is_rebalancing(&self) -> bool {
        !matches!(self.state, ClassicGroupState::Stable | ClassicGroupState::Empty)
    }

    /// The state that the log persists for a group that is not rebalancing.
    fn stable_state(&self) -> impl PartialEq + std::fmt::Debug {
        let members = self.members.iter();
        let members = members.map(|(id, it)| (id, &it.instance, &it.assignment));
        (self.generation, self.protocol.as_ref(), members.collect::<Vec<_>>())
    }
}

impl Snapshot {
    /// Whether a member has this id.
    pub(crate) fn has_member(&self, member_id: &str) -> bool {
        match self {
            Self::Classic(group) => group.members.contains_key(member_id),
            Self::Consumer(_, members) => members.iter().any(|it| &*it.member_id == member_id),
        }
    }

    /// Whether this member of a consumer group has to revoke this partition.
    pub(crate) fn must_revoke(&self, member_id: &str, partition: &TopicIdPartition) -> bool {
        let Self::Consumer(_, members) = self else { return false };
        let member = members.iter().filter(|it| &*it.member_id == member_id);
        member.flat_map(|it| it.assignment.pending.iter()).any(|it| it.partition == *partition)
    }

    /// Whether this is a classic group that need not have a record, if a commit has created it.
    pub(crate) fn may_lack_record(&self, is_persisted: bool) -> bool {
        let Self::Classic(group) = self else { return false };
        group.generation == 0 || group.is_rebalancing() || !is_persisted
    }

    /// Returns the group epoch or generation, and the member count.
    pub(crate) fn epoch_and_size(&self) -> (i32, usize) {
        match self {
            Self::Classic(group) => (group.generation, group.members.len()),
            Self::Consumer(group, members) => (group.epoch, members.len()),
        }
    }

    /// Whether this group equals the replay of the log. The log has no record of a classic group's
    /// rebalance, and may lag behind after a failed write.
    pub(crate) fn matches_replay(&self, log_replay: &Self, is_persisted: bool) -> bool {
        match (self, log_replay) {
            (Self::Consumer(..), _) => self == log_replay,
            (Self::Classic(group), Self::Classic(log_replay)) => {
                group.is_rebalancing()
                    || !is_persisted
                    || group.stable_state() == log_replay.stable_state()
            }
            (Self::Classic(_), Self::Consumer(..)) => false,
        }
    }
}

/// Returns snapshots of all groups, without their timers.
pub(crate) fn groups(
    coordinator: &mut GroupCoordinator,
    image: &ClusterImage,
) -> BTreeMap<String, Snapshot> {
    let inspect = coordinator.inspect();
    let mut groups: BTreeMap<String, Snapshot> = inspect
        .classic()
        .map(|group| (group.group_id.to_owned(), Snapshot::Classic(ClassicSnapshot::of(&group))))
        .collect();
    for id in inspect.consumer_groups() {
        let group = inspect.consumer_group(&id, image).unwrap();
        let mut members = inspect.consumer_members(&id);
        for member in &mut members {
            (member.session, member.rebalance, member.join, member.sync) = (None, None, None, None);
        }
        groups.insert(id.into(), Snapshot::Consumer(Box::new(group), members));
    }
    groups
}

/// Returns the deadlines of all timers of a group.
pub(crate) fn deadlines(coordinator: &mut GroupCoordinator, id: &str) -> Vec<i64> {
    let inspect = coordinator.inspect();
    let members = inspect.consumer_members(id).into_iter();
    let mut timers: Vec<_> =
        members.flat_map(|it| [it.session, it.rebalance, it.join, it.sync]).collect();
    if let Some(group) = inspect.classic().find(|group| group.group_id == id) {
        timers.push(group.phase);
        timers.extend(group.members.iter().map(|member| member.session));
        timers.extend(group.pending.iter().map(|&(_, at)| at));
    }
    timers.into_iter().flatten().map(|at| at.as_millis()).collect()
}

/// The committed and the pending offsets.
pub(crate) fn offsets(coordinator: &mut GroupCoordinator) -> OffsetMap {
    let offsets = coordinator.inspect().offsets();
    let committed = offsets.committed.into_iter().map(|it| (false, it));
    let all = committed.chain(offsets.staged.into_iter().map(|(_, it)| (true, it)));
    all.map(|(is_pending, it)| {
        // The value of the record begins with its version and the offset.
        let offset = i64::from_be_bytes(it.value[2..10].try_into().unwrap());
        let (group_id, topic, partition) = (it.group_id, it.topic, it.partition);
        (OffsetKey { group_id, topic, partition, is_pending }, offset)
    })
    .collect()
}

/// Replays `log` into a new coordinator.
pub(crate) fn replayed<'a>(
    config: &GroupConfig,
    log: impl IntoIterator<Item = &'a Record>,
) -> GroupCoordinator {
    let mut coordinator = GroupCoordinator::new(config.clone());
    for (key, value) in log {
        coordinator.replay(key, value.as_deref()).expect("the coordinator wrote it");
    }
    coordinator
}

/// Returns `log` without some removable records, picked at random by `seed`. A record is removable
/// if a later record has the same key or, with `drops_tombstones`, if it is a tombstone and the
/// only remaining record of its key. Kafka keeps tombstones for a day.
pub(crate) fn compacted(log: &[Record], seed: u64, drops_tombstones: bool) -> Vec<&Record> {
    compacted_offsets(log, seed, drops_tombstones).into_iter().map(|offset| &log[offset]).collect()
}

/// The log offsets of the records that `compacted` returns.
pub(crate) fn compacted_offsets(
    log: &[Record],
    mut seed: u64,
    drops_tombstones: bool,
) -> Vec<usize> {
    let mut random_below_4 = || {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        seed >> 62
    };
    let mut last: BTreeMap<&[u8], usize> = BTreeMap::new();
    for (index, (key, _)) in log.iter().enumerate() {
        last.insert(key, index);
    }
    let mut kept: Vec<(usize, &Record)> = log.iter().enumerate().collect();
    kept.retain(|(index, (key, _))| last[&**key] == *index || random_below_4() == 0);
    let mut counts: BTreeMap<&[u8], usize> = BTreeMap::new();
    for (_, (key, _)) in &kept {
        *counts.entry(key).or_default() += 1;
    }
    kept.retain(|(_, (key, value))| {
        !drops_tombstones || value.is_some() || counts[&**key] > 1 || random_below_4() > 1
    });
    kept.into_iter().map(|(offset, _)| offset).collect()
}
