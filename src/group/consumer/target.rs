//! The target assignment of a group.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::ops::Range;
use tracing::warn;

use super::group::{ConsumerGroup, ConsumerGroupMut, ConsumerMember};
use super::heartbeat::Update;
use super::request::ConsumerGroupError;
use super::usage::PARTITION_BYTES;
use crate::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, MemberSpec, Subscriptions, TopicSpec,
};
use crate::group::modern::{GroupType, TargetRecord};
use crate::group::shared_list::SharedList;
use crate::metadata::{MetadataImage, TopicView};
use crate::topic::{TopicId, TopicIdPartition, TopicName};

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
                let now = || input.partitions(&assignment, index);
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
    topics: Vec<TopicSpec>,
    /// Lists of topics by their indexes. Members that subscribe to the same have the same list.
    lists: Vec<Vec<u32>>,
    members: Vec<MemberInput<'g>>,
    subscriptions: Subscriptions,
    /// What members have in the present target: the partitions of a topic, and where they stand in
    /// `numbers`.
    owned: Vec<(u32, Range<usize>)>,
    numbers: Vec<i32>,
}

struct MemberInput<'g> {
    id: &'g str,
    instance_id: Option<&'g str>,
    list: usize,
    owned: Range<usize>,
}

impl<'g> Input<'g> {
    fn new(group: &'g ConsumerGroup, image: &dyn MetadataImage) -> Self {
        // Names with ids, by name, of those topics that exist.
        let existing: Vec<(&str, TopicView<'_>)> = { group.own.topics() }
            .filter_map(|name| Some((name.as_str(), image.topic_by_name(name)?)))
            .collect();
        let mut topics: Vec<TopicSpec> = { existing.iter() }
            .map(|(_, topic)| {
                let partitions = u32::try_from(topic.partition_count()).ok();
                TopicSpec { id: topic.id(), partitions }
            })
            .collect();
        topics.sort_unstable_by_key(|topic| topic.id);
        let mut input = Self {
            topics,
            lists: Vec::new(),
            members: Vec::with_capacity(group.len()),
            subscriptions: Subscriptions::Same,
            owned: Vec::new(),
            numbers: Vec::new(),
        };
        let mut known = BTreeMap::new();
        let (mut before, mut list) = (None, 0);
        for (_, member) in group.members() {
            let (names, expression) = (&member.metadata().topics, member.metadata().regex());
            // Most members subscribe to the same as the one before, which takes no search.
            if before.replace((names, expression)) != Some((names, expression)) {
                list = *known.entry((&**names, expression)).or_insert_with(|| {
                    let matches = group.matches(member.metadata()).unwrap_or_default();
                    input.add_list(names.iter().chain(matches), &existing)
                });
            }
            if list > 0 || expression.is_some() && !names.is_empty() {
                input.subscriptions = Subscriptions::Mixed;
            }
            input.add_member(member, list);
        }
        input
    }

    /// Adds the list of those of the named topics that exist. Returns its index.
    fn add_list(
        &mut self,
        names: impl Iterator<Item = &'g TopicName>,
        existing: &[(&str, TopicView<'_>)],
    ) -> usize {
        let indexes = names.filter_map(|name| {
            let index = existing.binary_search_by_key(&name.as_str(), |(name, _)| name);
            self.topic_index(existing.get(index.ok()?)?.1.id())
        });
        let mut indexes: Vec<u32> = indexes.collect();
        indexes.sort_unstable();
        indexes.dedup();
        self.lists.push(indexes);
        self.lists.len() - 1
    }

    fn add_member(&mut self, member: &'g ConsumerMember, list: usize) {
        let start = self.owned.len();
        for topic in member.target().chunk_by(|one, next| one.topic_id == next.topic_id) {
            let Some(index) = topic.first().and_then(|first| self.topic_index(first.topic_id))
            else {
                continue;
            };
            let first = self.numbers.len();
            self.numbers.extend(topic.iter().map(|partition| partition.partition));
            self.owned.push((index, first..self.numbers.len()));
        }
        self.members.push(MemberInput {
            id: member.id(),
            instance_id: member.metadata().instance_id.as_deref(),
            list,
            owned: start..self.owned.len(),
        });
    }

    /// Where a topic stands.
    fn topic_index(&self, id: TopicId) -> Option<u32> {
        let index = self.topics.binary_search_by_key(&id, |topic| topic.id).ok()?;
        u32::try_from(index).ok()
    }

    fn assign(&self, assignor: &dyn Assignor) -> Result<GroupAssignment, AssignorError> {
        let owned = self
            .owned
            .iter()
            .map(|(topic, range)| (*topic, self.numbers.get(range.clone()).unwrap_or_default()));
        let owned: Vec<(u32, &[i32])> = owned.collect();
        let members = self.members.iter().map(|member| MemberSpec {
            id: member.id,
            instance_id: member.instance_id,
            topics: self.lists.get(member.list).map(Vec::as_slice).unwrap_or_default(),
            owned: owned.get(member.owned.clone()).unwrap_or_default(),
        });
        let members: Vec<MemberSpec<'_>> = members.collect();
        let (topics, subscriptions) = (&*self.topics, self.subscriptions);
        assignor.assign(&GroupSpec { topics, members: &members, subscriptions })
    }

    /// What the member at this index gets.
    fn partitions(
        &self,
        assignment: &GroupAssignment,
        index: usize,
    ) -> impl Iterator<Item = TopicIdPartition> {
        assignment.of_member(index).iter().filter_map(|&(topic, partition)| {
            let topic = self.topics.get(topic as usize)?;
            Some(TopicIdPartition::new(topic.id, partition))
        })
    }
}
