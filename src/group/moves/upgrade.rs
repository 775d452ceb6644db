//! A classic group becomes a consumer group, because a member of the consumer protocol joins it.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::embedded::{CONSUMER, known_partitions};
use crate::group::classic::{
    ClassicGroup, ClassicGroupError, ClassicGroupState, JoinAnswer, Member,
};
use crate::group::consumer::{
    Change, ClassicMetadata, ConsumerGroup, ConsumerGroupError, CurrentAssignment, MemberMetadata,
    MemberState, OwnedPartition, sorted_topics,
};
use crate::group::coordinator::{GroupAnswer, GroupCoordinator, GroupEnv, Kind, Undo};
use crate::group::protocol::{Assignment, Subscription};
use crate::group::shared_list::SharedList;
use crate::group_record::GroupRecord;
use crate::metadata::{MetadataImage, TopicView};
use crate::time::Timestamp;
use crate::topic::{TopicIdPartition, TopicName};

/// A member of the classic group, as it is in the consumer group.
struct Converted {
    id: Box<str>,
    metadata: MemberMetadata,
    /// What it was assigned, and what it may still read.
    owned: Vec<TopicIdPartition>,
}

/// What a member that joins a classic group has to know of it.
#[derive(Clone, Copy, Debug)]
pub(in crate::group) struct Upgraded {
    /// The consumer group.
    pub(in crate::group) number: u32,
    /// A rebalance was under way, or not every partition had a reader: the group needs a new assignment, whoever joins.
    pub(in crate::group) is_unfinished: bool,
}

impl GroupCoordinator {
    /// Makes a consumer group of a classic group, with all its members, for a member of the consumer protocol that joins. If that is
    /// refused later, the classic group is back as it was.
    ///
    /// Deviation: Kafka fails, and ends the new consumer for good, during the first rebalance of a group, if a member does not support
    /// the protocol of the last generation, and if the leader has given a partition to two members.
    ///
    /// # Errors
    /// `NoGroup`, if the policy, the size or the members of the group do not permit it.
    pub(in crate::group) fn upgrade(
        &mut self,
        number: u32,
        env: &GroupEnv<'_>,
    ) -> Result<Upgraded, ConsumerGroupError> {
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
        let members = convert(classic, env.image).ok_or(refused)?;
        // Members are never in epoch 0, which is that of clients that join.
        let epoch = classic.generation.max(i32::from(!members.is_empty()));
        let was_settled = classic.state == ClassicGroupState::Stable
            && classic.members.iter().all(|(_, _, member)| member.told.is_some());

        let id = group.id.clone();
        let number = self.replace_classic_group(&id);
        for member in &members {
            let metadata = Some(Box::new(member.metadata.clone()));
            self.write(number, Change::Metadata(&member.id, metadata));
        }
        let hash = self.hash_of_topics(number, env);
        self.write(number, Change::Epoch(Some((epoch, hash))));
        for member in &members {
            let target = member.owned.iter().copied().collect();
            self.write(number, Change::Target(&member.id, Some(target)));
        }
        self.write(number, Change::Assigned(Some((epoch, Timestamp::default()))));
        for member in &members {
            let owned = member.owned.iter();
            let assignment = CurrentAssignment {
                state: MemberState::Stable,
                epoch,
                former_epoch: epoch,
                assigned: owned.map(|&partition| OwnedPartition { partition, epoch }).collect(),
                pending: SharedList::EMPTY,
            };
            self.write(number, Change::Assignment(&member.id, Some(assignment)));
            if let Some(member) = self.consumer_group(number).and_then(|it| it.find(&member.id)) {
                self.renew_session(number, member, env.now);
            }
        }
        let owned = members.iter().map(|member| member.owned.len()).sum::<usize>();
        let is_unfinished = !was_settled || owned < self.partitions_to_read(number, env.image);
        Ok(Upgraded { number, is_unfinished })
    }

