//! Partitions and groups in the JSON format of the vectors.

use crate::fields::integer;
use crate::image::topic_id;
use kafka_coordination::group::ConsumerGroupDescription;
use kafka_coordination::metadata::{ClusterImage, MetadataImage};
use kafka_coordination::{TopicId, TopicIdPartition, TopicName};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

pub(crate) fn partitions_of(value: &Value) -> Result<Vec<(TopicId, Vec<i32>)>, String> {
    let topics = value.as_object().ok_or_else(|| format!("no partitions: {value}"))?;
    let topics = topics.iter().map(|(topic, partitions)| {
        let partitions = partitions.as_array().into_iter().flatten().map(integer);
        Ok((topic_id(topic)?, partitions.collect::<Result<_, String>>()?))
    });
    topics.collect()
}

/// Converts partitions to JSON, grouped by topic. Topics without a name are omitted.
pub(crate) fn by_topic(
    partitions: impl Iterator<Item = TopicIdPartition>,
    topic_name: impl Fn(TopicId) -> Option<String>,
) -> Value {
    let mut topics: BTreeMap<String, Vec<i32>> = BTreeMap::new();
    for partition in partitions {
        if let Some(name) = topic_name(partition.topic_id) {
            topics.entry(name).or_default().push(partition.partition);
        }
    }
    json!(topics)
}

pub(crate) fn group_value(
    id: &str,
    group: &ConsumerGroupDescription,
    image: &ClusterImage,
) -> Value {
    let topic_name = |id| image.topic_by_id(id).map(|topic| topic.name().to_owned());
    let mut members = Map::new();
    for member in &group.members {
        let topics: Vec<&str> = member.topics.iter().map(TopicName::as_str).collect();
        let mut value = json!({
            "member_epoch": member.epoch,
            "client_id": member.client_id,
            "client_host": member.client_host,
            "subscribed_topic_names": topics,
            "subscribed_topic_regex": member.expression,
            "assignment": by_topic(member.assignment.iter().copied(), topic_name),
            "target_assignment": by_topic(member.target.iter().copied(), topic_name),
            "member_type": i32::from(!member.is_classic),
        });
        for (key, string) in [("instance_id", &member.instance_id), ("rack_id", &member.rack_id)] {
            if let Some(string) = string {
                value[key] = Value::from(&**string);
            }
        }
        members.insert(String::from(&*member.member_id), value);
    }
    json!({
        "group_id": id,
        "group_state": group.state.name(),
        "group_epoch": group.epoch,
        "assignment_epoch": group.assignment_epoch,
        "assignor_name": group.assignor,
        "members": members,
    })
}
