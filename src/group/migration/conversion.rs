//! Online migration. A classic group is upgraded when a member of the consumer protocol joins it,
//! and a consumer group is downgraded when its last such member leaves.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

use super::consumer_protocol::{assignment_bytes, member_metadata, resolve_partitions};
use crate::codec::check_string_len;
use crate::error_code::ErrorCode;
use crate::events::info;
use crate::group::classic::{
    ClassicGroup, ClassicGroupState, Downgrade, Member, rebalance_timeout,
};
use crate::group::consumer::{
    ClassicMetadata, ConsumerConfig, ConsumerGroup, ConsumerGroupError, ConsumerGroupMut,
    ConsumerMember, ConsumerRecord, CurrentAssignment, MemberMetadata, MigrationPolicy,
    OwnedPartition, PARTITION_BYTES,
};
use crate::group::heap::HeapSize;
use crate::group::modern::{Backoff, Change, GroupType, MemberState};
use crate::group::protocol::{Assignment, CONSUMER, Subscription};
use crate::group::runtime::{GroupEnv, MemberKey, TimeoutKind, Usage};
use crate::metadata::MetadataImage;
use crate::slab::existing;
use crate::sort::{sort, sort_by_key};
use crate::time::Timestamp;
use crate::topic::TopicIdPartition;

/// A cause that prevents an upgrade.
const MALFORMED: &str = "the subscription or the assignment of a member is malformed";

/// A member of the classic group, converted for the consumer group.
struct UpgradedMember {
    id: Box<str>,
    metadata: MemberMetadata,
    /// The partitions that the member was assigned, or may still consume.
    owned: Vec<TopicIdPartition>,
}

/// The reason why a member may own a partition during an upgrade, in order of precedence.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// The member consumes the partition, and keeps it.
    Retained,
    /// The member may still consume the partition, and has to revoke it.
    Revoking,
    /// The member's last `JoinGroup` reported the partition as owned; it may not be revoked yet.
    Reported,
    /// The partition is assigned to the member, which may not have synced yet.
    Assigned,
}

impl Claim {
    const fn is_revoking(self) -> bool {
        matches!(self, Self::Revoking | Self::Reported)
    }
}

/// The contents of the consumer group that a classic group is upgraded to.
pub(in crate::group) struct Upgrade {
    members: Vec<UpgradedMember>,
    epoch: i32,
    /// The classic group was stable, and all members had received their assignments.
    was_reconciled: bool,
}

