//! The members of classic groups.

use super::fetches::ARRIVAL;
use super::offsets::require_offset;
use super::{Check, Need, require_in_oldest_too};
use crate::client::{self, ClassicMember, Committer, ConsumerMember, Group, Subscription, Topic};
use crate::context::{Command, Context};
use crate::error::{Blame, Error, Result, optional, require};
use kafka_protocol::messages::ApiKey;
use std::time::{Duration, Instant};

pub(super) const CLASSIC: &[Need] = &[Need::Api(ApiKey::JoinGroup, 0)];
/// The lowest that Kafka allows by default.
const SHORT_SESSION: Duration = Duration::from_secs(6);
/// It exceeds the session timeout, so that a broker cannot take one for the other.
const SHORT_REBALANCE: Duration = Duration::from_secs(10);

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "group-join",
        needs: CLASSIC,
        sent: "the joins of two members, which ask different brokers for their coordinator",
        expected: "a coordinator, and one generation with their subscriptions, common assignor \
                   and assignments",
        harm: "Consumers wait for ever, or two of them read the same records",
        repair: "steps 1 and 2, and \"One coordinator for each group\"",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            let brokers = client::brokers(context)?;
            group.require_coordinator()?;
            let ends = [brokers.first(), brokers.last()].map(|it| it.unwrap_or(&context.address));
            let [mut first, mut second] = ends.map(|it| ClassicMember::asking(it, &group, &topic));
            first.state.preferred = Some("roundrobin");
            second.state.topic = Topic::new(context)?.name.into();
            ClassicMember::form_group(&mut [&mut first, &mut second]).blamed()?;
            first.state.require_responses(&second.state)?;
            second.state.require_responses(&first.state)
        },
    },
    Check {
        name: "group-oldest-version",
        needs: CLASSIC,
        sent: "the requests of consumers, in the oldest versions that the broker lists",
        expected: "a rebalance that waits for the first member, and the committed offset",
        harm: "Older consumers fail, or remove each other from their group",
        repair: "step 1",
        run: require_oldest_versions,
    },
    Check {
        name: "group-repeated-join",
        needs: &[Need::Api(ApiKey::JoinGroup, 4)],
        sent: "a join that waits for another member, and the same join on a new connection",
        expected: "that join to wait too, and then one generation of both members",
        harm: "A consumer that loses its connection during a rebalance cannot join",
        repair: "steps 1 and 2",
        run: |context| {
            let [mut first, mut second] = members(context, |_| {})?;
            get_member_id(context, &mut first, &mut second)?;
            second.join_or_wait(ARRIVAL)?;
            // If the first join arrived last, it would take the place of the second.
            context.until("heartbeats without a rebalance", || Ok(first.heartbeat().is_err()))?;
            second.disconnect();
            // A failed join is repeated many times, and one slow failure must not pass for a wait.
            second.join_or_wait(10 * ARRIVAL).blamed()?;
            ClassicMember::form_group(&mut [&mut first, &mut second]).blamed()
        },
    },
    Check {
        name: "group-leave",
        needs: &[Need::Api(ApiKey::JoinGroup, 0), Need::Api(ApiKey::LeaveGroup, 0)],
        sent: "LeaveGroup for one of two members, whose session timeout is 45 s",
        expected: "a rebalance without it, long before that time",
        harm: "The partitions of a consumer that has closed are not read until its session ends",
        repair: "step 1",
        run: |context| {
            let [mut staying, mut leaving] = members(context, |_| {})?;
            ClassicMember::form_group(&mut [&mut staying, &mut leaving])?;
            context.retry(|| leaving.leave()).blamed()?;
            ClassicMember::form_group(&mut [&mut staying]).blamed()
        },
    },
    Check {
        name: "group-silent-member",
        needs: CLASSIC,
        sent: "no more heartbeats of one of two members, whose session timeout is 6 s",
        expected: "a rebalance without it after that time, and then an error for its heartbeat",
        harm: "The partitions of a dead consumer are never read, or live consumers are removed",
        repair: "step 2, and \"One coordinator for each group\"",
        run: |context| {
            let [mut live, mut silent] = with_short_sessions(context)?;
            ClassicMember::form_group(&mut [&mut live, &mut silent])?;
            let id = live.state.committer.member_id.clone();
            // If heartbeats renew no session, both end well before the silent member's should.
            let beat = || live.heartbeat().and_then(|()| silent.heartbeat());
            repeat(context, SHORT_SESSION / 2, beat).blamed()?;
            ClassicMember::form_group(&mut [&mut live]).blamed()?;
            require(live.state.committer.member_id == id, "the removal of the live member")?;
            require_no_earlier(silent.state.last_heartbeat, SHORT_SESSION)?;
            require(silent.heartbeat().is_err(), "success for a heartbeat of the removed member")
        },
    },
    Check {
        name: "group-busy-member",
        needs: &[Need::Api(ApiKey::JoinGroup, 1)],
        sent: "heartbeats but no join of a member in a rebalance, whose timeout is 10 s",
        expected: "the rebalance to end without it, after that time",
        harm: "A stuck consumer stops its group, or a busy one loses its partitions before it commits",
        repair: "step 2",
        run: |context| {
            let [mut busy, mut new] = with_short_sessions(context)?;
            busy.state.rebalance_timeout = SHORT_REBALANCE;
            new.state.rebalance_timeout = SHORT_REBALANCE;
            ClassicMember::form_group(&mut [&mut busy])?;
            let start = Instant::now();
            let joins = || {
                _ = busy.heartbeat();
                new.poll()
            };
            context.retry(joins).blamed()?;
            require_no_earlier(start, SHORT_REBALANCE)
        },
    },
    Check {
        name: "group-unused-member-id",
        needs: &[Need::Api(ApiKey::JoinGroup, 4)],
        sent: "a join with a session timeout of 6 s, whose member id is never used, and another join",
        expected: "a rebalance that ends with that session at the latest",
        harm: "A consumer that dies at its start stops its group for minutes",
        repair: "step 2",
        run: |context| {
            let [mut first, mut dead, mut second] = with_short_sessions(context)?;
            get_member_id(context, &mut first, &mut dead)?;
            ClassicMember::form_group(&mut [&mut first, &mut second]).blamed()
        },
    },
    Check {
        name: "group-restart-downgrade",
        needs: &[
            Need::Api(ApiKey::JoinGroup, 0),
            Need::Api(ApiKey::ConsumerGroupHeartbeat, 0),
            Need::Restart,
            Need::Strict("a downgraded group loads as stable"),
        ],
        sent: "the leave of a mixed group's last member of KIP-848, directly before a restart",
        expected: "a rebalance of the remaining classic member",
        harm: "The partitions of the member that has left have no consumer",
        repair: "step 3; with rows of your own, keep the tombstone of a downgrade",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut consumer = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            consumer.await_assignment(&topic.partition(0))?;
            let alone = consumer.committer().epoch;
            let mut classic = ClassicMember::new(&group, &topic);
            classic.state.is_in_mixed_group = true;
            context.retry(|| {
                consumer.heartbeat()?;
                classic.poll()?;
                // Until both have the group's new epoch, the classic member must rejoin anyway.
                let epoch = consumer.committer().epoch;
                let is_settled = epoch > alone && classic.state.committer.epoch == epoch;
                is_settled.then_some(()).ok_or_else(|| Error::Retriable("an old epoch".into()))
            })?;
            let generation = classic.state.committer.epoch;
            consumer.leave()?;
            context.run(Command::Restart)?;
            group.offset(&topic.find_again(context)?)?;
            let rebalances = || {
                context.retry(|| classic.poll())?;
                Ok(classic.state.committer.epoch != generation)
            };
            context.until("heartbeats without an error", rebalances).blamed()
        },
    },
];

