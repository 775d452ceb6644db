//! The target assignment of a group.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use tracing::warn;

use super::group::{
    ConsumerGroup, ConsumerGroupMut, ConsumerMember, MemberMetadata, PARTITION_BYTES,
};
use super::heartbeat::Update;
use super::request::ConsumerGroupError;
use crate::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, MemberSpec, Subscriptions, TopicSpec,
};
use crate::group::modern::{GroupType, TargetRecord};
use crate::group::shared_list::SharedList;
use crate::metadata::{MetadataImage, TopicView};
use crate::sort::sort_by_key;
use crate::topic::{TopicId, TopicIdPartition};

/// The partitions that a member shall own, in order.
type Target = SharedList<TopicIdPartition>;

impl TargetRecord for Target {
    fn record_bytes(&self) -> usize {
        22 * self.chunk_by(|one, next| one.topic_id == next.topic_id).count() + 4 * self.len()
    }

    fn without_revoked(&self, next: &Self) -> Option<Self> {
        let kept: Self = self.iter().copied().filter(|it| next.binary_search(it).is_ok()).collect();
        (kept.len() < self.len()).then_some(kept)
    }
}

impl ConsumerGroupMut<'_> {
    /// Makes the target assignment of a group anew if it is out of date, and old enough. Only
    /// targets that change are written, and that of a member that `update` has left without one.
    ///
    /// If the assignment exceeds the limits, a request that subscribes is refused. Other requests
    /// go on with the old assignment, and the group backs off.
    ///
    /// # Errors
    /// `Limit`; `Failed`, if the assignor fails.
    pub(in crate::group) fn assign(
        &mut self,
        update: Option<&Update>,
    ) -> Result<(), ConsumerGroupError> {
        let group = &*self.group;
        if !group.needs_target()
            || self.is_assigned_recently()
            || self.backoff.may_rebalance(self.now).is_err()
        {
            return Ok(());
        }
        let without_target = update.filter(|it| it.lacks_target).map(|it| it.member);
        let assignor = self.context.config.preferred(group).ok_or(ConsumerGroupError::Failed)?;
        let input = Input::new(group, self.image);
        let partitions = input.topics.iter().filter_map(|topic| topic.partitions);
        let partitions = partitions.fold(0_usize, |sum, count| sum.saturating_add(count as usize));
        let added = partitions.saturating_sub(group.own.peak_partitions);
        let is_new = update.is_some_and(|it| it.is_new);
        if let Err(limit) = self.check_growth(added.saturating_mul(PARTITION_BYTES), is_new) {
            if update.is_some_and(|it| it.is_new || it.has_new_subscription) {
                return Err(limit.into());
            }
            warn!(group = self.id, %limit, "a consumer group keeps its old assignment");
            self.backoff.rebalance_failed(self.now, false);
            return Ok(());
        }
        let assignment = input.assign(&**assignor).map_err(|error| {
            warn!(group = self.id, assignor = assignor.name(), %error, "a consumer group cannot be assigned");
            ConsumerGroupError::Failed
        })?;
        let changed: Vec<(Box<str>, Target)> = { group.members() }
            .enumerate()
            .filter_map(|(index, (key, member))| {
                let with_id = |&(topic, partition): &(u32, i32)| {
                    Some(TopicIdPartition::new(input.topics.get(topic as usize)?.id, partition))
                };
                let now = || assignment.of_member(index).iter().filter_map(with_id);
                let is_same = { member.target_record().filter(|_| without_target != Some(key)) }
                    .is_some_and(|before| before.iter().copied().eq(now()));
                (!is_same).then(|| (member.id().into(), now().collect()))
            })
            .collect();
        self.write_targets(changed);
        Ok(())
    }
}

/// The input of an assignor. Members are in the order of their ids, and so are topics.
///
/// Deviation: whether members subscribe to the same is found out anew each time. Kafka may pass
/// what held before a regex changed.
struct Input<'g> {
    group: &'g ConsumerGroup,
    /// The subscribed topics that exist, by name.
    existing: Vec<TopicView<'g>>,
    topics: Vec<TopicSpec>,
}

impl<'g> Input<'g> {
    fn new(group: &'g ConsumerGroup, image: &'g dyn MetadataImage) -> Self {
        let existing: Vec<_> =
            group.own.topics().filter_map(|it| image.topic_by_name(it)).collect();
        let spec = |topic: &TopicView<'_>| TopicSpec {
            id: topic.id(),
            partitions: u32::try_from(topic.partition_count()).ok(),
        };
        let mut topics: Vec<_> = existing.iter().map(spec).collect();
        sort_by_key(&mut topics, |topic| topic.id);
        Self { group, existing, topics }
    }

    fn topic_index(&self, id: TopicId) -> Option<u32> {
        let index = self.topics.binary_search_by_key(&id, |topic| topic.id).ok()?;
        u32::try_from(index).ok()
    }

    /// The indexes of the topics that a member subscribes to.
    fn subscription(&self, member: &MemberMetadata) -> Vec<u32> {
        let names = member.topics.iter().chain(self.group.matches(member).unwrap_or_default());
        let indexes = names.filter_map(|name| {
            let index = self.existing.binary_search_by(|topic| topic.name().cmp(name));
            self.topic_index(self.existing.get(index.ok()?)?.id())
        });
        let mut indexes: Vec<u32> = indexes.collect();
        indexes.sort_unstable();
        indexes.dedup();
        indexes
    }

    fn assign(&self, assignor: &dyn Assignor) -> Result<GroupAssignment, AssignorError> {
        let members = || self.group.members().map(|(_, member)| member);
        let indexes: Vec<i32> =
            members().flat_map(ConsumerMember::target).map(|it| it.partition).collect();
        let (mut rest, mut owned) = (&*indexes, Vec::new());
        // Members that subscribe to the same share a list of topics.
        let (mut lists, mut known, mut parts) = (Vec::new(), BTreeMap::new(), Vec::new());
        let (mut before, mut list, mut subscriptions) = (None, 0, Subscriptions::Same);
        for member in members() {
            let (names, regex) = (&member.metadata().topics, member.metadata().regex());
            // Most members subscribe to the same as the one before, which takes no search.
            if before.replace((names, regex)) != Some((names, regex)) {
                list = *known.entry((&**names, regex)).or_insert_with(|| {
                    lists.push(self.subscription(member.metadata()));
                    lists.len() - 1
                });
            }
            if list > 0 || regex.is_some() && !names.is_empty() {
                subscriptions = Subscriptions::Mixed;
            }
            let start = owned.len();
            for topic in member.target().chunk_by(|one, next| one.topic_id == next.topic_id) {
                let index = topic.first().and_then(|first| self.topic_index(first.topic_id));
                owned.extend(index.zip(rest.split_off(..topic.len())));
            }
            parts.push((list, start..owned.len()));
        }
        let members = members().zip(parts).map(|(member, (list, range))| MemberSpec {
            id: member.id(),
            instance_id: member.metadata().instance_id.as_deref(),
            topics: lists.get(list).map(Vec::as_slice).unwrap_or_default(),
            owned: owned.get(range).unwrap_or_default(),
        });
        let members: Vec<_> = members.collect();
        assignor.assign(&GroupSpec { topics: &self.topics, members: &members, subscriptions })
    }
}