    /// Puts an empty consumer group in the place of a classic one, and writes that the classic one is gone.
    pub(in crate::group) fn replace_classic_group(&mut self, id: &str) -> u32 {
        let record = GroupRecord::GroupMetadata { group_id: id.into(), value: None };
        self.journal.records().put_record(&record).unwrap_or_default();
        let group = Kind::Consumer(self.new_consumer_group());
        let (number, undo) = self.put_group(id, group);
        self.journal.changed(undo);
        number
    }

    /// How many partitions the topics have that a group subscribes to.
    fn partitions_to_read(&self, number: u32, image: &dyn MetadataImage) -> usize {
        let topics = self.consumer_group(number).into_iter().flat_map(ConsumerGroup::topics);
        let counts = topics.filter_map(|topic| {
            let partitions = image.topic_by_name(topic).map(TopicView::partition_count)?;
            usize::try_from(partitions).ok()
        });
        counts.sum()
    }

    /// Tells the members that wait in a classic group to join again: it has become a consumer group.
    ///
    /// Deviation: only now that the move is decided. In Kafka a consumer that is refused again and again keeps a classic group from
    /// ever ending its rebalance.
    pub(in crate::group) fn dismiss_waiting_members(&mut self) {
        let former = self.journal.draft().filter_map(|undo| match undo {
            Undo::Group { before: Some(group), .. } => Some(&mut group.kind),
            _ => None,
        });
        let mut answers = Vec::new();
        for kind in former {
            if let Kind::Classic(classic) = kind {
                break_off(classic, &mut answers);
            }
        }
        for (request, answer) in answers {
            self.reply(request, answer);
        }
    }
}

/// Takes the requests that wait in a group, with their answers.
fn break_off(
    group: &mut ClassicGroup,
    answers: &mut Vec<(crate::request_id::RequestId, GroupAnswer)>,
) {
    // Whoever waited for the assignment comes back, the leader too.
    group.is_assigning = false;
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

/// The members by id. `None` if what one of them says cannot be read, or if its assignor has said more than the coordinator can keep.
fn convert(group: &ClassicGroup, image: &dyn MetadataImage) -> Option<Vec<Converted>> {
    let protocol = group.protocol.as_deref().unwrap_or_default();
    let members = group.members.iter().map(|(_, seat, member)| {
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
            client_id: (*member.client_id).into(),
            client_host: (*member.client_host).into(),
            topics: sorted_topics(topics.collect()),
            expression: Some(Box::default()),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            assignor: None,
            classic: Some(Arc::new(classic)),
        };
        let owned = owned(member, &subscription, image)?;
        Some(Converted { id: (&*seat.id).into(), metadata, owned })
    });
    let mut members: Vec<Converted> = members.collect::<Option<_>>()?;
    members.sort_unstable_by(|one, other| one.id.cmp(&other.id));
    let mut taken = BTreeSet::new();
    for member in &mut members {
        member.owned.retain(|&partition| taken.insert(partition));
    }
    Some(members)
}

/// What a member was assigned, and what it may still read.
///
/// Deviation: a member that was not told its assignment yet goes on with what it had. Kafka takes that for free, and gives it to the
/// new member at once.
fn owned(
    member: &Member,
    subscription: &Subscription<'_>,
    image: &dyn MetadataImage,
) -> Option<Vec<TopicIdPartition>> {
    let mut owned = Vec::new();
    let told = member.told.as_ref().filter(|told| **told != member.assignment);
    for bytes in [Some(&member.assignment), told].into_iter().flatten() {
        if !bytes.is_empty() {
            let assignment = Assignment::decode(bytes).ok()?;
            if assignment.user_data.is_some_and(|data| !data.is_empty()) {
                return None;
            }
            owned.extend(known_partitions(&assignment.partitions, image));
        }
    }
    if member.told.is_none() {
        owned.extend(known_partitions(&subscription.owned, image));
    }
    owned.sort_unstable();
    owned.dedup();
    Some(owned)
}
