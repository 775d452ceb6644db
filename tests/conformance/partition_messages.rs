//! The `AlterPartition` and `OffsetForLeaderEpoch` vectors of `partition_epochs`. Each message is
//! encoded if a broker sends it, and decoded if a broker receives it.

use crate::fields::{Fields, check_eq};
use crate::partition_leader::error_string;
use bytes::{Bytes, BytesMut};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::partition::{AcceptedIsr, AlterPartitionRequest, IsrMember, IsrProposal};
use kafka_coordination::wire::dispatch::{Context, offset_for_leader_epoch};
use kafka_coordination::wire::kafka_protocol::messages::{
    OffsetForLeaderEpochResponse, RequestHeader,
};
use kafka_coordination::wire::partition::{
    EpochQuery, alter_partition_request, alter_partition_results,
};
use kafka_coordination::wire::{decode_request, decode_response};
use kafka_coordination::{ErrorCode, OffsetAndEpoch, RequestId, TopicIdPartition};
use kafka_protocol::messages::offset_for_leader_epoch_request::{
    OffsetForLeaderPartition, OffsetForLeaderTopic,
};
use kafka_protocol::messages::{OffsetForLeaderEpochRequest, RequestKind, ResponseKind, TopicName};
use kafka_protocol::protocol::{Encodable, StrBytes};
use serde_json::Value;

pub(crate) fn replay(kind: &str, scenario: &Fields<'_>) -> Result<(), String> {
    let (version, fields) = (scenario.integer::<i16>("version")?, scenario.value("fields")?);
    let hex = scenario.string("bytes")?;
    let body = (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
    let body: Vec<u8> = body.collect::<Result<_, _>>().map_err(error_string)?;
    match kind {
        "alter_partition_request" => {
            let request = alter_partition_request(&proposals(fields), version);
            check_eq("bytes", &body, &encode(&request, version)?)
        }
        "alter_partition_response" => {
            let message = Bytes::from([&[0; 5], &body[..]].concat());
            let (_, response) = decode_response(message, 56, version).map_err(error_string)?;
            let ResponseKind::AlterPartition(response) = response else { panic!("{response:?}") };
            let results = partitions(fields).map(|(topic, it)| {
                let accepted = || AcceptedIsr {
                    leader_epoch: int(&it["leaderEpoch"]),
                    partition_epoch: int(&it["partitionEpoch"]),
                    isr: list(&it["isr"]).map(int).collect(),
                };
                (partition_id(topic, it), error_as_result(it).map(|()| accepted()))
            });
            let expected = error_as_result(fields).map(|()| results.collect::<Vec<_>>());
            check_eq(
                "results",
                &expected,
                &alter_partition_results(&response).map(Iterator::collect),
            )
        }
        "offset_for_leader_epoch_request" => {
            let tagged_fields: &[u8] = if version >= 4 { &[0] } else { &[] };
            let header = [0, 23, 0, version as u8, 0, 0, 0, 0, 0, 0];
            let message = Bytes::from([&header, tagged_fields, &body].concat());
            let (_, request) = decode_request(message).map_err(error_string)?;
            let RequestKind::OffsetForLeaderEpoch(request) = request else { panic!("{request:?}") };
            let expected = partitions(fields).map(|(topic, it)| {
                let current = Some(int(&it["currentLeaderEpoch"])).filter(|epoch| *epoch != -1);
                (topic["topic"].clone(), int(&it["partition"]), current, int(&it["leaderEpoch"]))
            });
            let mut queries = Vec::new();
            epoch_response(&request, |it| {
                queries.push((
                    it.topic.into(),
                    it.partition,
                    it.current_leader_epoch,
                    it.leader_epoch,
                ));
                Ok(None)
            });
            check_eq("queries", &expected.collect(), &queries)
        }
        "offset_for_leader_epoch_response" => {
            let mut results = partitions(fields).map(|(_, it)| {
                let end = OffsetAndEpoch::new(long(&it["endOffset"]), int(&it["leaderEpoch"]));
                error_as_result(it)
                    .map(|()| Some(end).filter(|end| *end != OffsetAndEpoch::new(-1, -1)))
            });
            let lookup = |_: EpochQuery<'_>| results.next().expect("a result for each partition");
            let response = epoch_response(&request_for(fields), lookup)
                .with_throttle_time_ms(int(&fields["throttleTimeMs"]));
            check_eq("bytes", &body, &encode(&response, version)?)
        }
        _ => Err(format!("unknown kind {kind}")),
    }
}

fn proposals(fields: &Value) -> AlterPartitionRequest {
    let partitions = partitions(fields).map(|(topic, it)| {
        let ids = list(&it["newIsr"]).map(|id| (int(id), -1));
        let states = list(&it["newIsrWithEpochs"]);
        let isr = ids.chain(states.map(|it| (int(&it["brokerId"]), long(&it["brokerEpoch"]))));
        IsrProposal {
            partition: partition_id(topic, it),
            leader_epoch: int(&it["leaderEpoch"]),
            partition_epoch: int(&it["partitionEpoch"]),
            isr: isr
                .map(|(broker_id, broker_epoch)| IsrMember { broker_id, broker_epoch })
                .collect(),
        }
    });
    AlterPartitionRequest {
        id: RequestId(0),
        broker_id: int(&fields["brokerId"]),
        broker_epoch: long(&fields["brokerEpoch"]),
        partitions: partitions.collect(),
    }
}

/// A request for the partitions of an `OffsetForLeaderEpoch` response.
fn request_for(response: &Value) -> OffsetForLeaderEpochRequest {
    let topics = list(&response["topics"]).map(|topic| {
        let name = StrBytes::from_string(topic["topic"].as_str().expect("a name").to_owned());
        let partitions = list(&topic["partitions"])
            .map(|it| OffsetForLeaderPartition::default().with_partition(int(&it["partition"])));
        let topic = OffsetForLeaderTopic::default().with_topic(TopicName(name));
        topic.with_partitions(partitions.collect())
    });
    OffsetForLeaderEpochRequest::default().with_topics(topics.collect())
}

fn encode(message: &impl Encodable, version: i16) -> Result<Vec<u8>, String> {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes, version).map_err(error_string)?;
    Ok(bytes.to_vec())
}

/// Each partition with its topic.
fn partitions(fields: &Value) -> impl Iterator<Item = (&Value, &Value)> {
    list(&fields["topics"]).flat_map(|topic| list(&topic["partitions"]).map(move |it| (topic, it)))
}

fn partition_id(topic: &Value, partition: &Value) -> TopicIdPartition {
    let id = topic["topicId"].as_str().and_then(|id| id.parse().ok()).expect("a topic id");
    TopicIdPartition::new(id, int(&partition["partitionIndex"]))
}

fn error_as_result(fields: &Value) -> Result<(), ErrorCode> {
    let error = ErrorCode::from_code(int(&fields["errorCode"]) as i16).expect("a known code");
    if error.is_none() { Ok(()) } else { Err(error) }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn int(value: &Value) -> i32 {
    long(value) as i32
}

fn long(value: &Value) -> i64 {
    value.as_i64().expect("an integer")
}

/// The response of a broker without access control.
fn epoch_response(
    request: &OffsetForLeaderEpochRequest,
    lookup: impl FnMut(EpochQuery<'_>) -> Result<Option<OffsetAndEpoch>, ErrorCode>,
) -> OffsetForLeaderEpochResponse {
    let (header, image) = (RequestHeader::default(), ClusterImage::new());
    let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
    offset_for_leader_epoch(request, &context, lookup)
}
