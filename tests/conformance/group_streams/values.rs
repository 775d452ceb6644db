//! Tasks and topologies, from and to the JSON of the vectors.

use crate::fields::{Fields, integer};
use crate::group_deviations::array_items;
use kafka_coordination::group::streams::{StreamsGroupDescription, Task, TaskRole, Tasks};
use kafka_coordination::group_record::{
    CopartitionGroup, InternalTopic, StreamsTopology, Subtopology,
};
use serde_json::{Value, json};

pub(super) const ROLES: [(TaskRole, &str); 3] =
    [(TaskRole::Active, "active"), (TaskRole::Standby, "standby"), (TaskRole::Warmup, "warmup")];

/// Removes an object's nulls, empty lists and empty objects, which the vectors omit.
pub(super) fn without_empty_fields(mut object: Value) -> Value {
    let fields = object.as_object_mut().expect("an object");
    fields.retain(|_, value| !value.is_null() && *value != json!([]) && *value != json!({}));
    object
}

/// Reads a list, which is empty if the field is absent.
fn list<T>(
    fields: &Fields<'_>,
    key: &str,
    read: impl Fn(&Value) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    fields.find(key).into_iter().flat_map(array_items).map(read).collect()
}

pub(super) fn str_of(value: &Value) -> Result<&str, String> {
    value.as_str().ok_or_else(|| format!("not a string: {value}"))
}

fn string(value: &Value) -> Result<String, String> {
    str_of(value).map(str::to_owned)
}

/// Reads the tasks of one role in the form of a request. Null means no tasks.
pub(super) fn task_list(value: &Value) -> Result<Vec<(&str, Vec<i32>)>, String> {
    let entries = value.as_object().into_iter().flatten();
    entries
        .map(|(id, it)| Ok((&**id, array_items(it).map(integer).collect::<Result<_, _>>()?)))
        .collect()
}

pub(super) fn as_slices<'a>(list: &'a [(&'a str, Vec<i32>)]) -> Vec<(&'a str, &'a [i32])> {
    list.iter().map(|(id, partitions)| (*id, &**partitions)).collect()
}

pub(super) fn tasks_of(value: &Value) -> Result<Tasks, String> {
    let mut tasks = Vec::new();
    for (role, name) in ROLES {
        for (id, partitions) in task_list(&value[name])? {
            tasks.extend(partitions.into_iter().map(|partition| (role, Task::new(id, partition))));
        }
    }
    Ok(tasks.into_iter().collect())
}

pub(crate) fn topology_of(value: &Value) -> Result<StreamsTopology, String> {
    let fields = Fields::of(value)?;
    let subtopologies = list(&fields, "subtopologies", subtopology_of)?;
    let topology = StreamsTopology { epoch: fields.integer("epoch")?, subtopologies };
    fields.check_all_read().map(|()| topology)
}

fn subtopology_of(value: &Value) -> Result<Subtopology, String> {
    let fields = Fields::of(value)?;
    let subtopology = Subtopology {
        id: fields.string("id")?.into(),
        source_topics: list(&fields, "sources", string)?,
        source_topic_regex: list(&fields, "expressions", string)?,
        state_changelog_topics: list(&fields, "changelogs", topic_of)?,
        repartition_sink_topics: list(&fields, "sinks", string)?,
        repartition_source_topics: list(&fields, "repartitions", topic_of)?,
        copartition_groups: list(&fields, "copartitions", |value| {
            let fields = Fields::of(value)?;
            let group = CopartitionGroup {
                source_topics: list(&fields, "sources", integer)?,
                source_topic_regex: list(&fields, "expressions", integer)?,
                repartition_source_topics: list(&fields, "repartitions", integer)?,
            };
            fields.check_all_read().map(|()| group)
        })?,
    };
    fields.check_all_read().map(|()| subtopology)
}

fn topic_of(value: &Value) -> Result<InternalTopic, String> {
    let fields = Fields::of(value)?;
    let topic = InternalTopic {
        name: fields.string("name")?.into(),
        partitions: fields.find("partitions").map_or(Ok(0), integer)?,
        replication_factor: fields.find("replication_factor").map_or(Ok(0), integer)?,
        configs: list(&fields, "configs", |pair| Ok((string(&pair[0])?, string(&pair[1])?)))?,
    };
    fields.check_all_read().map(|()| topic)
}

pub(crate) fn topics_value(topics: &[InternalTopic]) -> Value {
    let values = topics.iter().map(|topic| {
        without_empty_fields(json!({
            "name": topic.name,
            "partitions": Some(topic.partitions).filter(|&it| it != 0),
            "replication_factor": Some(topic.replication_factor).filter(|&it| it != 0),
            "configs": topic.configs,
        }))
    });
    values.collect()
}

pub(super) fn tasks_value(tasks: &Tasks) -> Value {
    let roles = ROLES.iter().map(|&(role, name)| {
        let lists = Task::by_subtopology(tasks.of(role))
            .map(|(id, tasks)| (id.to_owned(), tasks.iter().map(|task| task.partition).collect()));
        (name.to_owned(), Value::Object(lists.collect()))
    });
    without_empty_fields(Value::Object(roles.collect()))
}

pub(super) fn group_value(group: &StreamsGroupDescription) -> Value {
    let subtopologies = group.topology.subtopologies.iter().map(|subtopology| {
        without_empty_fields(json!({
            "id": subtopology.id,
            "sources": subtopology.source_topics,
            "sinks": subtopology.repartition_sink_topics,
            "changelogs": topics_value(&subtopology.state_changelog_topics),
            "repartitions": topics_value(&subtopology.repartition_source_topics),
        }))
    });
    let offsets = |offsets: &[(Task, i64)]| -> Value {
        offsets.iter().map(|(task, it)| json!([*task.subtopology, task.partition, it])).collect()
    };
    let members = group.members.iter().map(|member| {
        let value = json!({
            "member_epoch": member.epoch,
            "instance_id": member.instance_id,
            "rack_id": member.rack_id,
            "client_id": member.client_id,
            "client_host": member.client_host,
            "topology_epoch": member.topology_epoch,
            "process_id": member.process_id,
            "endpoint": member.user_endpoint.as_ref().map(|it| json!([it.host, it.port])),
            "tags": member.client_tags,
            "offsets": offsets(&member.task_offsets),
            "end_offsets": offsets(&member.task_end_offsets),
            "assignment": tasks_value(&member.assignment),
            "target": tasks_value(&member.target),
        });
        (member.member_id.to_string(), without_empty_fields(value))
    });
    json!({
        "group_state": group.state.name(),
        "group_epoch": group.epoch,
        "assignment_epoch": group.assignment_epoch,
        "assignor_name": group.assignor,
        "topology": {"epoch": group.topology.epoch, "subtopologies": subtopologies.collect::<Value>()},
        "members": Value::Object(members.collect()),
    })
}
