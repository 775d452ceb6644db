//! Committed offsets.

use super::members::CLASSIC;
use super::{Check, Need, hold_time, require_in_oldest_too, writes_did_not_fail};
use crate::client::{
    ClassicMember, Committer, ConsumerMember, Group, Partition, Subscription, Topic,
};
use crate::context::{Command, Context};
use crate::error::{Blame, Error, Result, name_of, require};
use kafka_protocol::ResponseError::{
    self, CoordinatorLoadInProgress, CoordinatorNotAvailable, FencedMemberEpoch, GroupIdNotFound,
    IllegalGeneration, NotCoordinator, RebalanceInProgress, RequestTimedOut, StaleMemberEpoch,
    UnknownMemberId, UnknownTopicOrPartition,
};
use kafka_protocol::messages::ApiKey::{
    self, DeleteGroups, DeleteTopics, OffsetCommit, OffsetFetch,
};

const COMMITS: Need = Need::Api(OffsetCommit, 0);
/// The errors of a commit that Java's consumer retries. It raises other retriable ones.
const RETRIED: [ResponseError; 5] = [
    CoordinatorLoadInProgress,
    CoordinatorNotAvailable,
    NotCoordinator,
    RequestTimedOut,
    UnknownTopicOrPartition,
];

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "group-commit",
        needs: &[COMMITS],
        sent: "two commits of a consumer that is no member",
        expected: "a response to each, and then the second offset",
        harm: "Commits time out, or consumers read records again",
        repair: "steps 1 to 3",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            group.connect()?;
            group.commit(&Committer::NO_MEMBER, &topic, 1).blamed()?;
            group.commit(&Committer::NO_MEMBER, &topic, 2).blamed()?;
            require_offset(group.offset(&topic).blamed()?, 2)
        },
    },
    Check {
        name: "group-offset-missing",
        needs: &[COMMITS],
        sent: "OffsetFetch for a new group",
        expected: "the offset -1, without an error",
        harm: "A new consumer stops with an error, or ignores its auto.offset.reset",
        repair: "step 1",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            group.connect()?;
            require(group.committed(&topic, 1).blamed()?.is_some(), name_of(GroupIdNotFound))?;
            require_offset(group.offset(&topic)?, -1)
        },
    },
    Check {
        name: "group-offset-fields",
        needs: &[COMMITS],
        sent: "a commit of several partitions, and one of lower offsets",
        expected: "the last offset, leader epoch and metadata of each partition",
        harm: "Consumers skip records, miss a truncation, or lose what they keep with an offset",
        repair: "steps 1 and 3",
        run: |context| {
            let (group, [_, last]) = (Group::new(context), Partition::pair(context)?);
            let versions = group.connect()?.versions;
            let has = |key, oldest| versions.highest(key, oldest..=i16::MAX).is_ok();
            let epoch = if has(OffsetCommit, 6) && has(OffsetFetch, 5) { 0 } else { -1 };
            let (by_name, count) = (last.topic.without_id(), last.index.min(2) + 1);
            for (topic, first, epoch) in [(&last.topic, 20, epoch), (&by_name, 10, -1)] {
                let value = |it: i32| (it.into(), epoch, format!("at {it}").into());
                let sent: Vec<_> = (first..first + count).map(value).collect();
                group.commit_all(topic, &sent).blamed()?;
                let came = group.committed(topic, count).blamed()?.unwrap_or_default();
                require(came == sent, format!("{came:?} in place of {sent:?}"))?;
            }
            Ok(())
        },
    },
    Check {
        name: "group-stale-generation",
        needs: CLASSIC,
        sent: "commits of a member with its former generation, and of an unknown member",
        expected: "ILLEGAL_GENERATION (22) and UNKNOWN_MEMBER_ID (25)",
        harm: "A member that has lost a partition overwrites the offset of its successor",
        repair: "step 1; with offsets of your own, call `validate_offset_commit`",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            let [mut first, mut second] = [(); 2].map(|()| ClassicMember::new(&group, &topic));
            ClassicMember::form_group(&mut [&mut first])?;
            let former = first.state.committer.clone();
            ClassicMember::form_group(&mut [&mut first, &mut second])?;
            require_fencing(&group, &topic, &second.state.committer, &former)
        },
    },
    Check {
        name: "group-stale-epoch",
        needs: &[Need::Api(ApiKey::ConsumerGroupHeartbeat, 0), Need::Api(OffsetCommit, 9)],
        sent: "commits of a member with an epoch from before its partition, and of an unknown one",
        expected: "STALE_MEMBER_EPOCH (113) and UNKNOWN_MEMBER_ID (25)",
        harm: "A member that has lost a partition overwrites the offset of its successor",
        repair: "step 1; with offsets of your own, call `validate_offset_commit`",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut member = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            let joined = member.committer();
            member.await_assignment(&topic.partition(0))?;
            // From the epoch of a partition's assignment on, each may commit it (KIP-1251).
            let former = Committer { epoch: joined.epoch.saturating_sub(1).max(0), ..joined };
            require_fencing(&group, &topic, &member.committer(), &former)
        },
    },
    Check {
        name: "group-restart-offset",
        needs: &[COMMITS, Need::Restart],
        sent: "two commits, and OffsetFetch after a restart",
        expected: "the second offset",
        harm: "After each restart, consumers read records again or skip them",
        repair: "step 3",
        run: |context| {
            let (group, topic) = group_with_offset(context)?;
            group.commit(&Committer::NO_MEMBER, &topic, 2)?;
            context.run(Command::Restart)?;
            let found = topic.find_again(context)?;
            if found.id != topic.id {
                return Err(Error::Unexpected("a topic that has changed its id".into()));
            }
            group.connect()?;
            require_offset(group.offset(&topic).blamed()?, 2)
        },
    },
    Check {
        name: "group-restart-topic-id",
        needs: &[COMMITS, Need::Restart],
        sent: "Metadata for a topic, before and after a restart",
        expected: "the same topic id",
        harm: "After each restart, consumers find no committed offsets",
        repair: "step 4",
        run: |context| {
            let topic = Topic::new(context)?.with_id()?;
            context.run(Command::Restart)?;
            require(topic.find_again(context)?.id == topic.id, "another id")
        },
    },
    Check {
        name: "group-write-error",
        needs: &[COMMITS, Need::FailedWrites],
        sent: "a commit while writes fail, and its retry",
        expected: "a closed connection or an error such as NOT_COORDINATOR (16), and then success",
        harm: "The error reaches the application, or the group takes no more commits",
        repair: "step 3: report the write as `NotStored`",
        run: |context| {
            let (group, topic) = group_with_offset(context)?;
            match commit_while_writes_fail(context, &group, &topic)? {
                Commit::Acknowledged => return Err(writes_did_not_fail()),
                Commit::Refused(error) => require(RETRIED.contains(&error), name_of(error))?,
                Commit::Held | Commit::Closed => {}
            }
            group.commit(&Committer::NO_MEMBER, &topic.find_again(context)?, 2).blamed()
        },
    },
    Check {
        name: "group-write-lost",
        needs: &[COMMITS, Need::FailedWrites, Need::Restart],
        sent: "a commit while writes fail, its retry if it fails, and OffsetFetch after a restart",
        expected: "that commit's offset",
        harm: "A crash loses acknowledged commits",
        repair: "step 3: report `Stored` only after a successful write",
        run: |context| {
            let (group, topic) = group_with_offset(context)?;
            let commit = commit_while_writes_fail(context, &group, &topic)?;
            if matches!(commit, Commit::Refused(_) | Commit::Closed) {
                group.commit(&Committer::NO_MEMBER, &topic.find_again(context)?, 2)?;
            }
            context.run(Command::Restart)?;
            let offset = group.offset(&topic.find_again(context)?)?;
            if offset == -1 {
                return Err(Error::Unexpected("no offset after the restart".into()));
            }
            require_offset(offset, 2)?;
            if commit == Commit::Acknowledged { Err(writes_did_not_fail()) } else { Ok(()) }
        },
    },
    Check {
        name: "group-deleted",
        needs: &[COMMITS, Need::Restart, Need::Api(DeleteGroups, 0)],
        sent: "a commit, DeleteGroups, and OffsetFetch after a restart",
        expected: "no offset, while another group keeps its own",
        harm: "Deleted offsets come back, or others are lost, so a consumer skips records",
        repair: "step 3: `None` deletes its key",
        run: |context| {
            let ((group, topic), other) = (group_with_offset(context)?, Group::new(context));
            other.commit(&Committer::NO_MEMBER, &topic, 1)?;
            require_offset(group.offset(&topic)?, 1).map_err(Error::in_set_up)?;
            group.delete()?;
            context.until("the offset of a deleted group", || Ok(group.offset(&topic)? == -1))?;
            require(other.offset(&topic)? == 1, "the loss of the other group's offset")?;
            context.run(Command::Restart)?;
            let topic = topic.find_again(context)?;
            if other.offset(&topic)? != 1 {
                return Err(Error::Skipped("no offset survives a restart".into()));
            }
            require_offset(group.offset(&topic)?, -1)
        },
    },
    Check {
        name: "group-recreated-topic",
        needs: &[COMMITS, Need::Api(DeleteTopics, 0)],
        sent: "a commit, and OffsetFetch once its topic was deleted and created again",
        expected: "no offset",
        harm: "A consumer skips the first records of the new topic",
        repair: "step 4",
        run: |context| {
            let (group, old) = group_with_offset(context)?;
            require_offset(group.offset(&old)?, 1).map_err(Error::in_set_up)?;
            let new = old.recreate(context)?;
            // Kafka's consumers of the classic protocol ask by name.
            let by_name = new.without_id();
            let is_gone = || Ok(group.offset(&new)? == -1 && group.offset(&by_name)? == -1);
            context.until("the old topic's offset", is_gone).blamed()?;
            // No other check that needs no command may delete a group.
            let deletes = || {
                let group = Group::new(context);
                group.commit(&Committer::NO_MEMBER, &new, 1).and_then(|()| group.delete())
            };
            require_in_oldest_too(context, deletes).map_err(Error::in_set_up)
        },
    },
];

