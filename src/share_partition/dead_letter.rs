//! The way of rejected records to the dead-letter queue of their group (KIP-1191).

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;

use super::config::ShareEnv;
use super::manager::Output;
use super::partition::{DeadLetter, DeadLetterCause};
use super::table::{EntryId, Table};
use crate::error_code::ErrorCode;
use crate::events::warn;
use crate::share_state::SharePartitionKey;
use crate::topic::{TopicIdPartition, TopicName};

/// How often a produce request is sent at most.
const MAX_ATTEMPTS: u32 = 5;
/// The pause before the second attempt. It doubles with each further one.
const FIRST_BACKOFF_MS: u32 = 1_000;

/// Consecutive offsets that are on their way to a dead-letter queue, in one or more produce
/// requests.
#[derive(Debug)]
pub(crate) struct DeadLetterTask {
    entry: EntryId,
    pub(crate) letter: DeadLetter,
    pub(crate) source: SharePartitionKey,
    pub(crate) source_topic: TopicName,
    pub(crate) destination: TopicIdPartition,
    pub(crate) destination_topic: TopicName,
    pub(crate) max_message_bytes: usize,
    pub(crate) copies_records: bool,
    /// The first offset that is not in the queue yet.
    pub(crate) next_offset: i64,
    /// The last offset of the current request, once that is built.
    pub(crate) last_sent: Option<i64>,
    failed_attempts: u32,
}

impl DeadLetterTask {
    pub(crate) const fn backoff_ms(&self) -> u32 {
        if self.failed_attempts == 0 { 0 } else { FIRST_BACKOFF_MS << (self.failed_attempts - 1) }
    }

    /// The value of the header `__dlq.errors.message`.
    pub(crate) const fn message(&self) -> &'static str {
        match self.letter.cause {
            DeadLetterCause::Rejected => "Offset rejected by client.",
            DeadLetterCause::DeliveryLimit => "Offset delivery count exceeded the threshold.",
        }
    }
}

/// Counts the tasks that the host has, including those of dropped share partitions.
#[derive(Debug, Default)]
pub(super) struct TaskCounts {
    total: usize,
    /// No count is 0.
    by_group: BTreeMap<Arc<str>, usize>,
}

impl TaskCounts {
    pub(super) const fn total(&self) -> usize {
        self.total
    }

    /// The number of groups that have a task.
    pub(super) fn groups(&self) -> usize {
        self.by_group.len()
    }

    pub(super) fn of(&self, group_id: &str) -> usize {
        self.by_group.get(group_id).copied().unwrap_or(0)
    }

    fn add(&mut self, group_id: &Arc<str>) {
        self.total += 1;
        *self.by_group.entry(Arc::clone(group_id)).or_default() += 1;
    }

    fn remove(&mut self, group_id: &str) {
        let Some(count) = self.by_group.get_mut(group_id) else { return };
        (self.total, *count) = (self.total - 1, *count - 1);
        if *count == 0 {
            self.by_group.remove(group_id);
        }
    }
}

impl Table {
    /// Sends ranges of a share partition to its group's queue. Those that cannot get there are
    /// archived all the same, as in Kafka.
    pub(super) fn dead_letter(
        &mut self,
        id: EntryId,
        letters: Vec<DeadLetter>,
        env: &dyn ShareEnv,
    ) {
        for letter in letters {
            match self.new_task(id, letter, env) {
                Ok(task) => self.start_task(task),
                Err(error) => self.archive(id, &letter, Err(error), env),
            }
        }
    }

    fn start_task(&mut self, task: DeadLetterTask) {
        self.dead_letter_tasks.add(&task.source.group_id);
        if let Some(entry) = self.entries.get_mut(&task.entry) {
            entry.pending_changes += 1;
        }
        self.outputs.push_back(Output::DeadLetter(task));
    }

    fn new_task(
        &self,
        id: EntryId,
        letter: DeadLetter,
        env: &dyn ShareEnv,
    ) -> Result<DeadLetterTask, ErrorCode> {
        let entry = self.entries.get(&id).ok_or(ErrorCode::NotLeaderOrFollower)?;
        let config = env.group_config(&entry.key.group_id);
        let prefix = self.config.dead_letter_topic_prefix.as_str();
        let name = config.dead_letter_topic.filter(|it| !it.starts_with("__"));
        let name =
            name.filter(|it| it.starts_with(prefix)).ok_or(ErrorCode::InvalidTopicException)?;
        let (topic, max_message_bytes) =
            env.dead_letter_topic(&name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let index = entry.key.partition.partition.checked_rem(topic.partition_count());
        let index = index.ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok(DeadLetterTask {
            entry: id,
            letter,
            source: entry.key.clone(),
            source_topic: entry.topic.clone(),
            destination: TopicIdPartition::new(topic.id(), index),
            destination_topic: name,
            max_message_bytes,
            copies_records: config.dead_letter_copy_record,
            next_offset: letter.first_offset,
            last_sent: None,
            failed_attempts: 0,
        })
    }

    /// Deviation: Kafka tries again only after `NOT_LEADER_OR_FOLLOWER`, a lost connection or a
    /// timeout, and gives the records up after any other retriable error.
    pub(super) fn dead_letters_produced(
        &mut self,
        mut task: DeadLetterTask,
        result: Result<(), ErrorCode>,
        env: &dyn ShareEnv,
    ) {
        self.dead_letter_tasks.remove(&task.source.group_id);
        // The next load finds the offsets of a dropped share partition, and sends them again.
        let Some(entry) = self.entries.get_mut(&task.entry) else { return };
        entry.pending_changes = entry.pending_changes.saturating_sub(1);
        // A host that reports success without a request has sent nothing.
        let last_sent = task.last_sent.take().ok_or(ErrorCode::RequestTimedOut);
        match result.and(last_sent) {
            Ok(last) if last < task.letter.last_offset => {
                (task.next_offset, task.failed_attempts) = (last + 1, 0);
            }
            Err(error) if error.is_retriable() && task.failed_attempts + 1 < MAX_ATTEMPTS => {
                task.failed_attempts += 1;
            }
            result => return self.archive(task.entry, &task.letter, result.map(drop), env),
        }
        self.start_task(task);
    }

    fn archive(
        &mut self,
        id: EntryId,
        letter: &DeadLetter,
        result: Result<(), ErrorCode>,
        env: &dyn ShareEnv,
    ) {
        let Some(key) = self.entries.get(&id).map(|it| &it.key) else { return };
        if let Err(error) = result {
            let DeadLetter { first_offset, last_offset, .. } = *letter;
            warn!(%key, first_offset, last_offset, ?error, "records missed their dead-letter queue");
        }
        let config = self.group_config(&key.group_id, env);
        self.change_and_write(id, &config, |it| it.dead_lettered(letter));
    }
}