impl Upgrade {
    /// Prepares the upgrade of a classic group, without changing it.
    ///
    /// Deviation: Kafka fails with an error that is fatal for the new consumer in three cases:
    /// during the group's first rebalance, if a member does not support the last generation's
    /// protocol, and if the leader assigned a partition to two members.
    ///
    /// # Errors
    /// `NoGroup`, if the policy, the size or the members of the group do not permit an upgrade.
    /// `report_refusal` gets the cause. `Unavailable`, until the members of a group that was loaded
    /// right after a downgrade have rejoined.
    pub(in crate::group) fn new(
        classic: &ClassicGroup,
        backoff: &Backoff,
        config: &ConsumerConfig,
        env: &GroupEnv<'_>,
        mut report_refusal: impl FnMut(&'static str),
    ) -> Result<Self, ConsumerGroupError> {
        let mut refuse = |cause| {
            report_refusal(cause);
            ConsumerGroupError::NoGroup
        };
        if !matches!(config.migration, MigrationPolicy::Bidirectional | MigrationPolicy::Upgrade) {
            return Err(refuse("group.consumer.migration.policy allows no upgrade"));
        }
        if !classic.has_protocol_type(CONSUMER) {
            return Err(refuse("its protocol type is not consumer"));
        }
        if classic.members.len() > config.modern.max_size {
            return Err(refuse("it has more members than group.consumer.max.size"));
        }
        backoff.may_rebalance(env.now)?;
        // Deviation: Kafka assumes that members own exactly their target assignments, and may give
        // a partition to a second consumer.
        if !classic.knows_owned_partitions() {
            let code = ErrorCode::CoordinatorLoadInProgress;
            return Err(ConsumerGroupError::Unavailable { code });
        }
        let (members, has_unrevoked) = convert_members(classic, env.image).map_err(refuse)?;
        // Members never have epoch 0, which is reserved for join requests.
        let epoch = classic.generation.max(i32::from(!members.is_empty()));
        let was_reconciled = classic.state == ClassicGroupState::Stable
            && !has_unrevoked
            && classic.members.have_all_synced()
            && classic.members.iter().all(|(_, _, member)| member.synced_assignment.is_some());
        Ok(Self { members, epoch, was_reconciled })
    }

    /// The quota usage that the upgrade adds.
    pub(in crate::group) fn growth(&self) -> Usage {
        let bytes = self
            .members
            .iter()
            .map(|it| it.metadata.heap_size() + it.owned.len() * PARTITION_BYTES);
        Usage::bytes(bytes.sum())
    }

    /// Writes the members into the new consumer group. Returns whether the group needs a new target
    /// assignment: a rebalance was in progress, or a partition had no consumer.
    pub(in crate::group) fn write(self, handle: &mut ConsumerGroupMut<'_>) -> bool {
        let Self { members, epoch, was_reconciled } = self;
        info!(group = handle.id, epoch, members = members.len(), "upgrade to a consumer group");
        for member in &members {
            let metadata = Some(Box::new(member.metadata.clone()));
            handle.write(Change::Metadata(&member.id, metadata));
        }
        let hash = handle.metadata_hash();
        handle.write(Change::Group(ConsumerRecord::Epoch(Some((epoch, hash)))));
        for member in &members {
            let target = member.owned.iter().copied().collect();
            handle.write(Change::Target(&member.id, Some(target)));
        }
        handle.write(Change::TargetMetadata(Some((epoch, Timestamp::default()))));
        for member in &members {
            let owned = member.owned.iter();
            let assignment = CurrentAssignment {
                epoch,
                former_epoch: epoch,
                assigned: owned.map(|&partition| OwnedPartition { partition, epoch }).collect(),
                ..CurrentAssignment::NEW
            };
            handle.write(Change::Assignment(&member.id, Some(assignment)));
            let key = handle.group.find(&member.id);
            debug_assert!(key.is_some(), "the member's records have just been written");
            if let Some(key) = key {
                handle.derive_timers(key);
            }
        }
        !was_reconciled || !is_fully_assigned(handle.group, handle.image)
    }
}

/// Whether each partition of a group's topics is in the target assignment of a member that
/// subscribes to the topic. Requires that no two target assignments overlap.
///
/// Deviation: Kafka does not check this, so if a static member causes the upgrade, an incomplete
/// assignment remains the target assignment.
fn is_fully_assigned(group: &ConsumerGroup, image: &dyn MetadataImage) -> bool {
    let topics = group.typed.topics().filter_map(|name| image.topic_by_name(name));
    let partitions = topics.filter_map(|topic| usize::try_from(topic.partition_count()).ok());
    let assigned = group.members().flat_map(|(_, member)| {
        member.target().iter().filter(|it| {
            image.topic_by_id(it.topic_id).is_some_and(|topic| {
                (0..topic.partition_count()).contains(&it.partition)
                    && group.member_subscribes_to(member.metadata(), topic.name())
            })
        })
    });
    assigned.count() == partitions.sum::<usize>()
}

/// Returns the converted members sorted by id, and whether any member still owns a partition that
/// it has to revoke. The error is the cause that prevents an upgrade.
fn convert_members(
    group: &ClassicGroup,
    image: &dyn MetadataImage,
) -> Result<(Vec<UpgradedMember>, bool), &'static str> {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let mut entries: Vec<_> = group.members.iter().collect();
    sort_by_key(&mut entries, |&(_, entry, _)| &entry.id);
    let mut claimed = Vec::new();
    let members = entries.into_iter().enumerate().map(|(index, (_, entry, member))| {
        // Only a corrupt log has a member id that does not fit into a record key.
        check_string_len(entry.id.as_bytes(), "member id").map_err(|_| MALFORMED)?;
        let fallback = member.protocols.first().map(|protocol| &protocol.metadata);
        let subscription = member.metadata(protocol).or(fallback).ok_or(MALFORMED)?;
        let subscription = Subscription::decode(subscription).map_err(|_| MALFORMED)?;
        let classic = ClassicMetadata {
            session_timeout_ms: entry.session_timeout_ms,
            protocols: member.protocols.clone(),
        };
        let metadata = MemberMetadata {
            instance_id: member.instance_id.as_deref().map(Box::from),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            classic: Some(Arc::new(classic)),
            ..member_metadata(&subscription)
        };
        let claims = partition_claims(member, &subscription, image)?;
        claimed.extend(claims.into_iter().map(|(partition, claim)| (partition, index, claim)));
        Ok(UpgradedMember { id: (&*entry.id).into(), metadata, owned: Vec::new() })
    });
    let mut members: Vec<UpgradedMember> = members.collect::<Result<_, &str>>()?;
    sort(&mut claimed);
    let mut has_unrevoked = false;
    for claimants in claimed.chunk_by(|(one, ..), (next, ..)| one == next) {
        // If no member has to revoke the partition, the first by member id owns it. Otherwise the
        // `Claim` with the highest precedence wins.
        let must_revoke = claimants.iter().any(|&(.., claim)| claim.is_revoking());
        let owner = claimants.iter().min_by_key(|&&(.., claim)| must_revoke.then_some(claim));
        let &(partition, index, claim) = existing(owner).ok_or(MALFORMED)?;
        has_unrevoked |= claim.is_revoking();
        existing(members.get_mut(index)).ok_or(MALFORMED)?.owned.push(partition);
    }
    Ok((members, has_unrevoked))
}

