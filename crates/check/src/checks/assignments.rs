//! The assignments and configs of groups with the consumer protocol (KIP-848).

use super::members::repeat;
use super::{Check, Need};
use crate::client::{ConsumerMember, Group, Partition, Subscription, Topic};
use crate::context::{Command, Context};
use crate::error::{Blame, Result, require};
use kafka_protocol::messages::ApiKey::{
    ConsumerGroupHeartbeat, CreatePartitions, IncrementalAlterConfigs, Metadata,
};
use std::time::Duration;

const HEARTBEATS: Need = Need::Api(ConsumerGroupHeartbeat, 0);
const PATTERNS: Need = Need::Api(ConsumerGroupHeartbeat, 1);
const INTERVAL_CONFIG: &str = "consumer.heartbeat.interval.ms";
/// The time in which a wrong assignment would come. Kafka computes one at most every second.
const SETTLING: Duration = Duration::from_secs(2);

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "group-topic-ids",
        needs: &[HEARTBEATS],
        sent: "a join with ConsumerGroupHeartbeat, which the broker has accepted, and Metadata",
        expected: "the topic's id, by which an assignment names it, and Metadata 12 to look it up",
        harm: "A consumer with group.protocol=consumer reads nothing, or fails",
        repair: "step 4, and \"What the rest of your broker provides\"",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            let newest = group.connect()?.versions.highest(Metadata, 0..=i16::MAX)?;
            require(newest >= 12, format!("Metadata only up to version {newest}"))?;
            require(!topic.id.is_nil(), "no topic id")
        },
    },
    Check {
        name: "group-unchanged-fields",
        needs: &[HEARTBEATS],
        sent: "heartbeats with null for what has not changed, also after a new subscription",
        expected: "the member to own its partition until it reports having given it up",
        harm: "Java's consumers lose their partitions, or two of them read the same records",
        repair: "step 1",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let (other, partition) = (Topic::new(context)?, topic.partition(0));
            let mut owner = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            keep_assignment(context, &mut owner, &partition)?;
            owner.subscribe(&Subscription::Topic(&other.name))?;
            let mut next = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            repeat(context, SETTLING, || {
                owner.heartbeat_unchanged().and_then(|()| next.heartbeat()).blamed()?;
                require(!next.owns(&partition), "two members with that partition")
            })?;
            let moves = || {
                owner.heartbeat()?;
                next.heartbeat().map(|()| next.owns(&partition))
            };
            context.until("a partition that stays with its former owner", moves).blamed()
        },
    },
    Check {
        name: "group-unchanged-pattern",
        needs: &[PATTERNS],
        sent: "heartbeats with null for a pattern that has not changed",
        expected: "the member to keep its partition",
        harm: "Java's consumers with a pattern lose their partitions",
        repair: "step 1",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut member = ConsumerMember::join(&group, &Subscription::Pattern(&topic.name))?;
            keep_assignment(context, &mut member, &topic.partition(0))
        },
    },
    Check {
        name: "group-consumer-leave",
        needs: &[HEARTBEATS],
        sent: "a heartbeat with the epoch -1, by which the owner of a partition leaves",
        expected: "another member to get that partition, long before a session ends",
        harm: "The partitions of a consumer that has closed are not read until its session ends",
        repair: "step 1",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut owner = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            owner.await_assignment(&topic.partition(0))?;
            let mut next = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            owner.leave().and_then(|()| next.await_assignment(&topic.partition(0))).blamed()
        },
    },
    Check {
        name: "group-new-topic",
        needs: &[HEARTBEATS],
        sent: "a subscription to a missing topic, and then that topic's creation",
        expected: "its partition to be assigned",
        harm: "A topic that is created after its consumers is never read",
        repair: "step 4",
        run: |context| {
            let (group, missing) = (Group::new(context), Topic::missing(context));
            let mut member = ConsumerMember::join(&group, &Subscription::Topic(&missing.name))?;
            let topic = missing.create(context)?.with_id()?;
            member.await_assignment(&topic.partition(0)).blamed()
        },
    },
    Check {
        name: "group-new-partition",
        needs: &[HEARTBEATS, Need::Api(CreatePartitions, 0)],
        sent: "CreatePartitions for a topic that a member subscribes to",
        expected: "the new partition to be assigned",
        harm: "New partitions are never read",
        repair: "step 4",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?.with_id()?);
            let mut member = ConsumerMember::join(&group, &Subscription::Topic(&topic.name))?;
            member.await_assignment(&topic.partition(0))?;
            member.await_assignment(&topic.grow(context)?).blamed()
        },
    },
    Check {
        name: "group-pattern-whole-name",
        needs: &[PATTERNS],
        sent: "a subscription to a pattern that matches one topic, and the start of another",
        expected: "only the first topic to be assigned",
        harm: "A consumer with a pattern gets no topics, or foreign ones",
        repair: "step 1: a regex compiler must match whole names",
        run: |context| {
            let group = Group::new(context);
            let name = context.new_name();
            let longer = Topic::named(context, format!("{name}-ab")).create(context)?;
            let topic = Topic::named(context, format!("{name}-a")).create(context)?.with_id()?;
            let mut member = ConsumerMember::join(&group, &Subscription::Pattern(&pattern(&name)))?;
            member.await_assignment(&topic.partition(0)).blamed()?;
            require(!member.owns(&longer.partition(0)), "both topics")
        },
    },
    Check {
        name: "group-pattern-new-topic",
        needs: &[PATTERNS],
        sent: "a subscription to a pattern, and then the creation of a topic that matches it",
        expected: "that topic to be assigned",
        harm: "A consumer with a pattern misses new topics",
        repair: "steps 1 and 4",
        run: |context| assign_new_match(context, || Ok(())),
    },
    Check {
        name: "group-restart-pattern",
        needs: &[PATTERNS, Need::Restart],
        sent: "a subscription to a pattern, and after a restart a topic that matches it",
        expected: "that topic to be assigned",
        harm: "After a restart, a consumer with a pattern misses new topics",
        repair: "steps 1 and 4: if group-pattern-new-topic passes, pass a true wall clock",
        run: |context| assign_new_match(context, || context.run(Command::Restart)),
    },
    Check {
        name: "group-config",
        needs: &[HEARTBEATS, Need::Api(IncrementalAlterConfigs, 0)],
        sent: "a consumer.heartbeat.interval.ms for one group, which the broker has accepted",
        expected: "that interval in the responses to its heartbeats",
        harm: "The group keeps the broker's config",
        repair: "step 1: call `configure`",
        run: |context| {
            let (group, missing) = (Group::new(context), Topic::missing(context));
            let mut member = ConsumerMember::join(&group, &Subscription::Topic(&missing.name))?;
            // The broker's own interval may be the least that it allows.
            let interval = member.heartbeat_interval_ms.saturating_add(1);
            group.configure(INTERVAL_CONFIG, Some(&interval.to_string()))?;
            let applied = context.until("the former interval", || {
                member.heartbeat()?;
                Ok(member.heartbeat_interval_ms == interval)
            });
            // The config would outlive its group.
            let removed = context.in_oldest_versions(|| group.configure(INTERVAL_CONFIG, None));
            applied.blamed().and(removed)
        },
    },
];

/// Matches this name with a hyphen and one more letter.
fn pattern(name: &str) -> String {
    format!("{name}-[a-z]")
}

fn keep_assignment(context: &Context, member: &mut ConsumerMember<'_>, of: &Partition) -> Result {
    member.await_assignment(of)?;
    member.heartbeat()?;
    repeat(context, SETTLING, || {
        member.heartbeat_unchanged().blamed()?;
        require(member.heartbeat_interval_ms > 0, "no interval for heartbeats")?;
        require(member.owns(of), "an assignment without that partition")
    })
}

/// A member has the first topic of its pattern. After `interlude`, it must get a second one.
fn assign_new_match(context: &Context, interlude: impl FnOnce() -> Result) -> Result {
    let group = Group::new(context);
    let name = context.new_name();
    let first = Topic::named(context, format!("{name}-a")).create(context)?.with_id()?;
    let mut member = ConsumerMember::join(&group, &Subscription::Pattern(&pattern(&name)))?;
    member.await_assignment(&first.partition(0))?;
    interlude()?;
    member.heartbeat()?;
    let second = Topic::named(context, format!("{name}-b")).create(context)?;
    member.await_assignment(&second.partition(0)).blamed()
}
