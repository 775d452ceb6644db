//! The request builder: compares the partitions to fetch with the partitions in the session.

use super::entries::{Entries, Entry, NO_SLOT, PartitionData, PendingChange};
use super::plan::{FetchPlan, SessionPartition};
use super::{FetcherSession, ForgottenEntry};
use crate::fetch::request::PartitionRequest;
use crate::topic::{TopicId, TopicIdPartition, TopicName};
use core::borrow::Borrow;
use core::mem;

/// The builder of a fetch request, which collects all partitions to fetch. Returned by
/// [`FetcherSession::wish`]. Kafka: `FetchSessionHandler.Builder`.
///
/// Dropping it leaves the session as it was.
#[derive(Debug)]
#[must_use = "a request builder has no effect until it is built"]
#[doc(alias("Builder", "RequestBuilder"))]
pub struct WishList<'a> {
    session: &'a mut FetcherSession,
    generation: u32,
    is_full: bool,
    /// Whether a partition was added without a topic id.
    lacks_topic_ids: bool,
    /// The number of the session's existing entries that were added to this builder so far.
    existing_count: usize,
    /// The index of the topic that was added last, and its topic id.
    topic: u32,
    id: TopicId,
    /// The slot of the entry that was added last.
    last_slot: u32,
    /// Whether `build` must compare all entries with their previous data: an entry was added twice
    /// and may be unchanged after all, or its topic id changed.
    needs_full_diff: bool,
}

impl FetcherSession {
    /// Returns the builder of the next request.
    ///
    /// Add *all* partitions that are to be fetched, changed or not. The session forgets the
    /// partitions that are not added. Adding them in the same order each time is fastest.
    ///
    /// A full request keeps that order, and only a broker's session lets partitions take turns. If
    /// the broker opens none, the first partitions can fill each response, and the others starve.
    /// So add those that have returned records last, or use [`update`](Self::update).
    #[doc(alias = "newBuilder")]
    pub fn wish(&mut self) -> WishList<'_> {
        self.roll_back_open_builder();
        self.topics.remove_unused();
        self.topic_id_map.begin();
        self.requested_slots.clear();
        self.forgotten_entries.clear();
        self.to_forget_count = 0;
        self.has_open_builder = true;
        WishList {
            generation: self.next_generation(),
            is_full: self.next_metadata.is_full(),
            lacks_topic_ids: false,
            existing_count: 0,
            topic: NO_SLOT,
            id: TopicId::ZERO,
            last_slot: NO_SLOT,
            needs_full_diff: false,
            session: self,
        }
    }

    /// Builds the next request from the partitions of the previous request, minus `removed`, plus
    /// the new or modified partitions in `changed`.
    ///
    /// This is the incremental counterpart of [`wish`](Self::wish), for a fetcher that knows which
    /// partitions have changed. It also builds a full request when one is needed. A partition in
    /// both lists stays in the session. A removal is ignored if its topic id differs from the topic
    /// id in the session. An incremental request may list the changed partitions in any order.
    ///
    /// The broker does not learn that a partition was in both lists, so it does not send an
    /// unchanged high watermark again. If you have dropped that value, first call
    /// [`handle_error`](Self::handle_error), which makes the request full.
    ///
    /// In a full request, the partitions whose fetch offset has changed move to the end, and new
    /// ones follow them. So partitions take turns also if the broker opens no session (KIP-74).
    ///
    /// O(changed · log changed) without allocation, if the request is incremental, only parameters
    /// change and all topics have ids. Otherwise O(partitions of the session).
    pub fn update<'p>(
        &mut self,
        removed: impl IntoIterator<Item = (TopicIdPartition, &'p TopicName)>,
        changed: impl IntoIterator<Item = SessionPartition<'p>>,
    ) -> FetchPlan<'_> {
        let removal_generation = self.next_generation();
        let mut builder = self.wish();
        let mut has_removed = false;
        for (id, name) in removed {
            let Self { topics, entries, .. } = &mut *builder.session;
            let slot = topics.find(name).and_then(|topic| entries.find(topic, id.partition));
            if let Some(slot) = slot.filter(|slot| entries.get(*slot).data.id == id.topic_id) {
                entries.get_mut(slot).seen_generation = removal_generation;
                has_removed = true;
            }
        }
        let mut changed_count = 0;
        for SessionPartition { id, topic, partition, params } in changed {
            builder.add(id, topic, &PartitionRequest { partition, params });
            changed_count += 1;
        }

        let has_same_partitions =
            !has_removed && builder.existing_count == changed_count && !builder.needs_full_diff;
        if has_same_partitions && !builder.is_full && builder.session.topic_id_map.uses_topic_ids()
        {
            return builder.build_altered_only();
        }
        builder.add_remaining(removal_generation);
        if builder.is_full {
            builder.rotate();
        }
        builder.build()
    }

    /// Rolls back the changes of a builder that was dropped without being built.
    pub(super) fn roll_back_open_builder(&mut self) {
        if !mem::take(&mut self.has_open_builder) {
            return;
        }
        for (slot, previous) in self.changes.drain() {
            self.entries.get_mut(slot).data = previous;
        }
        while let Some(slot) = self.requested_slots.pop() {
            if self.entries.get(slot).pending == PendingChange::NEW {
                self.remove_entry(slot);
            }
        }
    }

    fn add_entry(&mut self, topic: u32, data: PartitionData) -> u32 {
        self.topics.entry_added(topic);
        self.entries.insert(topic, data, PendingChange::NEW)
    }

    pub(super) fn remove_entry(&mut self, slot: u32) {
        self.topics.entry_removed(self.entries.get(slot).topic);
        self.entries.remove(slot);
    }
}

