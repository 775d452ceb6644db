//! Converts requests and responses between the JSON of the vectors and the crate's types.

use super::RecordedRandom;
use super::host::Host;
use crate::fields::{Fields, integer};
use crate::quorum::{endpoints, endpoints_value, uuid, uuid_string};
use kafka_coordination::ErrorCode;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, Answer, BatchContent, BeginQuorumEpochRequest, EndQuorumEpochRequest,
    FetchRecordsRequest, FetchedRecords, KnownHighWatermark, LogBatch, Node, PartitionAnswer,
    RemoveVoter, Request, RequestHeader, Response, UpdateVoter, VoteRequest,
};
use kafka_coordination::kraft::voters::{ListenerName, ReplicaKey, SupportedVersions};
use kafka_coordination::kraft::{ChangeError, Reply};
use serde_json::{Map, Value, json};

/// Normalises a message: drops optional fields that have their default, masks error messages and
/// sorts endpoints.
pub(super) fn normalised_message(value: &Value) -> Value {
    const UNORDERED_FIELDS: [&str; 2] = ["listeners", "leader_endpoints"];
    match value {
        Value::Object(fields) => {
            let mut normalised = Map::new();
            for (name, field) in fields {
                let is_default = match name.as_str() {
                    "diverging_epoch" | "snapshot_id" => {
                        field["epoch"] == -1 && field["end_offset"] == -1
                    }
                    "node_endpoints" => field.as_array().is_some_and(Vec::is_empty),
                    _ => false,
                };
                if is_default {
                    continue;
                }
                let mut field = match (name.as_str(), field.as_str()) {
                    ("error_message", Some(string)) if !string.is_empty() => json!("text"),
                    _ => normalised_message(field),
                };
                if let (true, Value::Array(set)) =
                    (UNORDERED_FIELDS.contains(&name.as_str()), &mut field)
                {
                    set.sort_by_key(Value::to_string);
                }
                normalised.insert(name.clone(), field);
            }
            Value::Object(normalised)
        }
        Value::Array(elements) => elements.iter().map(normalised_message).collect(),
        value => value.clone(),
    }
}

fn replica_key(
    fields: &Fields<'_>,
    id: &str,
    directory: &str,
) -> Result<Option<ReplicaKey>, String> {
    let Some(id) = fields.find(id) else { return Ok(None) };
    let bits = fields.find(directory).map_or(Ok(0), uuid)?;
    Ok(Some(ReplicaKey::from_wire(integer(id)?, bits)))
}

/// Returns the only partition of a request or response, if it is the metadata partition.
fn partition<'a>(data: &Fields<'a>, list: &str) -> Result<Option<Fields<'a>>, String> {
    let [topic] = data.list(list)? else { return Ok(None) };
    let topic = Fields::of(topic)?;
    let is_other_topic = topic.find("topic_name").is_some() || topic.find("topic_id").is_some();
    let [partition] = topic.list("partitions")? else { return Ok(None) };
    let partition = Fields::of(partition)?;
    let is_other_partition =
        partition.find("partition_index").is_some() || partition.find("partition").is_some();
    topic.check_all_read()?;
    Ok(Some(partition).filter(|_| !is_other_topic && !is_other_partition))
}

