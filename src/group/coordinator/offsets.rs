//! The committed offsets of the groups, and the sweep that forgets what nobody needs.

use alloc::boxed::Box;
use alloc::vec::Vec;
use tracing::info;

use super::committed::CommittedGroup;
use super::{DeferredEvent, Group, GroupAnswer, GroupCoordinator, GroupEnv, Kind, Undo};
use crate::group::classic::{ClassicGroup, ClassicGroupState};
use crate::group::consumer::{ConsumerGroup, assignment_epoch};
use crate::group::offsets::{
    ClassicState, ClassicView, CommitContext, CommitOffsets, ConsumerView, DueCursor, FetchOffsets,
    GroupView, MemberView, OffsetToCommit, OffsetsAnswer, OffsetsError, Producer, Topics,
    TransactionEnd,
};
use crate::group::write::GroupWriteKind;
use crate::group_record::{GroupRecord, Text};
use crate::metadata::ChangedTopic;
use crate::request_id::RequestId;
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicIdPartition};

/// The time of the last change of a group that no record describes, until the log is read to its end.
const NOT_LOADED: Timestamp = Timestamp::from_millis(i64::MIN);

/// About how many offsets one call of a sweep looks at, and how many of them a group counts for.
const SWEEP_OFFSETS: usize = 16_384;
const SWEEP_OFFSETS_PER_GROUP: usize = 32;

impl GroupCoordinator {
    /// `OffsetCommit`. O(partitions).
    ///
    /// A client that is no member may commit for a group that does not exist; the group exists from then on.
    pub fn commit_offsets(
        &mut self,
        request: RequestId,
        commit: &CommitOffsets<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        self.write_offsets(request, commit, None, env);
    }

    /// `TxnOffsetCommit`: the offsets count when the producer's transaction is [committed](Self::end_transaction). Before this
    /// call, have the transaction's coordinator verify that the transaction includes this partition. O(partitions).
    #[doc(alias("TxnOffsetCommit", "commitTransactionalOffset"))]
    pub fn stage_offsets(
        &mut self,
        request: RequestId,
        producer: Producer,
        commit: &CommitOffsets<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        self.write_offsets(request, commit, Some(producer), env);
    }

    fn write_offsets(
        &mut self,
        request: RequestId,
        commit: &CommitOffsets<'_>,
        producer: Option<Producer>,
        env: &mut GroupEnv<'_>,
    ) {
        if let Err(code) = self.serve() {
            let error = OffsetsError::NotWritten { code };
            return self.reply(request, GroupAnswer::Offsets(OffsetsAnswer::Commit(Err(error))));
        }
        let caller = &commit.caller;
        let context = CommitContext {
            producer_id: producer.map(|producer| producer.id),
            time: env.time,
            quota: self.quota(),
            new_group_bytes: Group::new_usage(commit.group_id).bytes,
        };
        let number = self.groups.find(commit.group_id);
        let group = number.and_then(|number| self.groups.get(number)).map(|group| &group.kind);
        let (store, records) = self.journal.store_and_records();
        let committed = with_view(group, caller.member_id, caller.instance_id, |view| {
            store.commit(commit, view, &context, records)
        });
        let committed = match committed {
            Ok(committed) => committed,
            Err(error) => {
                self.abandon();
                let answer = OffsetsAnswer::Commit(Err(error));
                return self.reply(request, GroupAnswer::Offsets(answer));
            }
        };
        if number.is_none() {
            let undo = self.put_simple_group(commit.group_id, env.time);
            self.journal.changed(undo);
        }
        if committed.renews_session
            && let Some(mut handle) = number.and_then(|number| self.classic(number, env))
            && let Some(seat) = handle.group.members.find(caller.member_id)
        {
            handle.renew_session(seat);
        }
        let kind = producer.map_or(GroupWriteKind::Plain, Producer::batch);
        let answer = OffsetsAnswer::Commit(Ok(committed.refused));
        self.decided_offsets(kind, request, answer, env);
    }