impl<'a> WishList<'a> {
    /// Adds a partition of the topic `name`. `id` is [`TopicId::ZERO`] if the fetcher does not know
    /// the topic id.
    ///
    /// If the partition was added before, the last topic id and parameters win. If any partition is
    /// added without a topic id, the request cannot use topic ids. O(1).
    #[inline]
    pub fn add(&mut self, id: TopicId, name: &str, request: &PartitionRequest) {
        self.select_topic(id, name);
        self.add_to_topic(request);
    }

    /// Adds partitions of one topic, like [`add`](Self::add) for each of them, but faster.
    #[inline]
    pub fn add_topic(
        &mut self,
        id: TopicId,
        name: &str,
        requests: impl IntoIterator<Item = impl Borrow<PartitionRequest>>,
    ) {
        let mut requests = requests.into_iter();
        if let Some(request) = requests.next() {
            self.add(id, name, request.borrow());
        }
        for request in requests {
            self.add_to_topic(request.borrow());
        }
    }

    /// Stores the partitions in the session, and returns the contents of the request that sends the
    /// changes to the broker.
    ///
    /// O(1) if nothing changed, else O(partitions of the session).
    pub fn build(self) -> FetchPlan<'a> {
        let Self {
            session,
            generation,
            is_full,
            lacks_topic_ids,
            existing_count,
            needs_full_diff,
            ..
        } = self;
        let can_forget_by_id = if is_full {
            session.replace_partitions(generation, existing_count);
            true
        } else {
            session.update_partitions(generation, existing_count, needs_full_diff)
        };
        let can_use_ids = can_forget_by_id && !lacks_topic_ids;
        session.topic_id_map.finish(can_use_ids.then_some(generation));
        session.has_open_builder = false;
        session.expect_outcome();
        FetchPlan::new(session, can_use_ids)
    }

    /// Builds a request that sends only the altered partitions. The session keeps all its
    /// partitions and topic ids, whether or not they were added to this builder.
    fn build_altered_only(self) -> FetchPlan<'a> {
        let session = self.session;
        session.requested_slots.clear();
        session.changes.move_slots_to(&mut session.requested_slots);
        // Partitions of one topic usually have adjacent slots. Sorted, they share one topic element
        // in the request.
        session.requested_slots.sort_unstable();
        session.has_open_builder = false;
        session.expect_outcome();
        FetchPlan::new(session, true)
    }

    /// Adds the session's remaining partitions, unchanged. Skips the partitions that were already
    /// added, and the removed partitions, whose `seen_generation` is `removal_generation`.
    fn add_remaining(&mut self, removal_generation: u32) {
        let ordered_slots = mem::take(&mut self.session.ordered_slots);
        for &slot in &ordered_slots {
            let &Entry { data, topic, seen_generation, .. } = self.session.entries.get(slot);
            if seen_generation != self.generation && seen_generation != removal_generation {
                self.set_topic(data.id, topic);
                self.add_to_topic(&data.request());
            }
        }
        self.session.ordered_slots = ordered_slots;
    }

    /// Gives a full request the order of the previous one, but with the partitions that have a new
    /// fetch offset at the end. New partitions come last, since a fetcher may remove a partition
    /// while it handles its records.
    fn rotate(&mut self) {
        let FetcherSession { requested_slots, ordered_slots, entries, changes, .. } = self.session;
        let has_moved = |&slot: &u32| {
            let entry = entries.get(slot);
            let previous = entry.previous_data(slot, changes);
            previous.is_some_and(|it| it.fetch_offset != entry.data.fetch_offset)
        };
        let is_kept = |&slot: &u32| entries.get(slot).seen_generation == self.generation;
        let kept = ordered_slots.iter().copied().filter(is_kept);
        requested_slots.retain(|&slot| entries.get(slot).pending == PendingChange::NEW);
        let new_count = requested_slots.len();
        requested_slots.extend(kept.clone().filter(|slot| !has_moved(slot)));
        requested_slots.extend(kept.filter(has_moved));
        requested_slots.rotate_left(new_count);
    }

    /// Makes `name` with `id` the topic that partitions are added to.
    #[inline]
    fn select_topic(&mut self, id: TopicId, name: &str) {
        if self.id != id || !self.session.topics.has_name(self.topic, name) {
            self.switch_topic(id, name);
        }
    }

    #[inline(never)]
    fn switch_topic(&mut self, id: TopicId, name: &str) {
        let session = &mut *self.session;
        let hints = likely_slots(&session.entries, self.last_slot);
        let mut hints = hints
            .into_iter()
            .map(|slot| session.entries.try_get(slot).map_or(NO_SLOT, |entry| entry.topic));
        let found = hints.find(|topic| session.topics.has_name(*topic, name));
        let topic = found.unwrap_or_else(|| session.topics.intern(name));
        self.set_topic(id, topic);
    }

    #[inline]
    fn set_topic(&mut self, id: TopicId, topic: u32) {
        let session = &mut *self.session;
        if id.is_zero() {
            self.lacks_topic_ids = true;
        } else {
            let index = session.topics.id_index(topic);
            *index = session.topic_id_map.bind(id, *index, topic, self.generation);
        }
        self.topic = topic;
        self.id = id;
    }

    /// Adds a partition to the current topic.
    #[inline]
    fn add_to_topic(&mut self, request: &PartitionRequest) {
        // Fast path: the partition is usually in the next slot, with unchanged parameters.
        let slot = self.last_slot.wrapping_add(1);
        let session = &mut *self.session;
        match session.entries.try_get_mut(slot) {
            Some(entry)
                if entry.topic == self.topic
                    && entry.data.partition == request.partition
                    && entry.seen_generation != self.generation
                    && !self.is_full =>
            {
                entry.seen_generation = self.generation;
                self.existing_count += 1;
                self.last_slot = slot;
                if !entry.data.matches(self.id, request) {
                    self.needs_full_diff |= entry.data.id != self.id;
                    entry.save_previous(slot, &mut session.changes);
                    entry.data = PartitionData::new(self.id, request);
                }
            }
            _ => self.add_by_lookup(request),
        }
    }

    /// Adds a partition that the fast path of `add_to_topic` did not handle.
    #[inline(never)]
    fn add_by_lookup(&mut self, request: &PartitionRequest) {
        let session = &mut *self.session;
        let is_match =
            |entry: &Entry| entry.topic == self.topic && entry.data.partition == request.partition;
        let hints = likely_slots(&session.entries, self.last_slot);
        let mut hints = hints.into_iter();
        let found = hints.find(|slot| session.entries.try_get(*slot).is_some_and(is_match));
        let slot = found.unwrap_or_else(|| {
            let indexed_slot = session.entries.find(self.topic, request.partition);
            let slot = indexed_slot.unwrap_or_else(|| {
                session.add_entry(self.topic, PartitionData::new(self.id, request))
            });
            if let Some(last) = session.entries.try_get_mut(self.last_slot) {
                last.next = slot;
            }
            slot
        });
        self.last_slot = slot;

        let entry = session.entries.get_mut(slot);
        let is_new = entry.pending == PendingChange::NEW;
        if entry.seen_generation == self.generation {
            self.needs_full_diff = true;
        } else {
            entry.seen_generation = self.generation;
            self.existing_count += usize::from(!is_new);
            if is_new || self.is_full {
                session.requested_slots.push(slot);
            }
        }
        if entry.data.matches(self.id, request) {
            return;
        }
        if !is_new && entry.previous_data(slot, &session.changes).is_none() {
            self.needs_full_diff |= entry.data.id != self.id;
            entry.save_previous(slot, &mut session.changes);
        }
        entry.data = PartitionData::new(self.id, request);
    }
}