/// The partitions that a member was assigned or may still consume, each with the reason.
///
/// Deviation: a member owns a partition until its `JoinGroup` no longer reports it. Kafka treats
/// partitions that are not in the last assignment as free, and gives them to the new member at once
/// (KAFKA-21684).
fn partition_claims(
    member: &Member,
    subscription: &Subscription<'_>,
    image: &dyn MetadataImage,
) -> Result<Vec<(TopicIdPartition, Claim)>, &'static str> {
    let assigned = decode_assignment(&member.assignment, image)?;
    let is_assigned = |partition: &TopicIdPartition| assigned.binary_search(partition).is_ok();
    let reported = || resolve_partitions(subscription.owned.iter(), image);
    let (owned, maybe_owned) = match &member.synced_assignment {
        Some(synced_assignment) => (decode_assignment(synced_assignment, image)?, reported()),
        None => (reported(), Vec::new()),
    };
    let owned = owned
        .into_iter()
        .map(|it| (it, if is_assigned(&it) { Claim::Retained } else { Claim::Revoking }));
    let maybe_owned =
        maybe_owned.into_iter().filter(|it| !is_assigned(it)).map(|it| (it, Claim::Reported));
    Ok(owned.chain(maybe_owned).chain(assigned.iter().map(|&it| (it, Claim::Assigned))).collect())
}

/// The sorted partitions of an assignment. The error is the cause that prevents an upgrade.
fn decode_assignment(
    bytes: &[u8],
    image: &dyn MetadataImage,
) -> Result<Vec<TopicIdPartition>, &'static str> {
    if bytes.is_empty() {
        return Ok(Vec::new());
    }
    let assignment = Assignment::decode(bytes).map_err(|_| MALFORMED)?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(
            "its assignor leaves user data in the assignments: change to another one first",
        );
    }
    // If a topic is listed twice, the last entry wins.
    let mut topics: Vec<_> = assignment.partitions.iter().collect();
    topics.reverse();
    sort_by_key(&mut topics, |it| it.topic);
    topics.dedup_by_key(|it| it.topic);
    Ok(resolve_partitions(topics.into_iter(), image))
}

impl ConsumerGroup {
    /// Whether each member except `member_id` has received its whole target assignment.
    pub(super) fn is_reconciled_without(&self, member_id: &str) -> bool {
        let is_reconciled = |member: &ConsumerMember| {
            let assignment = member.assignment();
            let assigned = assignment.assigned.iter().map(|owned| owned.partition);
            assignment.state == MemberState::Stable
                && assignment.epoch == self.epoch()
                && assigned.eq(member.target().iter().copied())
                && member.timers.get(TimeoutKind::Join).is_none()
                && member.timers.get(TimeoutKind::Sync).is_none()
        };
        self.assignment_epoch() == self.epoch()
            && self.members().all(|(_, member)| member.id() == member_id || is_reconciled(member))
    }
}

