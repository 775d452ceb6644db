//! The indexes of a consumer group: partition owners, subscribed topics and regexes, and assignor
//! votes.

use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use foldhash::fast::FixedState;
use hashbrown::HashMap;

use super::assignment::CurrentAssignment;
use super::group::MemberMetadata;
use super::usage::{regex_bytes, topic_bytes};
use crate::group::classic::ProtocolCounts;
use crate::group::counts::Counts;
use crate::group::heap::{self, HeapSize};
use crate::group::shared_list::SharedList;
use crate::time::Timestamp;
use crate::topic::{TopicIdPartition, TopicName};

/// The topics that a regular expression matches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::group) struct Resolution {
    /// In the order of their UTF-16, each once.
    pub(in crate::group) topics: SharedList<TopicName>,
    /// The offset of the metadata image that they were looked up in.
    pub(in crate::group) version: i64,
    pub(in crate::group) time: Timestamp,
}

/// A regular expression that members use, or that the log has topics of.
#[derive(Clone, Debug, Default)]
pub(in crate::group) struct Expression {
    pub(in crate::group) subscribers: u32,
    pub(in crate::group) resolution: Option<Resolution>,
}

/// The subscribers of a topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Subscribers {
    by_name: u32,
    /// Expressions, not members.
    by_expression: u32,
}

/// Counts over the members of a group. Each depends on what members and expressions are now, and
/// not on how they came to be that.
#[derive(Clone, Debug)]
pub(super) struct Index {
    /// How many expressions members use.
    pub(super) subscribed_regexes: usize,
    /// Members by instance id.
    pub(super) instances: BTreeMap<Box<str>, u32>,
    pub(super) votes: Counts<Box<str>>,
    pub(super) classic_members: u32,
    /// What they support.
    pub(super) protocols: ProtocolCounts,
    /// How many members own a partition. More than one does only while a log is read that is being
    /// compacted: then a member has an old record, and its next one is still to come. Deviation:
    /// Kafka fails to load such a log.
    owners: HashMap<TopicIdPartition, u32, FixedState>,
    topics: BTreeMap<TopicName, Subscribers>,
    /// The names that came to `topics` or went, since `Subscriptions` was updated. `None` if they
    /// are too many to be updated one by one.
    pub(super) changed_topics: Option<Vec<TopicName>>,
    pub(super) expressions: BTreeMap<Box<str>, Expression>,
    /// On which image and when expressions were resolved: all at once, unless a write has failed.
    pub(super) resolutions: Counts<(i64, Timestamp)>,
    /// The memory of members' metadata, of `topics` and of `expressions`.
    bytes: usize,
    /// How many partitions are in the members' targets, and how many they own.
    target_partitions: usize,
    owned_partitions: usize,
    /// The most that either has been since the group had none. Memory is counted for this many, so
    /// that partitions can move between members at the limit.
    pub(super) peak_partitions: usize,
}

/// So many changed topics are updated one by one.
const CHANGED_TOPICS_MAX: usize = 1024;

impl Index {
    /// Its memory and that of the members' metadata, without partitions.
    pub(super) fn bytes(&self) -> usize {
        const ROOTS: usize = heap::tree::<(Box<str>, u32)>(0)
            + heap::tree::<(TopicName, Subscribers)>(0)
            + heap::tree::<(Box<str>, Expression)>(0);
        ROOTS + self.bytes + self.protocols.table_bytes()
    }

    /// A member's target had `before` partitions, and has `now`.
    pub(super) fn target_changed(&mut self, before: usize, now: usize) {
        self.target_partitions = self.target_partitions + now - before;
        self.update_peak();
    }

    fn update_peak(&mut self) {
        let partitions = self.target_partitions.max(self.owned_partitions);
        self.peak_partitions = self.peak_partitions.max(partitions);
        if partitions == 0 {
            self.peak_partitions = 0;
            self.owners.shrink_to_fit();
        }
    }

    pub(super) fn new(hash_seed: u64) -> Self {
        Self {
            instances: BTreeMap::new(),
            votes: Counts::default(),
            classic_members: 0,
            protocols: ProtocolCounts::new(hash_seed),
            owners: HashMap::with_hasher(FixedState::with_seed(hash_seed)),
            topics: BTreeMap::new(),
            changed_topics: Some(Vec::new()),
            bytes: 0,
            target_partitions: 0,
            owned_partitions: 0,
            peak_partitions: 0,
            expressions: BTreeMap::new(),
            subscribed_regexes: 0,
            resolutions: Counts::default(),
        }
    }

    pub(super) fn is_free(&self, partition: TopicIdPartition) -> bool {
        !self.owners.contains_key(&partition)
    }

    pub(super) fn topics(&self) -> impl Iterator<Item = &TopicName> {
        self.topics.keys()
    }

