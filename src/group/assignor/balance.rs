//! Balances the subscribers of one topic. The *size* of a member is its number of assigned
//! partitions, over all topics.

use alloc::vec::Vec;
use core::mem;

use super::buckets::Buckets;
use super::owners::{MemberSet, NO_OWNER};

/// Assigns and moves partitions, topic by topic, and tracks the members' sizes.
pub(super) struct Balancer<'a> {
    sizes: MemberSizes,
    /// The subscribers of the current topic, sorted by size.
    by_size: Vec<u32>,
    stacks: Stacks,
    /// The cached size range of the last member set, valid until a size changes. Consecutive topics
    /// often have the same subscribers.
    cached: Option<(MemberSet<'a>, SizeRange)>,
}

impl<'a> Balancer<'a> {
    pub(super) fn new(sizes: Vec<usize>) -> Self {
        Self {
            sizes: MemberSizes(sizes),
            by_size: Vec::new(),
            stacks: Stacks::default(),
            cached: None,
        }
    }

    pub(super) fn into_sizes(self) -> Vec<usize> {
        self.sizes.0
    }

    /// Assigns each unassigned partition of a topic to the least loaded subscriber.
    pub(super) fn assign_unassigned(&mut self, subscribers: MemberSet<'a>, owners: &mut [u32]) {
        if !owners.contains(&NO_OWNER) {
            return;
        }
        let range = self.size_range(subscribers);
        self.sizes.sort_by_size(subscribers, range, &mut self.by_size);
        let mut least_loaded = LeastLoaded::new(range);
        for owner in owners.iter_mut().filter(|owner| **owner == NO_OWNER) {
            let Some(receiver) = least_loaded.next(&self.by_size, &self.sizes) else { break };
            self.sizes.transfer(owner, receiver);
        }
        self.cached = None;
    }

    /// Moves partitions of a topic from the most loaded subscribers to the least loaded, until
    /// their sizes differ by one or the most loaded have no partition of the topic left. Returns
    /// whether any partition moved.
    pub(super) fn balance(&mut self, subscribers: MemberSet<'a>, owners: &mut [u32]) -> bool {
        let range = self.size_range(subscribers);
        // A partition moves if and only if its owner's size exceeds the minimum size by two or
        // more.
        let can_give = |size| size > range.min + 1;
        if !can_give(range.max) || !owners.iter().any(|&owner| can_give(self.sizes.of(owner))) {
            return false;
        }
        self.sizes.sort_by_size(subscribers, range, &mut self.by_size);
        self.stacks.fill(self.sizes.0.len(), &self.by_size, owners);
        let (mut most_loaded, mut least_loaded) =
            (MostLoaded::new(&self.by_size), LeastLoaded::new(range));
        while let Some(donor) = most_loaded.next(&self.by_size, &self.sizes)
            && most_loaded.current_size > least_loaded.target_size
        {
            let Some(owner) = self.stacks.pop(donor).and_then(|top| owners.get_mut(top)) else {
                most_loaded.exclude(&mut self.by_size);
                continue;
            };
            match least_loaded.next(&self.by_size, &self.sizes) {
                Some(receiver) if most_loaded.current_size > least_loaded.target_size => {
                    self.sizes.transfer(owner, receiver);
                }
                _ => break,
            }
        }
        self.cached = None;
        true
    }

    fn size_range(&mut self, members: MemberSet<'a>) -> SizeRange {
        match self.cached {
            Some((cached, range)) if cached == members => range,
            _ => self.cached.insert((members, self.sizes.size_range(members))).1,
        }
    }
}

#[derive(Clone, Copy)]
struct SizeRange {
    min: usize,
    max: usize,
}

/// The number of partitions assigned to each member.
struct MemberSizes(Vec<usize>);

impl MemberSizes {
    fn of(&self, member: u32) -> usize {
        self.0.get(member as usize).copied().unwrap_or_default()
    }

    /// Moves a partition from its owner, if it has one, to `receiver`.
    fn transfer(&mut self, owner: &mut u32, receiver: u32) {
        if let Some(size) = self.0.get_mut(mem::replace(owner, receiver) as usize) {
            *size -= 1;
        }
        if let Some(size) = self.0.get_mut(receiver as usize) {
            *size += 1;
        }
    }

    fn size_range(&self, members: MemberSet<'_>) -> SizeRange {
        let sizes = members.iter().map(|member| self.of(member));
        let (min, max) =
            sizes.fold((usize::MAX, 0), |(min, max), size| (min.min(size), max.max(size)));
        SizeRange { min: min.min(max), max }
    }

