//! The `simple` assignor.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec;
use alloc::vec::Vec;

use super::group::{Share, ShareGroup};
use super::state::partitions_of;
use crate::group::modern::Member;
use crate::metadata::MetadataImage;
use crate::topic::{TopicId, TopicIdPartition, TopicName};

/// Returns the sorted target of each member, in the order of the member ids. If all members
/// subscribe to the same names, their topics form one pool; otherwise each topic is a pool.
/// O(subscriptions and assigned partitions), times their logarithm.
///
/// Deviation: all partitions of a pool have the same number of members. Kafka's assignor aims at
/// that but can miss it, and its result depends on the order of hash tables.
pub(super) fn assign(
    group: &ShareGroup,
    initialized: &[TopicIdPartition],
    image: &dyn MetadataImage,
) -> Vec<Vec<TopicIdPartition>> {
    let members: Vec<&Member<Share>> = group.members().map(|(_, member)| member).collect();
    let id_of = |name: &TopicName| Some(image.topic_by_name(name)?.id());
    let topics = |member: &&Member<Share>| member.metadata().topics.clone();
    if let Some(first) = members.first().map(topics)
        && members.iter().all(|member| member.metadata().topics == first)
    {
        let ids = first.iter().filter_map(id_of);
        let mut pool: Vec<_> = ids.flat_map(|id| partitions_of(initialized, id)).copied().collect();
        pool.sort_unstable();
        return assign_pool(&pool, members.iter().map(|member| member.target()));
    }
    let mut subscribers = BTreeMap::<TopicId, Vec<_>>::new();
    for (index, member) in members.iter().enumerate() {
        for id in member.metadata().topics.iter().filter_map(id_of) {
            subscribers.entry(id).or_default().push((index, partitions_of(member.target(), id)));
        }
    }
    let mut targets = vec![Vec::new(); members.len()];
    for (id, members) in subscribers {
        let shares = assign_pool(partitions_of(initialized, id), members.iter().map(|it| it.1));
        for ((index, _), share) in members.iter().zip(shares) {
            if let Some(target) = targets.get_mut(*index) {
                target.extend(share);
            }
        }
    }
    targets
}

/// Gives each partition of the sorted `pool` to equally many members, and each member `base` or
/// `base + 1` partitions. Members keep as much of their `previous` targets as that allows.
fn assign_pool<'a>(
    pool: &[TopicIdPartition],
    previous: impl ExactSizeIterator<Item = &'a [TopicIdPartition]>,
) -> Vec<Vec<TopicIdPartition>> {
    let members = previous.len();
    let mut targets = vec![Vec::new(); members];
    if pool.is_empty() || members == 0 {
        return targets;
    }
    let sharing = members.div_ceil(pool.len());
    let (base, mut extras) = (sharing * pool.len() / members, sharing * pool.len() % members);
    // How many more members each partition needs.
    let mut vacancies = vec![sharing; pool.len()];
    let mut claim = |partition: &&TopicIdPartition| {
        let vacancy = pool.binary_search(partition).ok().and_then(|it| vacancies.get_mut(it));
        vacancy.filter(|vacancy| **vacancy > 0).map(|vacancy| *vacancy -= 1).is_some()
    };
    let mut previous: Vec<_> = previous.map(<[_]>::iter).collect();
    for (target, previous) in targets.iter_mut().zip(&mut previous) {
        target.extend(previous.filter(&mut claim).take(base));
    }
    // A member with fewer than `base` partitions has no previous ones left.
    for (target, previous) in targets.iter_mut().zip(&mut previous) {
        if extras > 0
            && let Some(&partition) = previous.find(&mut claim)
        {
            target.push(partition);
            extras -= 1;
        }
    }
    let short = targets.iter().enumerate().filter(|(_, target)| target.len() < base);
    let mut queue: VecDeque<usize> = short.map(|(index, _)| index).collect();
    for (partition, vacancies) in pool.iter().zip(vacancies) {
        for _ in 0..vacancies {
            // A queued member never has the partition: if partitions are shared, `base` is 1.
            let has_room = |it: &Vec<_>| it.len() == base && !it.contains(partition);
            let index = queue.pop_front().or_else(|| targets.iter().position(has_room));
            debug_assert!(index.is_some(), "the members have room for all partitions");
            if let Some(target) = index.and_then(|index| targets.get_mut(index)) {
                target.push(*partition);
                queue.extend(index.filter(|_| target.len() < base));
            }
        }
    }
    for target in &mut targets {
        target.sort_unstable();
    }
    targets
}