impl ConsumerGroupMut<'_> {
    /// Whether the group may be downgraded with `members` classic members remaining. `false` right
    /// after the log rejected a downgrade, so that the last consumer protocol member can leave.
    pub(super) fn may_downgrade(&self, members: usize) -> bool {
        let policy = self.context.config.migration;
        (1..=self.context.classic.group_max_size).contains(&members)
            && self.backoff.may_rebalance(self.now).is_ok()
            && matches!(policy, MigrationPolicy::Bidirectional | MigrationPolicy::Downgrade)
    }

    /// Begins a downgrade if only classic members remain once `leaving_members` are removed.
    pub(in crate::group) fn downgrade_without(
        &mut self,
        leaving_members: &[MemberKey],
    ) -> Option<ClassicGroup> {
        let group = &*self.group;
        let non_classic = leaving_members.iter().filter_map(|&key| group.member(key));
        let non_classic = non_classic.filter(|member| member.metadata().classic.is_none());
        if group.classic_members() + non_classic.count() != group.len()
            || !self.may_downgrade(group.len() - leaving_members.len())
        {
            return None;
        }
        Some(self.downgrade(leaving_members, None, group.epoch()))
    }

    /// Writes the tombstones of the consumer group. Returns the stable classic group that replaces
    /// it, in which each member has its target assignment. Omits `leaving_members`, which must be
    /// sorted. `joiner` is the id of the static member that rejoined with the classic protocol.
    pub(super) fn downgrade(
        &mut self,
        leaving_members: &[MemberKey],
        joiner: Option<&str>,
        generation: i32,
    ) -> ClassicGroup {
        let group = &*self.group;
        info!(group = self.id, generation, "downgrade to a classic group");
        group.put_tombstones(self.id, self.journal.records());
        let mut classic = ClassicGroup::new(self.context.hash_seed, self.time);
        classic.state = ClassicGroupState::Stable;
        classic.protocol_type = Some(CONSUMER.into());
        classic.generation = generation;
        classic.downgrade =
            Some(Downgrade { is_loaded: false, has_new_static_id: joiner.is_some() });
        let has_left = |key| leaving_members.binary_search(&key).is_ok();
        let others = group.members().filter(|(_, member)| joiner != Some(member.id()));
        let rejoined = group.members().filter(|(_, member)| joiner == Some(member.id()));
        for (key, member) in others.chain(rejoined).filter(|(key, _)| !has_left(*key)) {
            let metadata = member.metadata();
            debug_assert!(metadata.classic.is_some(), "only classic members remain");
            let Some(classic_metadata) = &metadata.classic else { continue };
            let session_timeout_ms = classic_metadata.session_timeout_ms;
            let subscription =
                classic_metadata.protocols.first().map(|protocol| &*protocol.metadata);
            let owned = member.assignment().owned().map(|owned| owned.partition);
            let synced_assignment =
                assignment_bytes(subscription.unwrap_or_default(), owned, self.image);
            // In a corrupt log, two members can have the same instance id.
            let instance_id =
                metadata.instance_id.as_deref().filter(|id| group.find_instance(id) == Some(key));
            let mut entry = Member::new(
                instance_id.map(Arc::from),
                (&metadata.client_id, &metadata.client_host),
                rebalance_timeout(metadata.rebalance_timeout_ms, session_timeout_ms),
                classic_metadata.protocols.clone(),
                Bytes::new(),
            );
            (entry.synced_assignment, entry.is_inherited) = (Some(synced_assignment), true);
            classic.members.insert(&member.id().into(), session_timeout_ms, entry);
        }
        classic.protocol = classic.select_protocol();
        let protocol = classic.protocol.clone().unwrap_or_default();
        for (_, member) in group.members() {
            let Some(entry) = classic.members.find(member.id()) else { continue };
            if let Some(entry) = classic.members.existing_member_mut(entry) {
                let subscription = entry.metadata(&protocol).cloned().unwrap_or_default();
                let target = member.target().iter().copied();
                entry.assignment = assignment_bytes(&subscription, target, self.image);
            }
        }
        classic.leader =
            joiner.map_or_else(|| classic.members.first(), |id| classic.members.find(id));
        classic.update_subscribed_topics();
        classic
    }
}