/// A group without members, whose offset is 1.
fn group_with_offset(context: &Context) -> Result<(Group<'_>, Topic)> {
    let (group, topic) = (Group::new(context), Topic::new(context)?);
    group.commit(&Committer::NO_MEMBER, &topic, 1)?;
    Ok((group, topic))
}

pub(super) fn require_offset(offset: i64, expected: i64) -> Result {
    let came = if offset == -1 { "no offset".into() } else { format!("the offset {offset}") };
    require(offset == expected, came)
}

/// Only the current member may change the offset.
fn require_fencing(
    group: &Group<'_>,
    topic: &Topic,
    current: &Committer,
    former: &Committer,
) -> Result {
    // After each of these, a client joins again, or waits for its next heartbeat.
    let fencing = [
        IllegalGeneration,
        UnknownMemberId,
        RebalanceInProgress,
        StaleMemberEpoch,
        FencedMemberEpoch,
    ];
    group.commit(current, topic, 1)?;
    let unknown = Committer { member_id: "unknown".into(), ..current.clone() };
    for (committer, what) in [(former, "stale"), (&unknown, "unknown")] {
        let error = group.try_commit(committer, topic, 2)?;
        let came =
            format!("{} for the {what} member", error.map_or_else(|| "success".into(), name_of));
        require(error.is_some_and(|it| fencing.contains(&it)), came)?;
    }
    require_offset(group.offset(topic)?, 1)
}

#[derive(PartialEq)]
enum Commit {
    /// It was acknowledged while writes should have failed.
    Acknowledged,
    /// It was acknowledged once writes worked again.
    Held,
    Refused(ResponseError),
    Closed,
}

/// Commits the offset 2 between the two commands.
fn commit_while_writes_fail(context: &Context, group: &Group<'_>, topic: &Topic) -> Result<Commit> {
    let hold_time = hold_time(|| group.commit(&Committer::NO_MEMBER, topic, 1))?;
    let mut connection = group.connect()?;
    context.run(Command::FailWrites)?;
    let pending =
        group.send_commit(&mut connection, &Committer::NO_MEMBER, topic, &[(2, -1, "".into())]);
    let was_held = !connection.responds_within(hold_time)?;
    context.run(Command::ResumeWrites)?;
    match pending.and_then(|pending| connection.commit_error(&pending)) {
        Ok(None) => Ok(if was_held { Commit::Held } else { Commit::Acknowledged }),
        Ok(Some(error)) => Ok(Commit::Refused(error)),
        Err(Error::Retriable(_)) => Ok(Commit::Closed),
        Err(error) => Err(error).blamed(),
    }
}