impl FetcherSession {
    /// Replaces the session's partitions with the partitions of the builder with this `generation`.
    /// `existing_count` is the number of the builder's partitions that are already in the session.
    pub(super) fn replace_partitions(&mut self, generation: u32, existing_count: usize) {
        self.changes.clear();
        let has_added = self.requested_slots.len() > existing_count;
        let has_removed = self.ordered_slots.len() > existing_count;
        mem::swap(&mut self.ordered_slots, &mut self.requested_slots);
        self.are_slots_sorted = self.ordered_slots.is_sorted();
        if has_added {
            for &slot in &self.ordered_slots {
                self.entries.get_mut(slot).pending = PendingChange::UNCHANGED;
            }
        }
        if has_removed {
            while let Some(slot) = self.requested_slots.pop() {
                if self.entries.get(slot).seen_generation != generation {
                    self.remove_entry(slot);
                }
            }
        }
        self.requested_slots.clear();
    }

    /// Applies the builder with this `generation`, which contains `existing_count` of the session's
    /// partitions. Returns whether all removed partitions can be forgotten by topic id. Unless
    /// `needs_full_diff` is set, every recorded change is a real change of fetch parameters.
    pub(super) fn update_partitions(
        &mut self,
        generation: u32,
        existing_count: usize,
        needs_full_diff: bool,
    ) -> bool {
        let added_count = self.requested_slots.len();
        for &slot in &self.requested_slots {
            self.entries.get_mut(slot).pending = PendingChange::UNCHANGED;
        }
        let mut can_forget_by_id = true;
        let has_removed = existing_count < self.ordered_slots.len();
        let can_skip_diff =
            self.changes.slots().is_empty() || (!needs_full_diff && self.changes_are_in_order());
        if can_skip_diff && !has_removed {
            self.changes.move_slots_to(&mut self.requested_slots);
        } else {
            self.diff_all(generation, has_removed);
            self.changes.clear();
            can_forget_by_id =
                !self.forgotten_entries.iter().any(|forgotten| forgotten.id.is_zero());
            self.to_forget_count = self.forgotten_entries.len();
            self.forgotten_entries.append(&mut self.replaced);
            self.link_forgotten_by_topic();
        }
        for &slot in self.requested_slots.get(..added_count).unwrap_or_default() {
            self.are_slots_sorted &= self.ordered_slots.last().is_none_or(|last| *last < slot);
            self.ordered_slots.push(slot);
        }
        can_forget_by_id
    }

