//! A classic group becomes a consumer group, because a member of the consumer protocol joins it.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use tracing::info;

use super::embedded::{CONSUMER, known_partitions};
use crate::error_code::ErrorCode;
use crate::group::classic::{
    ClassicGroup, ClassicGroupError, ClassicGroupState, ClassicTimer, JoinAnswer, Member,
};
use crate::group::consumer::{
    Change, ClassicMetadata, ConsumerGroup, ConsumerGroupError, CurrentAssignment, MemberMetadata,
    MemberState, OwnedPartition, PARTITION_BYTES, sorted_topics,
};
use crate::group::coordinator::{
    Group, GroupAnswer, GroupCoordinator, GroupEnv, Kind, TimerKey, Undo,
};
use crate::group::heap::HeapSize;
use crate::group::limits::Usage;
use crate::group::protocol::{Assignment, Subscription};
use crate::group::shared_list::SharedList;
use crate::group_record::GroupRecord;
use crate::metadata::MetadataImage;
use crate::time::{Monotonic, Timestamp};
use crate::topic::{TopicIdPartition, TopicName};

/// A member of the classic group, as it is in the consumer group.
struct Converted {
    id: Box<str>,
    metadata: MemberMetadata,
    /// What it was assigned, and what it may still read.
    owned: Vec<TopicIdPartition>,
}

/// Why a member may own a partition, the strongest reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Claim {
    /// It reads the partition, and is to go on.
    Keeps,
    /// It may still read the partition, and has to revoke it.
    Releases,
    /// Its last `JoinGroup` has the partition as owned, and it may not have revoked it yet.
    Reported,
    /// It was assigned the partition, and may not know yet.
    Awaits,
}

impl Claim {
    const fn is_leaving(self) -> bool {
        matches!(self, Self::Releases | Self::Reported)
    }
}

impl GroupCoordinator {
    /// Makes a consumer group of a classic group, with all its members, for a member of the
    /// consumer protocol that joins. If that is refused later, the classic group is back as it was.
    /// Returns whether the group needs a new target: a rebalance was under way, or a partition had
    /// no consumer.
    ///
    /// Deviation: Kafka fails, and ends the new consumer for good, during the first rebalance of a
    /// group, if a member does not support the protocol of the last generation, and if the leader
    /// has given a partition to two members.
    ///
    /// # Errors
    /// `NoGroup`, if the policy, the size or the members of the group do not permit it.
    /// `Unavailable`, until the members of a group that was loaded right after a downgrade have
    /// joined again.
    pub(in crate::group) fn upgrade(
        &mut self,
        number: u32,
        env: &GroupEnv<'_>,
    ) -> Result<bool, ConsumerGroupError> {
        let refused = ConsumerGroupError::NoGroup;
        let group = self.groups.get(number).ok_or(refused)?;
        let Kind::Classic(classic) = &group.kind else { return Err(refused) };
        let config = &self.config.consumer;
        if !config.migration.upgrades()
            || !classic.has_protocol_type(CONSUMER)
            || classic.members.len() > config.max_size
        {
            return Err(refused);
        }
        group.backoff.may_rebalance(env.now)?;
        // Deviation: Kafka takes the target for what members read, and gives a partition to a
        // second reader.
        if !classic.knows_owners() {
            let code = ErrorCode::CoordinatorLoadInProgress;
            return Err(ConsumerGroupError::Unavailable { code });
        }
        let (members, is_moving) = convert(classic, env.image).ok_or(refused)?;
        // Members are never in epoch 0, which is that of clients that join.
        let epoch = classic.generation.max(i32::from(!members.is_empty()));
        let was_reconciled = classic.state == ClassicGroupState::Stable
            && !is_moving
            && classic.members.have_all_synced()
            && classic.members.iter().all(|(_, _, member)| member.synced_assignment.is_some());

        let partitions = members.iter().map(|member| member.owned.len()).sum::<usize>();
        let bytes = members.iter().map(|member| member.metadata.heap_size()).sum::<usize>();
        self.quota().check(Usage::bytes(bytes + partitions * PARTITION_BYTES))?;

        let id = group.id.clone();
        let number = self.replace_classic_group(&id);
        let mut handle = self.consumer(number, env).ok_or(refused)?;
        info!(group = handle.id, epoch, members = members.len(), "upgrade to a consumer group");
        for member in &members {
            let metadata = Some(Box::new(member.metadata.clone()));
            handle.write(Change::Metadata(&member.id, metadata));
        }
        let hash = handle.metadata_hash();
        handle.write(Change::Epoch(Some((epoch, hash))));
        for member in &members {
            let target = member.owned.iter().copied().collect();
            handle.write(Change::Target(&member.id, Some(target)));
        }
        handle.write(Change::Assigned(Some((epoch, Timestamp::default()))));
        for member in &members {
            let owned = member.owned.iter();
            let assignment = CurrentAssignment {
                state: MemberState::Stable,
                epoch,
                former_epoch: epoch,
                assigned: owned.map(|&partition| OwnedPartition { partition, epoch }).collect(),
                pending: SharedList::EMPTY,
            };
            handle.write(Change::Assignment(&member.id, Some(assignment)));
            if let Some(member) = handle.group.find(&member.id) {
                handle.sync_timers(member);
            }
        }
        Ok(!was_reconciled || !is_covered(handle.group, env.image))
    }