    pub(super) fn has_topic(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// A member's metadata has changed.
    pub(super) fn metadata_changed(
        &mut self,
        member: u32,
        before: &MemberMetadata,
        now: &MemberMetadata,
    ) {
        self.bytes = self.bytes + now.heap_size() - before.heap_size();
        if before.instance_id != now.instance_id
            && let Some(instance_id) = &before.instance_id
            && self.instances.get(instance_id) == Some(&member)
        {
            self.instances.remove(instance_id);
        }
        // Also if the member had it before: compaction may hide that another member had it in
        // between.
        if let Some(instance_id) = &now.instance_id
            && self.instances.get(instance_id) != Some(&member)
        {
            self.instances.insert(instance_id.clone(), member);
        }
        if before.assignor != now.assignor {
            if let Some(assignor) = &before.assignor {
                self.votes.remove(assignor);
            }
            if let Some(assignor) = &now.assignor {
                self.votes.add(assignor.clone());
            }
        }
        if let Some(classic) = &now.classic {
            self.classic_members += 1;
            self.protocols.add(&classic.protocols);
        }
        if let Some(classic) = &before.classic {
            self.classic_members -= 1;
            self.protocols.remove(&classic.protocols);
        }
        if before.expression() != now.expression() {
            if let Some(text) = before.expression() {
                self.change_regex_entry(text, |expression| expression.subscribers -= 1);
            }
            if let Some(text) = now.expression() {
                self.change_regex_entry(text, |expression| expression.subscribers += 1);
            }
        }
        if !before.topics.is_shared_with(&now.topics) {
            for topic in &now.topics {
                self.count_topic(topic, |subscribers| subscribers.by_name += 1);
            }
            for topic in &before.topics {
                self.count_topic(topic, |subscribers| subscribers.by_name -= 1);
            }
        }
    }

    /// A member owns something else.
    pub(super) fn assignment_changed(
        &mut self,
        before: &CurrentAssignment,
        now: &CurrentAssignment,
    ) {
        let is_same = before.assigned.is_shared_with(&now.assigned)
            && before.pending.is_shared_with(&now.pending);
        if is_same {
            return;
        }
        for owned in now.owned() {
            *self.owners.entry(owned.partition).or_default() += 1;
        }
        for owned in before.owned() {
            match self.owners.get_mut(&owned.partition) {
                Some(count) if *count > 1 => *count -= 1,
                _ => _ = self.owners.remove(&owned.partition),
            }
        }
        self.owned_partitions += now.assigned.len() + now.pending.len();
        self.owned_partitions -= before.assigned.len() + before.pending.len();
        self.update_peak();
    }

    /// Replaces the topics that an expression matches, and returns what they were.
    pub(super) fn resolve(
        &mut self,
        text: &str,
        resolution: Option<Resolution>,
    ) -> Option<Resolution> {
        for topic in resolution.iter().flat_map(|now| &now.topics) {
            self.count_topic(topic, |subscribers| subscribers.by_expression += 1);
        }
        if let Some(now) = &resolution {
            self.bytes += now.heap_size();
            self.resolutions.add((now.version, now.time));
        }
        let mut former = None;
        self.change_regex_entry(text, |expression| {
            former = core::mem::replace(&mut expression.resolution, resolution);
        });
        if let Some(former) = &former {
            self.bytes -= former.heap_size();
            self.resolutions.remove(&(former.version, former.time));
        }
        for topic in former.iter().flat_map(|former| &former.topics) {
            self.count_topic(topic, |subscribers| subscribers.by_expression -= 1);
        }
        former
    }

    fn change_regex_entry(&mut self, text: &str, change: impl FnOnce(&mut Expression)) {
        if !self.expressions.contains_key(text) {
            self.bytes += regex_bytes(text);
            self.expressions.insert(text.into(), Expression::default());
        }
        let Some(expression) = self.expressions.get_mut(text) else { return };
        self.subscribed_regexes -= usize::from(expression.subscribers > 0);
        change(expression);
        self.subscribed_regexes += usize::from(expression.subscribers > 0);
        if expression.subscribers == 0 && expression.resolution.is_none() {
            self.bytes -= regex_bytes(text);
            self.expressions.remove(text);
        }
    }

    fn count_topic(&mut self, topic: &TopicName, change: impl FnOnce(&mut Subscribers)) {
        let subscribers = self.topics.entry(topic.clone()).or_default();
        let before = *subscribers;
        change(subscribers);
        let is_unused = *subscribers == Subscribers::default();
        if is_unused {
            self.topics.remove(topic);
        }
        match (before == Subscribers::default(), is_unused) {
            (true, false) => self.bytes += topic_bytes(topic),
            (false, true) => self.bytes -= topic_bytes(topic),
            _ => return,
        }
        match &mut self.changed_topics {
            Some(changed) if changed.len() < CHANGED_TOPICS_MAX => changed.push(topic.clone()),
            changed => *changed = None,
        }
    }
}
