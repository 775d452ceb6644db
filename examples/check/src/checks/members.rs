//! The members of classic groups.

use super::{Check, Need};
use crate::client::{self, ClassicMember, ConsumerMember, Group, Subscription, Topic};
use crate::context::Command;
use crate::error::{Blame, Error, require};
use kafka_protocol::messages::ApiKey;
use std::time::Duration;

pub(super) const CLASSIC: &[Need] = &[Need::Api(ApiKey::JoinGroup, 0)];
/// The lowest that Kafka allows by default.
const SHORT_SESSION: Duration = Duration::from_secs(6);

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "group-join",
        needs: CLASSIC,
        sent: "the joins of two members, which ask different brokers for their coordinator",
        expected: "one generation with both, in which each gets its own assignment",
        harm: "Consumers wait for ever, or two of them read the same records",
        repair: "steps 2 to 4, and \"One coordinator for each group\"",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            let brokers = client::brokers(context)?;
            group.connect()?;
            let ends = [brokers.first(), brokers.last()].map(|it| it.unwrap_or(&context.address));
            let [mut first, mut second] = ends.map(|it| ClassicMember::asking(it, &group, &topic));
            ClassicMember::form_group(&mut [&mut first, &mut second]).blamed()?;
            let are_assigned = first.has_own_assignment()? && second.has_own_assignment()?;
            require(are_assigned, "another assignment than the leader has sent")
        },
    },
    Check {
        name: "group-silent-member",
        needs: CLASSIC,
        sent: "no more heartbeats of one of two members, whose session timeout is 6 s",
        expected: "a rebalance without it, after that time",
        harm: "The partitions of a dead consumer are never read, or live consumers are removed",
        repair: "step 3: call `handle_timeout`; and \"One coordinator for each group\"",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            let [mut live, mut silent] = [(); 2].map(|()| ClassicMember::new(&group, &topic));
            silent.state.session_timeout = SHORT_SESSION;
            ClassicMember::form_group(&mut [&mut live, &mut silent])?;
            ClassicMember::form_group(&mut [&mut live]).blamed()?;
            let elapsed = silent.state.last_heartbeat.elapsed();
            // A broker's timer may be coarse.
            require(elapsed > SHORT_SESSION / 2, format!("its removal after {elapsed:.1?}"))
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
        repair: "step 1: keep the tombstone of a downgrade",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut consumer = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            consumer.await_assignment(&topic.partition(0))?;
            let alone = consumer.committer().epoch;
            let mut classic = ClassicMember::new(&group, &topic);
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