fn require_oldest_versions(context: &Context) -> Result {
    let (group, topic) = (Group::new(context), Topic::new(context)?);
    let [mut first, mut second] = [(); 2].map(|()| ClassicMember::new(&group, &topic));
    let rebalance = || {
        ClassicMember::form_group(&mut [&mut first])?;
        let id = first.state.committer.member_id.clone();
        ClassicMember::form_group(&mut [&mut first, &mut second])?;
        require(first.state.committer.member_id == id, "the removal of the first member")?;
        optional(context.retry(|| second.leave()))
    };
    context.in_oldest_versions(rebalance).blamed()?;
    require_in_oldest_too(context, || {
        let group = Group::new(context);
        group.commit(&Committer::NO_MEMBER, &topic, 1)?;
        require_offset(group.offset(&topic)?, 1)
    })?;
    require_in_oldest_too(context, || {
        let partition = topic.clone().with_id()?.partition(0);
        ConsumerMember::join(&Group::new(context), &Subscription::Topic(&topic.name))?
            .await_assignment(&partition)
    })
}

/// Makes `first` the only member, and gets `new` the id with which it can join (KIP-394).
fn get_member_id<'a>(
    context: &Context,
    first: &mut ClassicMember<'a>,
    new: &mut ClassicMember<'a>,
) -> Result {
    // A group's first rebalance has a timer of its own.
    ClassicMember::form_group(&mut [first])?;
    context.until("no member id", || {
        _ = (first.poll(), new.poll());
        Ok(!new.state.committer.member_id.is_empty())
    })?;
    if new.state.committer.epoch >= 0 {
        return Err(Error::Skipped("the broker gives out no id before a join".into()));
    }
    Ok(())
}

/// Members of a new group, each with this change.
fn members<const N: usize>(
    context: &Context,
    change: fn(&mut ClassicMember<'_>),
) -> Result<[ClassicMember<'_>; N]> {
    let (group, topic) = (Group::new(context), Topic::new(context)?);
    let mut members = std::array::from_fn(|_| ClassicMember::new(&group, &topic));
    members.iter_mut().for_each(change);
    Ok(members)
}

/// All members have the same timeout, since a broker may keep one for each group.
fn with_short_sessions<const N: usize>(context: &Context) -> Result<[ClassicMember<'_>; N]> {
    members(context, |it| it.state.session_timeout = SHORT_SESSION)
}

/// A member has been removed by now, whose timer cannot have begun before `start`.
fn require_no_earlier(start: Instant, timeout: Duration) -> Result {
    let elapsed = start.elapsed();
    // A broker's timer may be coarse.
    require(elapsed > timeout * 3 / 4, format!("its removal after {elapsed:.1?}"))
}

/// Repeats the step, until one begins that long after the end of the first.
pub(super) fn repeat(
    context: &Context,
    time: Duration,
    mut step: impl FnMut() -> Result,
) -> Result {
    step()?;
    let start = Instant::now();
    context.until("slow responses", || {
        let is_last = start.elapsed() > time;
        step().map(|()| is_last)
    })
}