    /// Replaces a classic group with an empty consumer group, and writes that the classic one is
    /// gone.
    pub(in crate::group) fn replace_classic_group(&mut self, id: &str) -> u32 {
        let record = GroupRecord::GroupMetadata { group_id: id.into(), value: None };
        self.journal.records().put_record(&record).unwrap_or_default();
        let group = Kind::Consumer(self.new_consumer_group());
        let (number, undo) = self.put_group(id, group);
        self.journal.changed(undo);
        number
    }

    /// Asks the members that wait in a classic group to join again: it has become a consumer group.
    ///
    /// Deviation: only now that the upgrade is decided. In Kafka a consumer that is refused again
    /// and again keeps a classic group from ever ending its rebalance.
    pub(in crate::group) fn release_awaiting_members(&mut self) {
        let former = self.journal.draft().filter_map(|undo| match undo {
            Undo::Group { before: Some(group), .. } => Some(&mut group.kind),
            _ => None,
        });
        let mut answers = Vec::new();
        for kind in former {
            if let Kind::Classic(classic) = kind {
                take_awaiting(classic, &mut answers);
            }
        }
        for (request, answer) in answers {
            self.reply(request, answer);
        }
    }

    /// Gives sessions to the members of a classic group that is back because the log has refused
    /// its upgrade. A member whose session ended while it waited has none, and was
    /// [dismissed](Self::release_awaiting_members).
    pub(in crate::group) fn restore_classic_sessions(&mut self, group: u32, now: Monotonic) {
        let Some(Group { kind: Kind::Classic(classic), .. }) = self.groups.get_mut(group) else {
            return;
        };
        classic.members.each_seat(|seat, held| {
            if held.session.is_none() {
                let key = TimerKey::Classic(ClassicTimer::Session { group, seat });
                let at = now.saturating_add(held.session_timeout_ms.into());
                self.timers.set(&mut held.session, key, at);
            }
        });
    }
}

/// Whether each partition of a group's topics is in the target of a member that subscribes to it.
/// No two targets overlap.
///
/// Deviation: Kafka does not ask. If a static member causes the upgrade, an unfinished assignment
/// stays the target.
fn is_covered(group: &ConsumerGroup, image: &dyn MetadataImage) -> bool {
    let topics = group.topics().filter_map(|name| image.topic_by_name(name));
    let partitions = topics.filter_map(|topic| usize::try_from(topic.partition_count()).ok());
    let read = group.members().flat_map(|(_, member)| {
        member.target().iter().filter(|it| {
            image.topic_by_id(it.topic_id).is_some_and(|topic| {
                (0..topic.partition_count()).contains(&it.partition)
                    && group.reads(member.metadata(), topic.name())
            })
        })
    });
    read.count() == partitions.sum::<usize>()
}

/// Takes the requests that wait in a group, with their responses.
fn take_awaiting(
    group: &mut ClassicGroup,
    answers: &mut Vec<(crate::request_id::RequestId, GroupAnswer)>,
) {
    let error = ClassicGroupError::Rebalancing;
    let seats: Vec<u32> = group.members.iter().map(|(seat, _, _)| seat).collect();
    for seat in seats {
        let id = group.members.seat(seat).map(|seat| seat.id.clone());
        if let Some(join) = group.members.set_join(seat, None).filter(|it| !it.is_answered) {
            let answer = JoinAnswer::refused(error, id);
            answers.push((join.request, GroupAnswer::Join(answer)));
        }
        if let Some(sync) = group.members.set_sync(seat, None).filter(|it| !it.is_answered) {
            answers.push((sync.request, GroupAnswer::Sync(Err(error))));
        }
    }
}