/// Delivers a request to the replica, after the poll that begins the step.
pub(super) fn request(
    step: &Fields<'_>,
    host: &mut Host,
    random: &mut RecordedRandom,
) -> Result<(), String> {
    let (api, version): (_, i16) = (step.string("api")?, step.integer("api_version")?);
    host.received.push((api.to_owned(), version));
    let id = RequestId(step.integer("request")?);
    let data = step.object("data")?;
    let listener = ListenerName::new(step.string("listener")?);
    let local_cluster_id = host.replica.config().cluster_id.clone();
    let cluster_id = match data.find("cluster_id") {
        None => Some(&*local_cluster_id),
        Some(Value::Null) => None,
        Some(string) => Some(string.as_str().ok_or("not a cluster id")?),
    };
    let now = host.now();
    let list = |name: &str| data.find(name).and_then(Value::as_array).map_or(&[][..], |it| it);
    if voter_change(api, &data, cluster_id, &listener, (host, id), random)? {
        return Ok(());
    }
    let found = partition(&data, "topics")?;
    let header =
        RequestHeader { cluster_id, is_metadata_partition: found.is_some(), version, listener };
    let partition = found.unwrap_or_else(Fields::empty);
    let i32_field = |name: &str| partition.find(name).map_or(Ok(0), integer::<i32>);
    let i64_field = |name: &str| partition.find(name).map_or(Ok(0), integer::<i64>);
    let voter = replica_key(&data, "voter_id", "")?.map(|voter| {
        let bits = partition.find("voter_directory_id").map_or(Ok(0), uuid)?;
        Ok::<_, String>(ReplicaKey::from_wire(voter.id, bits))
    });
    let voter = voter.transpose()?;
    match api {
        "VOTE" => {
            let candidate = replica_key(&partition, "replica_id", "replica_directory_id")?;
            let request = VoteRequest {
                voter,
                candidate: candidate.unwrap_or(ReplicaKey::without_directory(-1)),
                epoch: i32_field("replica_epoch")?,
                log_end: OffsetAndEpoch::new(
                    i64_field("last_offset")?,
                    i32_field("last_offset_epoch")?,
                ),
                is_pre_vote: partition.find("pre_vote") == Some(&Value::Bool(true)),
            };
            host.replica.handle_vote(id, &header, &request, random, now);
        }
        "BEGIN_QUORUM_EPOCH" => {
            let request = BeginQuorumEpochRequest {
                voter,
                leader_id: i32_field("leader_id")?,
                epoch: i32_field("leader_epoch")?,
                leader_endpoints: endpoints(list("leader_endpoints"))?,
            };
            host.replica.handle_begin_quorum_epoch(id, &header, &request, random, now);
        }
        "END_QUORUM_EPOCH" => {
            let mut candidates = Vec::new();
            let values = |name: &str| partition.find(name).and_then(Value::as_array);
            for candidate in values("preferred_candidates").into_iter().flatten() {
                let candidate = Fields::of(candidate)?;
                let key = replica_key(&candidate, "candidate_id", "candidate_directory_id")?;
                candidates.extend(key);
            }
            for candidate in values("preferred_successors").into_iter().flatten() {
                candidates.push(ReplicaKey::without_directory(integer(candidate)?));
            }
            let request = EndQuorumEpochRequest {
                leader_id: i32_field("leader_id")?,
                epoch: i32_field("leader_epoch")?,
                preferred_candidates: candidates,
                leader_endpoints: endpoints(list("leader_endpoints"))?,
            };
            host.replica.handle_end_quorum_epoch(id, &header, &request, random, now);
        }
        "FETCH" => {
            let state = data.find("replica_state").map(Fields::of).transpose()?;
            let replica = state.map_or(Ok(-1), |state| state.integer("replica_id"))?;
            let directory = partition.find("replica_directory_id").map_or(Ok(0), uuid)?;
            let fetch_offset = i64_field("fetch_offset")?;
            partition.find("log_start_offset");
            let request = FetchRecordsRequest {
                replica: ReplicaKey::from_wire(replica, directory),
                leader_epoch: i32_field("current_leader_epoch")?,
                log_end: OffsetAndEpoch::new(fetch_offset, i32_field("last_fetched_epoch")?),
                max_wait_ms: data.integer("max_wait_ms")?,
                max_bytes: 1 << 20,
                high_watermark: match partition.find("high_watermark").map(integer).transpose()? {
                    None | Some(i64::MAX) => KnownHighWatermark::Unsupported,
                    Some(known) if known < 0 => KnownHighWatermark::Unknown,
                    Some(known) => KnownHighWatermark::At(known),
                },
            };
            let batch_base = host.batch_base_offset(fetch_offset);
            host.replica.handle_fetch(id, &header, &request, batch_base, random, now);
        }
        api => return Err(format!("unknown request {api}")),
    }
    if header.is_metadata_partition {
        partition.check_all_read()?;
        data.check_all_read()?;
    }
    Ok(())
}