    /// `WriteTxnMarkers`, for this partition: what the producer has staged counts from now on, or never. The marker comes back as a
    /// [write](GroupWriteKind::Marker): do not write it yourself. O(s log n), with s staged offsets.
    pub fn end_transaction(
        &mut self,
        request: RequestId,
        end: &TransactionEnd,
        env: &mut GroupEnv<'_>,
    ) {
        let answer = OffsetsAnswer::EndTransaction(Ok(()));
        if let Err(code) = self.serve() {
            let answer = answer.failed(OffsetsError::NotWritten { code });
            return self.reply(request, GroupAnswer::Offsets(answer));
        }
        self.journal.store.end_transaction(end.producer.id, end.is_committed);
        self.decided_offsets(end.marker(), request, answer, env);
    }

    /// `OffsetFetch`, for one group. O(partitions).
    ///
    /// Without `require_stable` it is answered at once with what is replicated, after a look at each change of members that is not.
    /// Else the answer waits for all that was written before.
    pub fn fetch_offsets(
        &mut self,
        request: RequestId,
        fetch: &FetchOffsets<'_>,
        env: &mut GroupEnv<'_>,
    ) {
        let group = if fetch.require_stable {
            let number = self.groups.find(fetch.group_id);
            number.and_then(|number| self.groups.get(number)).map(CommittedGroup::of)
        } else {
            self.committed_group(fetch.group_id)
        };
        let served = self.serve().map_err(|code| OffsetsError::NotWritten { code });
        let fetched = served.and_then(|()| {
            let member_id = fetch.member_id.unwrap_or_default();
            let Some(CommittedGroup { kind: Kind::Consumer(group), later, .. }) = &group else {
                let kind = group.as_ref().map(|group| group.kind);
                return with_view(kind, member_id, None, |view| {
                    self.journal.store.fetch(fetch, view, Some(env.image))
                });
            };
            // A fetch depends on nothing but its member, so that no more of the group is taken back.
            let member = group.member_before(member_id, later).map(|(epoch, is_classic)| {
                MemberView { epoch, is_classic, assignment_epoch: &|_| None }
            });
            let view = ConsumerView { empty_since: None, topics: Topics::Unknown, member };
            self.journal.store.fetch(fetch, Some(&GroupView::Consumer(view)), Some(env.image))
        });
        let waits = fetch.require_stable && fetched.is_ok();
        let answer = GroupAnswer::Offsets(OffsetsAnswer::Fetch(fetched));
        if waits {
            self.reply_when_committed(request, answer, env);
        } else {
            self.reply(request, answer);
        }
    }

    /// `OffsetDelete`, for partitions by topic and number. O(partitions).
    pub fn delete_offsets(
        &mut self,
        request: RequestId,
        group_id: &str,
        partitions: &[(&str, i32)],
        env: &mut GroupEnv<'_>,
    ) {
        let served = self.serve().map_err(|code| OffsetsError::NotWritten { code });
        let number = self.groups.find(group_id);
        let group = number.and_then(|number| self.groups.get(number)).map(|it| &it.kind);
        let deleted = served.and_then(|()| {
            with_view(group, "", None, |view| {
                self.journal.delete_partitions(group_id, partitions, view)
            })
        });
        let is_refused = deleted.is_err();
        let answer = OffsetsAnswer::Delete(deleted);
        if is_refused {
            self.abandon();
            return self.reply(request, GroupAnswer::Offsets(answer));
        }
        self.decided_offsets(GroupWriteKind::Plain, request, answer, env);
    }

    /// Forgets the offsets of topics that were deleted.
    pub(in crate::group) fn delete_topics(
        &mut self,
        topics: &[ChangedTopic],
        env: &mut GroupEnv<'_>,
    ) {
        if self.is_loading() {
            self.deleted_topics.extend_from_slice(topics);
        } else if self.serve().is_ok() && self.delete_offsets_of_topics(topics, true) {
            self.deleted_topics.extend_from_slice(topics);
            self.finish_operation(None, env);
            self.last_topic_deletion = self.journal.last_write();
        }
    }