/// The members by id, and whether one of them keeps a partition that it has to revoke. `None` if
/// the subscription of one of them cannot be read, or if its assignor has added user data.
fn convert(group: &ClassicGroup, image: &dyn MetadataImage) -> Option<(Vec<Converted>, bool)> {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let mut seats: Vec<_> = group.members.iter().collect();
    seats.sort_unstable_by_key(|&(_, seat, _)| &seat.id);
    let mut claimed = Vec::new();
    let members = seats.into_iter().enumerate().map(|(place, (_, seat, member))| {
        let first = member.protocols.first().map(|protocol| &protocol.metadata);
        let subscription = Subscription::decode(member.metadata(protocol).or(first)?).ok()?;
        let topics = subscription.topics.iter().map(|it| TopicName::from(&*it.to_str_lossy()));
        let rack_id = subscription.rack_id.filter(|rack| !rack.is_empty());
        let classic = ClassicMetadata {
            session_timeout_ms: seat.session_timeout_ms,
            protocols: member.protocols.clone(),
        };
        let metadata = MemberMetadata {
            instance_id: member.instance_id.as_deref().map(Box::from),
            rack_id: rack_id.map(|rack| (&*rack.to_str_lossy()).into()),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            topics: sorted_topics(topics.collect()),
            expression: Some(Box::default()),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(Arc::new(classic)),
        };
        let claims = claims(member, &subscription, image)?;
        claimed.extend(claims.into_iter().map(|(partition, claim)| (partition, place, claim)));
        Some(Converted { id: (&*seat.id).into(), metadata, owned: Vec::new() })
    });
    let mut members: Vec<Converted> = members.collect::<Option<_>>()?;
    claimed.sort_unstable();
    let mut is_moving = false;
    for rivals in claimed.chunk_by(|(one, ..), (next, ..)| one == next) {
        // Of members that were all assigned the partition, the first owns it. Otherwise the one
        // that most certainly reads it does.
        let is_held = rivals.iter().any(|&(.., claim)| claim.is_leaving());
        let &(partition, place, claim) =
            rivals.iter().min_by_key(|&&(.., claim)| is_held.then_some(claim))?;
        is_moving |= claim.is_leaving();
        members.get_mut(place)?.owned.push(partition);
    }
    Some((members, is_moving))
}

/// What a member was assigned, and what it may still read.
///
/// Deviation: a member owns a partition until it joins without it. Kafka takes all that is not in
/// the last assignment for free, and gives it to the new member at once (KAFKA-21684).
fn claims(
    member: &Member,
    subscription: &Subscription<'_>,
    image: &dyn MetadataImage,
) -> Option<Vec<(TopicIdPartition, Claim)>> {
    let assigned = partitions_in(&member.assignment, image)?;
    let is_assigned = |partition: &TopicIdPartition| assigned.binary_search(partition).is_ok();
    let reported = || known_partitions(subscription.owned.iter(), image);
    let (read, unsure) = match &member.synced_assignment {
        Some(synced_assignment) => (partitions_in(synced_assignment, image)?, reported()),
        None => (reported(), Vec::new()),
    };
    let read = read
        .into_iter()
        .map(|it| (it, if is_assigned(&it) { Claim::Keeps } else { Claim::Releases }));
    let unsure = unsure.into_iter().filter(|it| !is_assigned(it)).map(|it| (it, Claim::Reported));
    Some(read.chain(unsure).chain(assigned.iter().map(|&it| (it, Claim::Awaits))).collect())
}

/// The partitions of an assignment, in order. `None` if it cannot be read, or has user data.
fn partitions_in(bytes: &[u8], image: &dyn MetadataImage) -> Option<Vec<TopicIdPartition>> {
    if bytes.is_empty() {
        return Some(Vec::new());
    }
    let assignment = Assignment::decode(bytes).ok()?;
    if assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return None;
    }
    // Of a topic that comes twice the last entry counts.
    let mut topics = BTreeMap::new();
    for topic in &assignment.partitions {
        topics.insert(topic.topic, topic);
    }
    Some(known_partitions(topics.into_values(), image))
}