    /// Whether the changes were recorded in the session's order, so that the session need not be
    /// scanned.
    fn changes_are_in_order(&self) -> bool {
        self.are_slots_sorted && self.changes.slots().is_sorted()
    }

    /// Removes the partitions that were not added to the builder, and lists the changed partitions,
    /// in the session's order.
    fn diff_all(&mut self, generation: u32, has_removed: bool) {
        let mut ordered_slots = mem::take(&mut self.ordered_slots);
        if has_removed {
            ordered_slots.retain(|slot| self.retain_entry(*slot, generation));
        }
        for &slot in &ordered_slots {
            let entry = self.entries.get(slot);
            let Some(previous) = entry.previous_data(slot, &self.changes) else { continue };
            // A partition that was added twice may end up with its previous data.
            if *previous == entry.data {
                continue;
            }
            self.requested_slots.push(slot);
            if previous.id != entry.data.id && !previous.id.is_zero() && !entry.data.id.is_zero() {
                self.replaced.push(ForgottenEntry::of(entry.topic, previous));
            }
        }
        self.ordered_slots = ordered_slots;
    }

    /// Whether the builder contains the entry. If not, the entry is removed.
    fn retain_entry(&mut self, slot: u32, generation: u32) -> bool {
        let entry = self.entries.get(slot);
        if entry.seen_generation == generation {
            return true;
        }
        self.forgotten_entries.push(ForgottenEntry::of(entry.topic, &entry.data));
        self.remove_entry(slot);
        false
    }

    /// Links the forgotten entries that have the same topic and topic id into a list, in order.
    fn link_forgotten_by_topic(&mut self) {
        for position in 0..self.forgotten_entries.len() {
            let Some(&forgotten) = self.forgotten_entries.get(position) else { return };
            // An entry is forgotten at most once per request, and the number of entries fits into
            // 32 bits: see `PendingChange`.
            let index = u32::try_from(position).unwrap_or(NO_SLOT);
            let previous = self.topics.record_forgotten(forgotten.topic, index);
            let (earlier, later) = self.forgotten_entries.split_at_mut(position);
            let previous = earlier.get_mut(previous as usize);
            let Some(previous) = previous.filter(|previous| {
                previous.topic == forgotten.topic && previous.id == forgotten.id
            }) else {
                continue;
            };
            previous.next = index;
            if let Some(forgotten) = later.first_mut() {
                forgotten.is_first = false;
            }
        }
    }
}

impl ForgottenEntry {
    fn of(topic: u32, data: &PartitionData) -> Self {
        Self { id: data.id, topic, partition: data.partition, next: NO_SLOT, is_first: true }
    }
}

/// The likely slots of the partition that follows the entry in `last_slot`.
#[inline]
fn likely_slots(entries: &Entries, last_slot: u32) -> [u32; 2] {
    let next = entries.try_get(last_slot).map_or(NO_SLOT, |last| last.next);
    [last_slot.wrapping_add(1), next]
}