    /// Returns whether any offset was deleted.
    fn delete_offsets_of_topics(&mut self, topics: &[ChangedTopic], or_unknown_id: bool) -> bool {
        let topics: Vec<(&str, TopicId)> =
            topics.iter().map(|topic| (topic.name.as_str(), topic.id)).collect();
        let tombstones = self.journal.store.of_deleted(&topics, or_unknown_id);
        let has_offsets = !tombstones.is_empty();
        self.journal.delete_offsets(tombstones);
        has_offsets
    }

    /// Deletes the offsets of deleted topics again, in case the log has refused their tombstones.
    /// An offset without a topic id stays: by now it may be of a new topic of the same name.
    fn retry_topic_deletions(&mut self, env: &mut GroupEnv<'_>) {
        let topics = core::mem::take(&mut self.deleted_topics);
        let is_uncommitted = self.journal.is_pending(self.last_topic_deletion);
        if self.delete_offsets_of_topics(&topics, false) || is_uncommitted {
            self.deleted_topics = topics;
            self.finish_operation(None, env);
            self.last_topic_deletion = self.journal.last_write();
        }
    }

    /// Takes the next record of the partition from a batch of a producer's transaction. O(bytes).
    ///
    /// # Errors
    /// [`GroupRecordError`](crate::group_record::GroupRecordError), as of [`replay`](Self::replay).
    pub fn replay_staged(
        &mut self,
        producer_id: i64,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<(), crate::group_record::GroupRecordError> {
        if !self.is_replaying() {
            return Ok(());
        }
        let record =
            GroupRecord::decode(key, value).inspect_err(|&error| self.skip_record(None, error))?;
        self.replay_offset(&record, Some(producer_id));
        Ok(())
    }

    /// Takes the control record that ends the transaction of a producer, in its place among the others.
    pub fn replay_end(&mut self, producer_id: i64, is_committed: bool) {
        if self.is_replaying() {
            self.journal.store.end_transaction(producer_id, is_committed);
            self.journal.store.keep_all();
        }
    }

    /// Replays the record of an offset, or the tombstone of a group. A simple group holds the place
    /// until a record of the group comes.
    ///
    /// Deviation: that group goes with its last offset. In Kafka a deleted group comes back empty
    /// if compaction has removed its tombstone and left an offset with that offset's tombstone.
    pub(super) fn replay_offset(&mut self, record: &GroupRecord<'_>, producer_id: Option<i64>) {
        self.journal.store.replay(record, producer_id);
        let Some(id) = record.group_id().as_str() else { return };
        match (self.groups.find_mut(id), self.journal.store.has_offsets(id.into())) {
            (None, true) => _ = self.put_simple_group(id, NOT_LOADED),
            (Some((number, Group { kind: Kind::Classic(group), .. })), false)
                if group.changed == Some(NOT_LOADED) =>
            {
                self.journal.store.forget(id.into());
                self.journal.store.keep_all();
                self.remove_group(number);
            }
            _ => {}
        }
    }

    /// The log was read: groups that have nothing but offsets exist from now on, and the retention of empty groups counts.
    pub(super) fn offsets_are_loaded(&mut self, env: &GroupEnv<'_>) {
        self.journal.store.loaded();
        let simple: Vec<Box<str>> = { self.journal.store.known() }
            .filter_map(Text::as_str)
            .filter(|id| self.groups.find(id).is_none())
            .map(Box::from)
            .collect();
        for id in simple {
            self.put_simple_group(&id, env.time);
        }
        self.emptied = self.groups.numbered().map(|(number, _)| number).collect();
        for &number in &self.emptied {
            if let Some(Group { kind: Kind::Classic(group), .. }) = self.groups.get_mut(number)
                && group.changed == Some(NOT_LOADED)
            {
                group.changed = Some(env.time);
            }
        }
        self.watch_emptied(env);
        self.emptied = Vec::new();
        self.plan_sweep(env);
    }

    /// Makes a group that exists only because offsets were committed in its name.
    fn put_simple_group(&mut self, id: &str, time: Timestamp) -> Undo {
        let group = ClassicGroup::new(self.config.offsets.hash_seed, time);
        self.put_group(id, Kind::Classic(group)).1
    }

    /// Lets sweeps look at groups that have become empty.
    pub(super) fn watch_emptied(&mut self, env: &GroupEnv<'_>) {
        while let Some(number) = self.emptied.pop() {
            let Some(group) = self.groups.get_mut(number) else { continue };
            if let Kind::Consumer(consumer) = &mut group.kind
                && consumer.is_empty()
            {
                consumer.empty_since = Some(env.time);
            }
            let Some(group) = self.groups.get(number) else { continue };
            with_view(Some(&group.kind), "", None, |view| {
                if let Some(view) = view {
                    self.journal.store.emptied((*group.id).into(), view);
                }
            });
        }
    }

    /// Deletes offsets that have expired, and groups that are unused. O(1) if there is nothing to
    /// do. One call takes a bounded number of groups; for the rest the sweep is due again at once.
    pub(in crate::group) fn sweep(&mut self, env: &mut GroupEnv<'_>) {
        let cursor = self.sweep_cursor.take();
        if cursor.is_none() && !self.deleted_topics.is_empty() {
            self.retry_topic_deletions(env);
        }
        if !self.emptied.is_empty() || !self.journal.store.is_nothing_due(env.time) {
            self.expire_due(cursor, env);
        }
        self.plan_sweep(env);
    }

    fn plan_sweep(&mut self, env: &GroupEnv<'_>) {
        let is_done = self.sweep_cursor.is_none();
        let delay_ms = if is_done { self.config.retention_check_interval_ms } else { 0 };
        self.next_sweep = Some(self.timers.due(env.now.saturating_add(delay_ms)));
    }

    fn expire_due(&mut self, mut cursor: Option<DueCursor>, env: &mut GroupEnv<'_>) {
        self.watch_emptied(env);
        let (mut due, mut work) = (Vec::<Box<[u8]>>::new(), 0);
        while let Some((next, id, offsets)) = self.journal.store.next_due(cursor, env.time) {
            if work >= SWEEP_OFFSETS {
                self.sweep_cursor = cursor;
                break;
            }
            due.push(id.as_bytes().into());
            work += SWEEP_OFFSETS_PER_GROUP + offsets;
            cursor = Some(next);
        }
        due.sort_unstable();
        for id in due {
            self.expire(Text::from(&*id), env);
        }
        self.finish_operation(None, env);
    }

    fn expire(&mut self, id: Text<'_>, env: &GroupEnv<'_>) {
        let number = id.as_str().and_then(|id| self.groups.find(id));
        let group = number.and_then(|number| self.groups.get(number)).map(|it| &it.kind);
        if group.is_none() && !self.journal.store.knows(id) {
            // It has gone since it was empty.
            return self.journal.store.forget(id);
        }
        // Whether a group of another kind may go is for its own coordinator to say.
        let may_go = !matches!(group, Some(Kind::Foreign(_)));
        let tombstones = with_view(group, "", None, |view| {
            self.journal.store.expired(id, view.unwrap_or(&GroupView::SIMPLE), env.time)
        });
        let is_gone = tombstones.is_last && may_go;
        self.journal.delete_offsets(tombstones);
        if is_gone {
            info!(group = %id, "deleted a group that is empty and has no offsets");
            self.journal.store.forget(id);
            if let Some(number) = number {
                self.delete_group(number);
            }
            return;
        }
        let group = number.and_then(|number| self.groups.get(number)).map(|it| &it.kind);
        with_view(group, "", None, |view| {
            self.journal.store.swept(id, view.unwrap_or(&GroupView::SIMPLE));
        });
    }

    /// Forgets all offsets of a group that is to be deleted, and writes so.
    pub(super) fn delete_offsets_of(&mut self, group_id: &str) {
        info!(group = group_id, "deleted a group on request");
        let tombstones = self.journal.store.all_of(group_id.into());
        self.journal.delete_offsets(tombstones);
        self.journal.store.forget(group_id.into());
    }

    fn decided_offsets(
        &mut self,
        kind: GroupWriteKind,
        request: RequestId,
        answer: OffsetsAnswer,
        env: &mut GroupEnv<'_>,
    ) {
        let (decision, due) = self.end_operation(kind, env);
        self.journal.defer(
            decision,
            due,
            DeferredEvent::Answer { request, answer: GroupAnswer::Offsets(answer) },
        );
        self.complete_deferred(env);
    }
}

/// Calls `with` with a group as its offsets see it, and the member that a request names.
fn with_view<R>(
    group: Option<&Kind>,
    member_id: &str,
    instance_id: Option<&str>,
    with: impl FnOnce(Option<&GroupView<'_>>) -> R,
) -> R {
    match group {
        None => with(None),
        Some(Kind::Classic(group)) => with_classic(group, member_id, instance_id, with),
        Some(Kind::Consumer(group)) => with_consumer(group, member_id, with),
        Some(Kind::Foreign(group)) if group.is_share() => with(Some(&GroupView::Share)),
        Some(Kind::Foreign(group)) => {
            // Deviation: the members of a streams group and their topics are not known here. None may commit, and no offset
            // expires or is deleted by itself.
            let empty_since = group.is_empty().then_some(Timestamp::default());
            let view = ConsumerView { empty_since, topics: Topics::Unknown, member: None };
            with(Some(&GroupView::Consumer(view)))
        }
    }
}

fn with_classic<R>(
    group: &ClassicGroup,
    member_id: &str,
    instance_id: Option<&str>,
    with: impl FnOnce(Option<&GroupView<'_>>) -> R,
) -> R {
    let members = &group.members;
    let seat = members.find(member_id).and_then(|seat| members.member(seat));
    let instance = instance_id.and_then(|id| members.find_instance(id));
    let instance = instance.and_then(|seat| members.seat(seat));
    let is_subscribed = |topic: &str| group.is_subscribed(topic);
    with(Some(&GroupView::Classic(ClassicView {
        state: match group.state {
            ClassicGroupState::Empty => ClassicState::Empty,
            ClassicGroupState::PreparingRebalance => ClassicState::PreparingRebalance,
            ClassicGroupState::CompletingRebalance => ClassicState::CompletingRebalance,
            ClassicGroupState::Stable => ClassicState::Stable,
        },
        state_time: group.changed,
        protocol_type: group.protocol_type.as_deref(),
        generation: group.generation,
        topics: if group.knows_topics() { Topics::Known(&is_subscribed) } else { Topics::Unknown },
        has_member: seat.is_some(),
        instance_member: instance.map(|seat| &*seat.id),
        has_pending_members: members.pending() > 0,
    })))
}

fn with_consumer<R>(
    group: &ConsumerGroup,
    member_id: &str,
    with: impl FnOnce(Option<&GroupView<'_>>) -> R,
) -> R {
    let member = group.find(member_id).and_then(|number| group.member(number));
    let epoch = |offset: &OffsetToCommit<'_>| {
        let partition = TopicIdPartition::new(offset.topic_id, offset.partition);
        member.and_then(|member| assignment_epoch(member.assignment(), partition))
    };
    let is_subscribed = |topic: &str| group.is_subscribed_to(topic);
    with(Some(&GroupView::Consumer(ConsumerView {
        empty_since: group.is_empty().then(|| group.empty_since.unwrap_or_default()),
        topics: if group.knows_topics() { Topics::Known(&is_subscribed) } else { Topics::Unknown },
        member: member.map(|member| MemberView {
            epoch: member.assignment().epoch,
            is_classic: member.metadata().classic.is_some(),
            assignment_epoch: &epoch,
        }),
    })))
}
