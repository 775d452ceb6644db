//! The server-side assignors: Kafka's `UniformAssignor` and `RangeAssignor`.

use crate::fields::{Fields, check_eq, integer};
use crate::runner::{Outcome, VectorSuite};
use kafka_coordination::TopicId;
use kafka_coordination::group::assignor::{
    Assignor, GroupSpec, MemberSpec, RangeAssignor, Subscriptions, TopicSpec, UniformAssignor,
};
use serde_json::Value;
use std::collections::BTreeMap;

/// Vectors of both assignors.
pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "group_assignors", excluded_files: &[], replay };

/// The partitions of one topic, by the topic's index.
type TopicPartitions = (u32, Vec<i32>);

/// The data that a `MemberSpec` borrows.
struct Member<'a> {
    id: &'a str,
    instance_id: Option<&'a str>,
    topics: Vec<u32>,
    owned: Vec<TopicPartitions>,
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let topics = scenario.list("topics")?.iter().map(|topic| {
        let topic = Fields::of(topic)?;
        let id =
            u128::from_str_radix(topic.string("id")?, 16).map_err(|error| error.to_string())?;
        let partitions: i64 = topic.integer("partitions")?;
        Ok(TopicSpec { id: TopicId::from_u128(id), partitions: u32::try_from(partitions).ok() })
    });
    let topics: Vec<TopicSpec> = topics.collect::<Result<_, String>>()?;
    let members = scenario.list("members")?.iter().map(|member| {
        let member = Fields::of(member)?;
        let topics = member.list("topics")?.iter().map(integer);
        Ok(Member {
            id: member.string("id")?,
            instance_id: member.value("instance")?.as_str(),
            topics: topics.collect::<Result<_, _>>()?,
            owned: topic_partitions(member.value("owned")?)?,
        })
    });
    let members: Vec<Member<'_>> = members.collect::<Result<_, String>>()?;
    let owned = members.iter().map(|member| {
        let owned = member.owned.iter().map(|(topic, partitions)| (*topic, partitions.as_slice()));
        owned.collect::<Vec<_>>()
    });
    let owned: Vec<_> = owned.collect();
    let members: Vec<MemberSpec<'_>> = { members.iter().zip(&owned) }
        .map(|(member, owned)| MemberSpec {
            id: member.id,
            instance_id: member.instance_id,
            topics: &member.topics,
            owned,
        })
        .collect();
    let subscriptions =
        if scenario.boolean("homogeneous")? { Subscriptions::Same } else { Subscriptions::Mixed };
    let group = GroupSpec { topics: &topics, members: &members, subscriptions };
    let assignor: &dyn Assignor = match scenario.string("assignor")? {
        "uniform" => &UniformAssignor,
        "range" => &RangeAssignor,
        name => return Err(format!("unknown assignor {name}")),
    };

    let expect = scenario.object("expect")?;
    let assignment = match (assignor.assign(&group), expect.find("error")) {
        (Err(_), Some(_)) => return Ok(Outcome::MatchesKafka),
        (Ok(assignment), None) => assignment,
        (result, error) => return Err(format!("expected {error:?}, not {result:?}")),
    };
    let mut expected = BTreeMap::new();
    for (id, member_assignment) in expect.object("members")?.entries() {
        expected.insert(id, topic_partitions(member_assignment)?);
    }
    let actual = members.iter().enumerate().map(|(index, member)| {
        let mut topics: BTreeMap<u32, Vec<i32>> = BTreeMap::new();
        for &(topic, partition) in assignment.of_member(index) {
            topics.entry(topic).or_default().push(partition);
        }
        (member.id, topics.into_iter().collect())
    });
    check_eq("members", &expected, &actual.collect())?;
    Ok(Outcome::MatchesKafka)
}

fn topic_partitions(value: &Value) -> Result<Vec<TopicPartitions>, String> {
    let topics = value.as_array().ok_or_else(|| format!("not a list: {value}"))?;
    let topics = topics.iter().map(|topic| {
        let partitions =
            topic[1].as_array().ok_or_else(|| format!("not a topic with partitions: {topic}"))?;
        Ok((integer(&topic[0])?, partitions.iter().map(integer).collect::<Result<_, _>>()?))
    });
    topics.collect()
}
