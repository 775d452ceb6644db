//! One reconciliation step of one member, without a coordinator.

use crate::fields::{Fields, check_eq, integer};
use crate::runner::Outcome;
use kafka_coordination::group::{
    CurrentAssignment, MemberState, MemberTarget, OwnedPartition, reconcile,
};
use kafka_coordination::{TopicId, TopicIdPartition};
use serde_json::Value;

const TOPICS: [&str; 4] = ["a", "b", "c", "gone"];

fn topic_id_of(name: &str) -> Result<TopicId, String> {
    let index = TOPICS.iter().position(|topic| *topic == name);
    let index = index.ok_or_else(|| format!("unknown topic {name}"))?;
    Ok(TopicId::from_u128(index as u128 + 1))
}

fn partitions_of(value: &Value) -> Result<Vec<TopicIdPartition>, String> {
    let mut partitions = Vec::new();
    for (topic, indexes) in value.as_object().ok_or("no partitions")? {
        for index in indexes.as_array().ok_or("no partitions")? {
            partitions.push(TopicIdPartition::new(topic_id_of(topic)?, integer(index)?));
        }
    }
    partitions.sort_unstable();
    Ok(partitions)
}

fn assignment_of(member: &Fields<'_>) -> Result<CurrentAssignment, String> {
    let owned = |key| {
        let mut owned = Vec::new();
        for (topic, partitions) in member.object(key)?.entries() {
            for (partition, epoch) in partitions.as_object().ok_or("no partitions")? {
                let partition = partition.parse().map_err(|_| "no partition")?;
                let partition = TopicIdPartition::new(topic_id_of(topic)?, partition);
                owned.push(OwnedPartition { partition, epoch: integer(epoch)? });
            }
        }
        owned.sort_unstable();
        Ok::<_, String>(owned.into())
    };
    let member = CurrentAssignment {
        state: MemberState::from_number(member.integer("state")?),
        epoch: member.integer("epoch")?,
        former_epoch: member.integer("former_epoch")?,
        assigned: owned("assigned")?,
        pending: owned("pending")?,
    };
    Ok(member)
}

pub(super) fn reconcile_one_member(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let member = assignment_of(&scenario.object("member")?)?;
    let subscribed: Vec<&str> =
        scenario.list("subscribed")?.iter().filter_map(Value::as_str).collect();
    let partitions = partitions_of(scenario.value("target")?)?;
    let owned = scenario.value("owned")?;
    let owned = if owned.is_null() { None } else { Some(partitions_of(owned)?) };
    let indexes = owned
        .as_ref()
        .map(|owned| owned.iter().map(|it| (it.topic_id, [it.partition])).collect::<Vec<_>>());
    let owned = indexes.as_ref().map(|indexes| {
        indexes.iter().map(|(topic, index)| (*topic, &index[..])).collect::<Vec<_>>()
    });
    let owned_by_others = partitions_of(scenario.value("owned_by_others")?)?;
    let target = MemberTarget {
        epoch: scenario.integer("target_epoch")?,
        partitions: &partitions,
        has_new_subscription: scenario.boolean("subscription_changed")?,
        is_subscribed: !subscribed.is_empty(),
        owned: owned.as_deref(),
    };
    let is_subscribed_to = |topic| {
        ["a", "b"].into_iter().any(|it| topic_id_of(it) == Ok(topic) && subscribed.contains(&it))
    };
    let is_owned = |partition| member.owned().any(|owned| owned.partition == partition);
    let is_free = |partition| !owned_by_others.contains(&partition) && !is_owned(partition);
    let next = reconcile(&member, &target, is_subscribed_to, is_free);
    match (next, scenario.find("expect_error")) {
        (Err(_), Some(code)) => check_eq("error", &integer(code)?, &110)?,
        (Ok(next), None) => {
            let expected = assignment_of(&scenario.object("expect")?)?;
            check_eq("member", &expected, &next.unwrap_or(member))?;
        }
        (next, _) => return Err(format!("unexpected {next:?}")),
    }
    Ok(Outcome::MatchesKafka)
}