/// Handles `AddRaftVoter`, `RemoveRaftVoter` or `UpdateRaftVoter`. Returns false for any other API.
fn voter_change(
    api: &str,
    data: &Fields<'_>,
    cluster_id: Option<&str>,
    listener: &ListenerName,
    (host, id): (&mut Host, RequestId),
    random: &mut RecordedRandom,
) -> Result<bool, String> {
    let now = host.now();
    match api {
        "ADD_RAFT_VOTER" => {
            data.integer::<i32>("timeout_ms")?;
            let request = AddVoter {
                cluster_id,
                voter: replica_key(data, "voter_id", "voter_directory_id")?.ok_or("no voter")?,
                endpoints: endpoints(data.list("listeners")?)?,
                acknowledge: match data.find("ack_when_committed") {
                    Some(Value::Bool(false)) => Acknowledge::Appended,
                    _ => Acknowledge::Committed,
                },
            };
            host.replica.handle_add_voter(id, &request, random, now);
        }
        "REMOVE_RAFT_VOTER" => {
            let voter = replica_key(data, "voter_id", "voter_directory_id")?.ok_or("no voter")?;
            let request = RemoveVoter { cluster_id, voter };
            host.replica.handle_remove_voter(id, &request, random, now);
        }
        "UPDATE_RAFT_VOTER" => {
            let feature = data.object("k_raft_version_feature")?;
            let request = UpdateVoter {
                cluster_id,
                leader_epoch: data.integer("current_leader_epoch")?,
                voter: replica_key(data, "voter_id", "voter_directory_id")?.ok_or("no voter")?,
                endpoints: endpoints(data.list("listeners")?)?,
                min_version: feature.integer("min_supported_version")?,
                max_version: feature.integer("max_supported_version")?,
                listener: listener.clone(),
            };
            host.replica.handle_update_voter(id, &request, random, now);
        }
        _ => return Ok(false),
    }
    data.check_all_read()?;
    Ok(true)
}

fn error(fields: &Fields<'_>) -> Result<ErrorCode, String> {
    let code = fields.integer("error_code")?;
    ErrorCode::from_code(code).ok_or_else(|| format!("unknown error {code}"))
}

fn leader(fields: &Fields<'_>) -> Result<(Option<i32>, i32), String> {
    let leader_id: i32 = fields.integer("leader_id")?;
    Ok((Some(leader_id).filter(|id| *id >= 0), fields.integer("leader_epoch")?))
}

fn nodes(data: &Fields<'_>) -> Result<Vec<Node>, String> {
    let nodes = data.find("node_endpoints").and_then(Value::as_array).into_iter().flatten();
    let nodes = nodes.map(|node| {
        let node = Fields::of(node)?;
        let (id, host) = (node.integer("node_id")?, node.string("host")?);
        Ok(Node { id, host: host.into(), port: node.integer("port")? })
    });
    nodes.collect()
}

