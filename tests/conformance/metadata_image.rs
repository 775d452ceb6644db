//! Images loaded from the metadata log, their snapshots, and the responses built from them.

use crate::fields::{Fields, check_eq, each_step_with_optional_expect};
use crate::metadata_log::{batch, control_batch, snapshot};
use crate::metadata_records::ToJson as _;
use crate::runner::{Outcome, VectorSuite};
use crate::transaction_records::hex;
use crate::value::from_hex;
use bytes::{Bytes, BytesMut};
use kafka_coordination::kraft::log::ControlRecord;
use kafka_coordination::metadata::record::MetadataRecord;
use kafka_coordination::metadata::{
    ClusterImage, Listener, LocalReplica, MetadataLoader, SupportedFeature,
};
use kafka_coordination::wire::cluster::ClusterView;
use kafka_coordination::{LogDirectoryId, TopicName};
use kafka_protocol::messages::{DescribeClusterResponse, FindCoordinatorResponse};
use kafka_protocol::protocol::{Decodable, Encodable};
use serde_json::{Map, Value, json};
use std::fmt::{Debug, Display};

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "metadata_image", excluded_files: &[], replay };

fn error_string(error: impl Display) -> String {
    error.to_string()
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    check_eq("kind", &"scenario", &scenario.string("kind")?)?;
    let broker = scenario.integer("broker_id")?;
    // `known_window` names a Kafka defect that the vector triggers.
    let mut is_deviated = scenario.find("known_window").is_some();
    let (mut loader, mut expected, mut offset_and_epoch) =
        (MetadataLoader::new(), Map::new(), (-1, -1));
    each_step_with_optional_expect(scenario, |op, step, _| {
        let faults = match op {
            "commit" => loader.load_batches(&batches(step)?),
            "snapshot" => {
                let bytes = snapshot(&record_values(step)?);
                loader.load_snapshot(step.integer("end_offset")?, step.integer("epoch")?, &bytes)
            }
            "write_snapshot" => return write_snapshot(loader.image(), step),
            "ask" => return query(loader.image(), step),
            _ => return Err(format!("unknown op {op}")),
        };
        is_deviated |= step.find("kafka").is_some();
        let faults: Value =
            faults.map_err(error_string)?.iter().map(|fault| fault.offset).collect();
        check_eq("faults", step.find("faults").unwrap_or(&json!([])), &faults)?;
        let mut local = json!({});
        if let Some(update) = loader.publish() {
            offset_and_epoch = (update.offset(), update.epoch());
            let changes = update.local(broker);
            local = without_defaults(json!({
                "deleted": partition_names(changes.deleted.iter()),
                "leads": partition_names(changes.leaders.iter()),
                "elected": partition_names(changes.elected()),
                "follows": partition_names(changes.followers.iter()),
            }));
        }
        check_eq(
            "position",
            &(step.integer("offset")?, step.integer("offset_epoch")?),
            &offset_and_epoch,
        )?;
        check_eq("local", &step.find("local").cloned().unwrap_or_else(|| json!({})), &local)?;
        expected.extend(step.find("image").and_then(Value::as_object).cloned().unwrap_or_default());
        expected.retain(|_, value| !value.is_null());
        let actual = image_entries(loader.image());
        let mut keys = expected.keys().chain(actual.keys());
        keys.try_for_each(|key| check_eq(key, &expected.get(key), &actual.get(key)))
    })?;
    Ok(if is_deviated { Outcome::Deviated } else { Outcome::MatchesKafka })
}

fn record_values(fields: &Fields<'_>) -> Result<Vec<Vec<u8>>, String> {
    fields.list("records")?.iter().map(|value| from_hex(value.as_str().ok_or("not hex")?)).collect()
}

fn batches(step: &Fields<'_>) -> Result<Vec<u8>, String> {
    let mut bytes = Vec::new();
    for fields in step.list("batches")? {
        let fields = Fields::of(fields)?;
        let (offset, epoch) = (fields.integer("base_offset")?, fields.integer("epoch")?);
        bytes.extend(if fields.find("control").is_some() {
            let records = vec![ControlRecord::SnapshotFooter; fields.integer("control")?];
            control_batch(offset, epoch, &records)
        } else {
            batch(offset, epoch, &record_values(&fields)?)
        });
    }
    Ok(bytes)
}

fn partition_names<'a>(replicas: impl Iterator<Item = &'a LocalReplica<'a>>) -> Vec<String> {
    let mut names: Vec<_> = replicas.map(|it| format!("{}-{}", it.topic, it.partition)).collect();
    names.sort();
    names
}

/// Drops the fields that the vectors omit: null, false and empty lists.
pub(crate) fn without_defaults(mut object: Value) -> Value {
    let defaults = [Value::Null, json!(false), json!([])];
    object.as_object_mut().expect("an object").retain(|_, value| !defaults.contains(value));
    object
}

pub(crate) fn directory_ids(directories: &[LogDirectoryId]) -> Value {
    directories.iter().map(LogDirectoryId::to_string).collect()
}

fn listeners(listeners: &[Listener]) -> Value {
    listeners
        .iter()
        .map(|it| (&*it.name, json!([&*it.host, it.port, it.security_protocol])))
        .collect()
}

fn features(features: &[SupportedFeature]) -> Value {
    features.iter().map(|it| (&*it.name, json!([it.levels.start(), it.levels.end()]))).collect()
}