    /// Sorts members by size, then by index.
    fn sort_by_size(&self, members: MemberSet<'_>, range: SizeRange, by_size: &mut Vec<u32>) {
        let bucket_count = range.max - range.min + 1;
        // A counting sort is faster only if many members have the same size. The loop uses
        // `for_each`, which iterates over the bitset word by word.
        if bucket_count > members.len() / 8 {
            by_size.clear();
            by_size.reserve(members.len());
            members.iter().for_each(|member| by_size.push(member));
            by_size.sort_by_key(|&member| self.of(member));
            return;
        }
        let pairs = members.iter().map(|member| (self.of(member) - range.min, member));
        *by_size = Buckets::collect(bucket_count, pairs).items;
    }
}

/// Iterates over the least loaded members of a list sorted by size. Yields the members that receive
/// a partition, in ascending order of size, each member once per size.
struct LeastLoaded {
    end: usize,
    next: usize,
    /// The size to which the members before `end` are being raised.
    target_size: usize,
}

impl LeastLoaded {
    fn new(range: SizeRange) -> Self {
        Self { end: 0, next: 0, target_size: range.min }
    }

    fn next(&mut self, by_size: &[u32], sizes: &MemberSizes) -> Option<u32> {
        if self.next >= self.end {
            while by_size.get(self.end).is_some_and(|&member| sizes.of(member) == self.target_size)
            {
                self.end += 1;
            }
            self.target_size += 1;
            self.next = 0;
        }
        self.next += 1;
        by_size.get(self.next - 1).copied()
    }
}

/// Iterates over the most loaded members of a list sorted by size. Yields the members that give up
/// a partition, in descending order of size.
struct MostLoaded {
    start: usize,
    end: usize,
    /// The position of the member that was yielded last.
    last: usize,
    /// The size from which the members in `start..end` are being lowered.
    current_size: usize,
}

impl MostLoaded {
    fn new(by_size: &[u32]) -> Self {
        Self { start: by_size.len(), end: by_size.len(), last: by_size.len(), current_size: 0 }
    }

    fn next(&mut self, by_size: &[u32], sizes: &MemberSizes) -> Option<u32> {
        if self.last <= self.start {
            let size_before = |start: usize| Some(sizes.of(*by_size.get(start.checked_sub(1)?)?));
            self.current_size = if self.start < self.end {
                self.current_size.checked_sub(1)?
            } else {
                size_before(self.start)?
            };
            while size_before(self.start) == Some(self.current_size) {
                self.start -= 1;
            }
            self.last = self.end;
        }
        self.last = self.last.checked_sub(1)?;
        by_size.get(self.last).copied()
    }

    /// Excludes the member that was yielded last, which has no partition of the topic left.
    fn exclude(&mut self, by_size: &mut [u32]) {
        if let Some([yielded, .., highest]) = by_size.get_mut(self.last..self.end) {
            mem::swap(yielded, highest);
        }
        self.end -= 1;
    }
}

/// The partitions of one topic that each subscriber can give up, as linked lists with the highest
/// partition on top. A partition that a member receives is not put on its stack.
#[derive(Default)]
struct Stacks {
    /// The top partition of each member's stack.
    tops: Vec<u32>,
    /// For each partition, the next one down in its stack.
    below: Vec<u32>,
}

impl Stacks {
    /// The end of a linked list.
    const NO_PARTITION: u32 = u32::MAX;

    /// Builds the stacks for a topic. `member_count` is the size of the whole group.
    fn fill(&mut self, member_count: usize, subscribers: &[u32], owners: &[u32]) {
        self.tops.resize(member_count, Self::NO_PARTITION);
        for &member in subscribers {
            if let Some(top) = self.tops.get_mut(member as usize) {
                *top = Self::NO_PARTITION;
            }
        }
        self.below.clear();
        self.below.extend(owners.iter().zip(0..).map(|(&owner, partition)| {
            let top = self.tops.get_mut(owner as usize);
            top.map_or(Self::NO_PARTITION, |top| mem::replace(top, partition))
        }));
    }

    fn pop(&mut self, member: u32) -> Option<usize> {
        let top = self.tops.get_mut(member as usize)?;
        let below = *self.below.get(*top as usize)?;
        Some(mem::replace(top, below) as usize)
    }
}