fn response_of<T>(
    data: &Fields<'_>,
    body: impl FnOnce(&Fields<'_>) -> Result<T, String>,
) -> Result<Answer<T>, String> {
    let error = error(data)?;
    let has_topics = data.find("topics").is_some();
    let found = if has_topics { partition(data, "topics")? } else { None };
    let partition = match found {
        Some(fields) => {
            let (leader_id, epoch) = leader(&fields)?;
            let code = self::error(&fields)?;
            let body = body(&fields)?;
            fields.check_all_read()?;
            Some(PartitionAnswer { error: code, leader_id, epoch, body })
        }
        None => None,
    };
    Ok(Answer { error, partition, nodes: nodes(data)? })
}

/// Delivers a response to the replica, after the poll that begins the step.
pub(super) fn response(
    step: &Fields<'_>,
    host: &mut Host,
    random: &mut RecordedRandom,
) -> Result<(), String> {
    let (_, correlation) = host.sent_request(step.integer("to")?)?;
    let data = step.object("data")?;
    let response = match step.string("api")? {
        "VOTE" => Response::Vote(response_of(&data, |fields| fields.boolean("vote_granted"))?),
        "BEGIN_QUORUM_EPOCH" => Response::BeginQuorumEpoch(response_of(&data, |_| Ok(()))?),
        "END_QUORUM_EPOCH" => Response::EndQuorumEpoch(response_of(&data, |_| Ok(()))?),
        "FETCH" => Response::Fetch(fetch_response(&data)?),
        "API_VERSIONS" => {
            data.find("api_keys");
            let features = data.find("supported_features").and_then(Value::as_array);
            let mut supported = None;
            for feature in features.into_iter().flatten() {
                let feature = Fields::of(feature)?;
                let (min, max) = (feature.integer("min_version")?, feature.integer("max_version")?);
                if feature.string("name")? == "kraft.version" {
                    supported = SupportedVersions::new(min, max).ok();
                }
            }
            Response::ApiVersions { error: error(&data)?, supported_versions: supported }
        }
        api => return Err(format!("unknown response {api}")),
    };
    data.check_all_read()?;
    host.replica.handle_response(correlation, response, random, host.now());
    Ok(())
}

fn fetch_response(data: &Fields<'_>) -> Result<Answer<FetchedRecords<Vec<LogBatch>>>, String> {
    let error = error(data)?;
    let has_responses = data.find("responses").is_some();
    let found = if has_responses { partition(data, "responses")? } else { None };
    let Some(fields) = found else {
        return Ok(Answer { error, partition: None, nodes: nodes(data)? });
    };
    let (leader_id, epoch) = leader(&fields.object("current_leader")?)?;
    let epoch_end = |name: &str| -> Result<Option<OffsetAndEpoch>, String> {
        let Some(value) = fields.find(name) else { return Ok(None) };
        let value = Fields::of(value)?;
        let end = OffsetAndEpoch::new(value.integer("end_offset")?, value.integer("epoch")?);
        Ok(Some(end).filter(|end| end.epoch >= 0 || end.offset >= 0))
    };
    let high_watermark: i64 = fields.integer("high_watermark")?;
    let batches = fields.list("records")?.iter().map(|batch| {
        let batch = Fields::of(batch)?;
        assert!(!batch.boolean("control")?, "only data comes in responses");
        Ok(LogBatch {
            base_offset: batch.integer("base_offset")?,
            last_offset: batch.integer("last_offset")?,
            epoch: batch.integer("epoch")?,
            content: BatchContent::Encoded { bytes: bytes::Bytes::new(), control: None },
        })
    });
    let body = FetchedRecords {
        high_watermark: Some(high_watermark).filter(|offset| *offset >= 0),
        log_start_offset: fields.integer("log_start_offset")?,
        diverging: epoch_end("diverging_epoch")?,
        snapshot: epoch_end("snapshot_id")?,
        records: batches.collect::<Result<_, String>>()?,
    };
    let code = self::error(&fields)?;
    fields.check_all_read()?;
    let partition = Some(PartitionAnswer { error: code, leader_id, epoch, body });
    Ok(Answer { error, partition, nodes: nodes(data)? })
}

fn directory(key: ReplicaKey) -> Value {
    uuid_string(key.directory_bits())
}

/// Returns the API name and the JSON fields of a request that the replica sends.
pub(super) fn request_value(request: &Request) -> (&'static str, Value) {
    let topics = |partition: Value| json!([{"partitions": [partition]}]);
    match request {
        Request::Vote(vote) => {
            let voter = vote.voter.expect("the request names its voter");
            let partition = json!({
                "replica_epoch": vote.epoch,
                "replica_id": vote.candidate.id,
                "replica_directory_id": directory(vote.candidate),
                "voter_directory_id": directory(voter),
                "last_offset_epoch": vote.log_end.epoch,
                "last_offset": vote.log_end.offset,
                "pre_vote": vote.is_pre_vote,
            });
            ("VOTE", json!({"voter_id": voter.id, "topics": topics(partition)}))
        }
        Request::BeginQuorumEpoch(begin) => {
            let voter = begin.voter.expect("the request names its voter");
            let partition = json!({
                "voter_directory_id": directory(voter),
                "leader_id": begin.leader_id,
                "leader_epoch": begin.epoch,
            });
            let endpoints = endpoints_value(&begin.leader_endpoints);
            let topics = topics(partition);
            let data =
                json!({"voter_id": voter.id, "topics": topics, "leader_endpoints": endpoints});
            ("BEGIN_QUORUM_EPOCH", data)
        }
        Request::EndQuorumEpoch(end) => {
            let candidates = end.preferred_candidates.iter().map(|candidate| {
                let directory = directory(*candidate);
                json!({"candidate_id": candidate.id, "candidate_directory_id": directory})
            });
            let partition = json!({
                "leader_id": end.leader_id,
                "leader_epoch": end.epoch,
                "preferred_candidates": candidates.collect::<Value>(),
            });
            let endpoints = endpoints_value(&end.leader_endpoints);
            let data = json!({"topics": topics(partition), "leader_endpoints": endpoints});
            ("END_QUORUM_EPOCH", data)
        }
        Request::Fetch(fetch) => {
            let partition = json!({
                "current_leader_epoch": fetch.leader_epoch,
                "fetch_offset": fetch.log_end.offset,
                "last_fetched_epoch": fetch.log_end.epoch,
                "log_start_offset": -1,
                "replica_directory_id": directory(fetch.replica),
                "high_watermark": match fetch.high_watermark {
                    KnownHighWatermark::At(offset) => offset,
                    KnownHighWatermark::Unknown => -1,
                    KnownHighWatermark::Unsupported => i64::MAX,
                },
            });
            let data = json!({
                "replica_state": {"replica_id": fetch.replica.id},
                "max_wait_ms": fetch.max_wait_ms,
                "topics": topics(partition),
            });
            ("FETCH", data)
        }
        Request::UpdateVoter(update) => {
            let versions = update.supported_versions;
            let data = json!({
                "current_leader_epoch": update.leader_epoch,
                "voter_id": update.voter.id,
                "voter_directory_id": directory(update.voter),
                "listeners": endpoints_value(&update.endpoints),
                "k_raft_version_feature": {
                    "min_supported_version": versions.min(),
                    "max_supported_version": versions.max(),
                },
            });
            ("UPDATE_RAFT_VOTER", data)
        }
        Request::ApiVersions => ("API_VERSIONS", json!({})),
        request => panic!("{request:?} is not part of these vectors"),
    }
}

fn response_value<T>(
    response: &Answer<T>,
    list: &str,
    body: impl FnOnce(&PartitionAnswer<T>) -> Value,
) -> Value {
    let nodes = response
        .nodes
        .iter()
        .map(|node| json!({"node_id": node.id, "host": node.host.as_str(), "port": node.port}));
    let nodes: Value = nodes.collect();
    let mut data = json!({"error_code": response.error.code(), "node_endpoints": nodes});
    let topics = match &response.partition {
        Some(partition) => json!([{"partitions": [body(partition)]}]),
        None => json!([]),
    };
    data[list] = topics;
    data
}

/// Converts a response of the replica to JSON.
pub(super) fn reply(host: &Host, request: RequestId, reply: &Reply) -> Value {
    let epoch_body = |partition: &PartitionAnswer<()>| {
        json!({
            "error_code": partition.error.code(),
            "leader_id": partition.leader_id.unwrap_or(-1),
            "leader_epoch": partition.epoch,
        })
    };
    match reply {
        Reply::Vote(response) => response_value(response, "topics", |partition| {
            json!({
                "error_code": partition.error.code(),
                "leader_id": partition.leader_id.unwrap_or(-1),
                "leader_epoch": partition.epoch,
                "vote_granted": partition.body,
            })
        }),
        Reply::BeginQuorumEpoch(response) | Reply::EndQuorumEpoch(response) => {
            response_value(response, "topics", epoch_body)
        }
        Reply::Fetch(response) => response_value(response, "responses", |partition| {
            let body = &partition.body;
            let epoch_end = |end: Option<OffsetAndEpoch>| {
                let end = end.unwrap_or(OffsetAndEpoch::new(-1, -1));
                json!({"epoch": end.epoch, "end_offset": end.offset})
            };
            json!({
                "error_code": partition.error.code(),
                "high_watermark": body.high_watermark.unwrap_or(-1),
                "log_start_offset": body.log_start_offset,
                "current_leader": {
                    "leader_id": partition.leader_id.unwrap_or(-1),
                    "leader_epoch": partition.epoch,
                },
                "diverging_epoch": epoch_end(body.diverging),
                "snapshot_id": epoch_end(body.snapshot),
                "records": body.records.map_or_else(|| json!([]), |read| host.read(read.from)),
            })
        }),
        Reply::VoterChange { result, leader } => {
            let code = result.as_ref().map_or_else(ChangeError::code, |()| ErrorCode::None).code();
            let index = usize::try_from(request.0).expect("requests are counted");
            let (api, _) = host.received.get(index).expect("the request was received");
            if api == "UPDATE_RAFT_VOTER" {
                let mut data = json!({"error_code": code});
                if let Some(leader) = leader {
                    let endpoint = leader.endpoint.as_ref();
                    data["current_leader"] = json!({
                        "leader_id": leader.id,
                        "leader_epoch": leader.epoch,
                        "host": endpoint.map_or("", |endpoint| endpoint.host.as_str()),
                        "port": endpoint.map_or(0, |endpoint| endpoint.port),
                    });
                }
                return data;
            }
            let message = match result {
                Ok(()) => Value::Null,
                Err(ChangeError::NotLeader) => json!(""),
                Err(error) => json!(error.to_string()),
            };
            json!({"error_code": code, "error_message": message})
        }
        reply => panic!("{reply:?} is not part of these vectors"),
    }
}
