//! Replays `share_assignor`: a coordinator loads a group that needs a new target assignment, and
//! the members' heartbeats return it.

use crate::fields::{Fields, check_eq, integer};
use crate::group_share::{by_topic_id, id_hex};
use crate::image::topic_id;
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use crate::share_group_host::{Host, Record, heartbeat};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use serde_json::{Map, Value};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "share_assignor", excluded_files: &[], replay };

/// The length of a compact array or string.
fn compact_length(len: usize) -> Vec<u8> {
    let len = len + 1;
    if len < 128 { vec![len as u8] } else { vec![len as u8 | 0x80, (len >> 7) as u8] }
}

/// Encodes topics with their partitions; with names, as in the state partition metadata.
fn encode_topics(topics: &Value, has_names: bool) -> Result<Vec<u8>, String> {
    let topics = topics.as_object().ok_or("not topics")?;
    let mut out = compact_length(topics.len());
    for (id, partitions) in topics {
        out.extend(topic_id(id)?.as_bytes());
        if has_names {
            out.extend(compact_length(id.len()).into_iter().chain(id.bytes()));
        }
        let partitions = partitions.as_array().ok_or("not partitions")?;
        out.extend(compact_length(partitions.len()));
        for partition in partitions {
            out.extend(integer::<i32>(partition)?.to_be_bytes());
        }
        out.push(0);
    }
    Ok(out)
}

/// A record of the group `g`.
fn record(key_type: u8, member: Option<&str>, fields: &[&[u8]]) -> Record {
    let mut key = vec![0, key_type, 0, 1, b'g'];
    key.extend(member.into_iter().flat_map(|id| [0, id.len() as u8].into_iter().chain(id.bytes())));
    (key, Some([&[0, 0], &*fields.concat(), &[0]].concat()))
}

/// Returns the new target of each member. A topic's name is its id.
fn assign(scenario: &Fields<'_>, previous: &Map<String, Value>) -> Result<Value, String> {
    let mut host = Host::new(GroupConfig::default().with_share_groups(ShareGroupConfig::default()));
    let assignable = scenario.value("assignable")?;
    for (id, partitions) in assignable.as_object().ok_or("not topics")? {
        let last = partitions.as_array().and_then(|it| it.iter().filter_map(Value::as_i64).max());
        let id = topic_id(id)?;
        host.add_partitions(
            u128::from_be_bytes(*id.as_bytes()),
            &id_hex(id),
            last.unwrap_or(0) as i32 + 1,
        );
    }
    let mut log = vec![
        record(11, None, &[&2_i32.to_be_bytes(), &[0; 8]]),
        record(15, None, &[&[1], &encode_topics(assignable, true)?, &[1]]),
    ];
    let mut members = Vec::new();
    for (id, member) in scenario.value("members")?.as_object().ok_or("not members")? {
        let topics = member["topics"].as_array().ok_or("not topics")?.iter();
        let mut topics: Vec<&str> = topics.filter_map(Value::as_str).collect();
        // A name without a topic makes subscriptions differ.
        if !scenario.boolean("homogeneous")? && members.is_empty() || topics.is_empty() {
            topics.push("missing");
        }
        let names =
            topics.iter().flat_map(|it| compact_length(it.len()).into_iter().chain(it.bytes()));
        let names: Vec<u8> = compact_length(topics.len()).into_iter().chain(names).collect();
        log.push(record(10, Some(id), &[&[0, 1, 1], &names]));
        log.push(record(13, Some(id), &[&encode_topics(&previous[id], false)?]));
        members.push((id, topics));
    }
    host.reload(log);
    host.run(|_, _| {});
    let targets = members.into_iter().map(|(id, topics)| {
        let join = ShareHeartbeat { topics: Some(&topics), ..heartbeat("g", id, 0) };
        let assignment = host.heartbeat(&join).expect("it is a member").assignment;
        (id.clone(), by_topic_id(&assignment.expect("the request has topics")))
    });
    Ok(targets.collect::<Map<_, _>>().into())
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    scenario.value("shape")?;
    let labels = scenario.list("known_windows")?;
    labels.iter().filter_map(Value::as_str).for_each(pins::report_deviation);
    let members = scenario.value("members")?.as_object().ok_or("not members")?;
    let previous = members.iter().map(|(id, it)| (id.clone(), it["target"].clone())).collect();
    let expected = scenario.value("assignment")?;
    check_eq("assignment", expected, &assign(scenario, &previous)?)?;
    let again = assign(scenario, expected.as_object().ok_or("not targets")?)?;
    check_eq("assignment from its own result", expected, &again)?;
    Ok(Outcome::MatchesKafka)
}