fn image_entries(image: &ClusterImage) -> Map<String, Value> {
    let mut all = Map::new();
    all.extend(image.features().map(|(name, level)| (format!("feature/{name}"), json!(level))));
    for (id, it) in image.broker_registrations() {
        let mut broker = without_defaults(json!({
            "epoch": it.epoch().to_json(), "incarnation": it.incarnation_id().to_json(),
            "listeners": listeners(it.listeners()), "features": features(it.features()),
            "rack": it.rack(), "fenced": it.is_fenced(),
            "shutting_down": it.is_in_controlled_shutdown(), "migrating": it.is_migrating_zk_broker(),
        }));
        broker["directories"] = directory_ids(it.directories());
        if let Some(cordoned) = it.cordoned_directories() {
            broker["cordoned"] = directory_ids(cordoned);
        }
        all.insert(format!("broker/{id}"), broker);
    }
    for (id, it) in image.controllers() {
        let controller = json!({
            "incarnation": it.incarnation_id.to_json(), "listeners": listeners(&it.listeners),
            "features": features(&it.features), "zk_migration_ready": it.is_zk_migration_ready,
        });
        all.insert(format!("controller/{id}"), without_defaults(controller));
    }
    for topic in image.topics() {
        all.insert(format!("topic/{}", topic.name()), topic.id().to_json());
        for (index, it) in image.partitions(topic.id()) {
            let has_directories =
                it.directories().iter().any(|&id| id != LogDirectoryId::MIGRATING);
            let partition = without_defaults(json!({
                "replicas": it.replicas(), "isr": it.isr(),
                "leader": it.leader().unwrap_or(-1), "leader_epoch": it.leader_epoch(),
                "partition_epoch": it.partition_epoch(), "removing": it.removing_replicas(),
                "adding": it.adding_replicas(), "elr": it.elr(), "last_known_elr": it.last_known_elr(),
                "recovering": it.is_recovering(),
                "directories": has_directories.then(|| directory_ids(it.directories())),
            }));
            all.insert(format!("partition/{}/{index}", topic.name()), partition);
        }
    }
    for (kind, resource) in image.config_resources() {
        for (key, value) in image.configs(kind, resource) {
            all.insert(format!("config/{}/{resource}/{key}", kind.0), json!(value));
        }
    }
    all.extend(image.next_producer_id().map(|id| ("next_producer_id".into(), id.to_json())));
    for record in image.access_records() {
        all.insert(format!("kept/{}", hex(&record.to_bytes(0).expect("it is valid"))), json!(true));
    }
    all
}

fn write_snapshot(image: &ClusterImage, step: &Fields<'_>) -> Result<(), String> {
    let actual = image.snapshot_records().collect::<Result<Vec<_>, _>>().map_err(error_string)?;
    let expected = record_values(step)?;
    // Records of one type are in the order of Kafka's hash tables, so compare only the first record
    // and the sequence of record types.
    let record_order = |values: &[Vec<u8>]| {
        let types =
            values.iter().map(|value| MetadataRecord::decode(value).map(|it| it.0.record_type()));
        let names = types.map(|it| it.map(|it| it.name().replace("Partition", "Topic")));
        (values.first().cloned(), names.collect::<Vec<_>>())
    };
    check_eq("order", &record_order(&expected), &record_order(&actual))?;
    let [expected, actual] = [expected, actual].map(|values| {
        let mut values: Vec<_> = values.iter().map(|value| hex(value)).collect();
        values.sort();
        values
    });
    check_eq("records", &expected, &actual)
}

fn query(image: &ClusterImage, step: &Fields<'_>) -> Result<(), String> {
    let view = ClusterView::new(image, step.string("listener")?, "q1Sh-9_ISia_zwGINzRvyQ");
    let version = step.integer("version")?;
    let topics_to_create = match step.string("api")? {
        "Metadata" => compare(step, |it| view.metadata(it, version), |_| ()),
        "DescribeTopicPartitions" => {
            compare(step, |it| (view.describe_topic_partitions(it), Vec::new()), |_| ())
        }
        "DescribeCluster" => compare(
            step,
            |it| (view.describe_cluster(it), Vec::new()),
            |it: &mut DescribeClusterResponse| it.error_message = None,
        ),
        "FindCoordinator" => compare(
            step,
            |it| {
                let (response, missing) = view.find_coordinator(it, version);
                (response, missing.iter().map(|kind| kind.topic().into()).collect())
            },
            |it: &mut FindCoordinatorResponse| {
                it.error_message = None;
                it.coordinators.iter_mut().for_each(|it| it.error_message = None);
            },
        ),
        api => Err(format!("unknown api {api}")),
    };
    let topics_to_create: Value = topics_to_create?.iter().map(TopicName::as_str).collect();
    check_eq("creates", step.find("creates").unwrap_or(&json!([])), &topics_to_create)
}

/// Compares the encoded response with Kafka's, ignoring error messages. Returns the topics to
/// create.
fn compare<Q: Decodable, R: Decodable + Encodable + PartialEq + Debug>(
    step: &Fields<'_>,
    respond: impl Fn(&Q) -> (R, Vec<TopicName>),
    clear_messages: impl Fn(&mut R),
) -> Result<Vec<TopicName>, String> {
    let version = step.integer("version")?;
    let bytes = |key| from_hex(step.string(key)?).map(Bytes::from);
    let (response, topics_to_create) =
        respond(&Q::decode(&mut bytes("request")?, version).map_err(error_string)?);
    let mut encoded = BytesMut::new();
    response.encode(&mut encoded, version).map_err(error_string)?;
    let [expected, actual] = [bytes("response")?, encoded.freeze()].map(|mut bytes| {
        let mut response = R::decode(&mut bytes, version).map_err(error_string)?;
        clear_messages(&mut response);
        Ok::<R, String>(response)
    });
    check_eq("response", &expected?, &actual?)?;
    Ok(topics_to_create)
}
