//! Passes requests to a replica, and converts each `Reply` of the replica to the `Response` that
//! its peer receives.

use crate::buggy_replica::high_watermark_ignoring_epoch_start;
use crate::disk::control_records;
use crate::injected_bug::InjectedBug;
use crate::node::{LISTENER, Node, Release};
use crate::rng::Rng;
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Acknowledge, AddVoter, Answer, BatchContent, FetchedRecords, FetchedSnapshot,
    KnownHighWatermark, LogBatch, PartitionAnswer, RemoveVoter, Request, RequestHeader, Response,
    UpdateVoter,
};
use kafka_coordination::kraft::voters::{Endpoints, ListenerName, ReplicaKey};
use kafka_coordination::kraft::{ChangeError, Reply};

/// The size of every snapshot in bytes. The bytes are dummies: the cluster looks up the content by
/// snapshot id.
pub(crate) const SNAPSHOT_SIZE: usize = 2_500;

/// Passes a request to a replica. Returns the response if the host handles the request itself
/// (`ApiVersions`).
pub(crate) fn dispatch_request(
    node: &mut Node,
    id: RequestId,
    request: &Request,
    release: Release,
    now: i64,
) -> Option<Response> {
    let clock = node.clock(now);
    let listener = ListenerName::new(LISTENER);
    let header = RequestHeader {
        cluster_id: Some("cluster"),
        is_metadata_partition: true,
        version: match (release, request) {
            (Release::ThisCrate | Release::LatestKafka, _) => 18,
            (Release::WithoutPreVotes, _) => 17,
            (Release::WithoutDirectoryIds, Request::Fetch(_)) => 16,
            (Release::WithoutDirectoryIds, _) => 0,
        },
        listener: listener.clone(),
    };
    let (behaves_like_kafka, rejects_pre_votes) =
        (node.behaves_like_kafka(), node.rejects_pre_votes());
    let random = &mut node.random;
    let replica = node.replica.as_mut().expect("node is up");
    match request {
        Request::Vote(vote) => {
            let mut vote = vote.clone();
            if rejects_pre_votes && vote.is_pre_vote && vote.epoch == replica.epoch() {
                // Kafka rejects this pre-vote. An empty candidate log makes the crate reject it
                // too.
                vote.log_end = OffsetAndEpoch::new(0, 0);
            }
            replica.handle_vote(id, &header, &vote, random, clock);
        }
        Request::BeginQuorumEpoch(begin) => {
            replica.handle_begin_quorum_epoch(id, &header, begin, random, clock);
        }
        Request::EndQuorumEpoch(end) => {
            replica.handle_end_quorum_epoch(id, &header, end, random, clock);
        }
        Request::Fetch(fetch) => {
            let offset = fetch.log_end.offset;
            let base_offset = node.disk.batch_at(offset).map_or(offset, |batch| batch.base_offset);
            let mut fetch = fetch.clone();
            if behaves_like_kafka && fetch.leader_epoch > replica.epoch() {
                // Kafka only rejects this fetch, and keeps its epoch. The crate's leader does the
                // same if the fetcher's log is ahead of its own.
                fetch.log_end = OffsetAndEpoch::new(i64::MAX, fetch.leader_epoch);
            }
            replica.handle_fetch(id, &header, &fetch, base_offset, random, clock);
        }
        Request::FetchSnapshot(fetch) => {
            let size = node.disk.snapshots.get(&fetch.snapshot).map(|_| SNAPSHOT_SIZE as u64);
            replica.handle_fetch_snapshot(id, &header, fetch, size, random, clock);
        }
        Request::UpdateVoter(update) => {
            let request = UpdateVoter {
                cluster_id: None,
                leader_epoch: update.leader_epoch,
                voter: update.voter,
                endpoints: update.endpoints.clone(),
                min_version: update.supported_versions.min(),
                max_version: update.supported_versions.max(),
                listener,
            };
            replica.handle_update_voter(id, &request, random, clock);
        }
        Request::AddVoter(add) => {
            let request = AddVoter {
                cluster_id: None,
                voter: add.voter,
                endpoints: add.endpoints.clone(),
                acknowledge: Acknowledge::Appended,
            };
            replica.handle_add_voter(id, &request, random, clock);
        }
        Request::RemoveVoter(voter) => {
            let request = RemoveVoter { cluster_id: None, voter: *voter };
            replica.handle_remove_voter(id, &request, random, clock);
        }
        Request::ApiVersions => {
            return Some(Response::ApiVersions {
                error: ErrorCode::None,
                supported_versions: Some(node.config.quorum.supported_versions),
            });
        }
        request => panic!("{request:?} is not known"),
    }
    None
}

/// Converts a request to a version that both sides support; `None` if that version cannot express
/// it.
pub(crate) fn downgraded(request: Request, release: Release) -> Option<Request> {
    let without_directory_id = |key: ReplicaKey| ReplicaKey::without_directory(key.id);
    Some(match (release, request) {
        (Release::ThisCrate | Release::LatestKafka, request) => request,
        (_, Request::Vote(vote)) if vote.is_pre_vote => return None,
        (_, Request::Fetch(mut fetch)) => {
            fetch.high_watermark = KnownHighWatermark::Unsupported;
            if release == Release::WithoutDirectoryIds {
                fetch.replica = without_directory_id(fetch.replica);
            }
            Request::Fetch(fetch)
        }
        // Kafka omits the leader's endpoints, although the version has the field.
        (Release::WithoutPreVotes, Request::EndQuorumEpoch(mut end)) => {
            end.leader_endpoints = Endpoints::empty();
            Request::EndQuorumEpoch(end)
        }
        (Release::WithoutPreVotes, request) => request,
        (Release::WithoutDirectoryIds, Request::Vote(mut vote)) => {
            (vote.voter, vote.candidate) = (None, without_directory_id(vote.candidate));
            Request::Vote(vote)
        }
        (Release::WithoutDirectoryIds, Request::BeginQuorumEpoch(mut begin)) => {
            (begin.voter, begin.leader_endpoints) = (None, Endpoints::empty());
            Request::BeginQuorumEpoch(begin)
        }
        (Release::WithoutDirectoryIds, Request::EndQuorumEpoch(mut end)) => {
            end.leader_endpoints = Endpoints::empty();
            end.preferred_candidates.iter_mut().for_each(|key| *key = without_directory_id(*key));
            Request::EndQuorumEpoch(end)
        }
        (Release::WithoutDirectoryIds, Request::FetchSnapshot(mut fetch)) => {
            fetch.replica = without_directory_id(fetch.replica);
            Request::FetchSnapshot(fetch)
        }
        (Release::WithoutDirectoryIds, _) => return None,
    })
}

/// Injects a random top-level or partition-level error into a response.
pub(crate) fn inject_error(response: &mut Response, rng: &mut Rng) {
    const INJECTED_ERRORS: [ErrorCode; 5] = [
        ErrorCode::InvalidRequest,
        ErrorCode::BrokerNotAvailable,
        ErrorCode::InvalidVoterKey,
        ErrorCode::UnknownServerError,
        ErrorCode::UnsupportedVersion,
    ];
    fn set_error<T>(result: &mut Answer<T>, injected_error: ErrorCode, is_top_level: bool) {
        match result.partition.as_mut().filter(|_| !is_top_level) {
            Some(partition) => partition.error = injected_error,
            None => *result = Answer::failed(injected_error),
        }
    }
    let (injected_error, is_top_level) =
        (INJECTED_ERRORS[rng.below(INJECTED_ERRORS.len())], rng.chance(300));
    match response {
        Response::Vote(result) => set_error(result, injected_error, is_top_level),
        Response::BeginQuorumEpoch(result) | Response::EndQuorumEpoch(result) => {
            set_error(result, injected_error, is_top_level);
        }
        Response::Fetch(result) => set_error(result, injected_error, is_top_level),
        Response::FetchSnapshot(result) => set_error(result, injected_error, is_top_level),
        Response::UpdateVoter { error, .. } => *error = injected_error,
        _ => {}
    }
}

/// Returns the batch in encoded form, as a fetch response carries it.
fn encoded(batch: &LogBatch) -> LogBatch {
    let bytes = match &batch.content {
        BatchContent::Records(values) => Bytes::from(values.concat()),
        BatchContent::Control(_) => Bytes::new(),
        BatchContent::Encoded { bytes, .. } => bytes.clone(),
    };
    let control = control_records(batch).map(<[_]>::to_vec);
    LogBatch { content: BatchContent::Encoded { bytes, control }, ..batch.clone() }
}

fn with_body<T, U>(response: Answer<T>, body: impl FnOnce(T) -> U) -> Answer<U> {
    let partition = response.partition.map(|partition| {
        let PartitionAnswer { error, leader_id, epoch, body: old } = partition;
        PartitionAnswer { error, leader_id, epoch, body: body(old) }
    });
    Answer { error: response.error, partition, nodes: response.nodes }
}

fn error_code(result: &Result<(), ChangeError>) -> ErrorCode {
    result.as_ref().map_or_else(ChangeError::code, |()| ErrorCode::None)
}

/// Converts a `Reply` to a `Response`, by reading the records or snapshot bytes that it refers to.
pub(crate) fn response(
    node: &Node,
    request: &Request,
    reply: Reply,
    bug: Option<InjectedBug>,
    max_batches: usize,
    rng: &mut Rng,
) -> Response {
    match reply {
        Reply::Vote(mut response) => {
            if let Some(partition) = &mut response.partition {
                let grants =
                    bug == Some(InjectedBug::AlwaysGrantsVotes) && partition.error.is_none();
                partition.body |= grants;
            }
            Response::Vote(response)
        }
        Reply::BeginQuorumEpoch(response) => Response::BeginQuorumEpoch(response),
        Reply::EndQuorumEpoch(response) => Response::EndQuorumEpoch(response),
        Reply::Fetch(response) => Response::Fetch(with_body(response, |body| {
            let max_batches = 1 + rng.below(max_batches);
            let records = body.records.map_or_else(Vec::new, |read| {
                node.disk.batches_from(read.from).iter().take(max_batches).map(encoded).collect()
            });
            let mut high_watermark = body.high_watermark;
            if bug == Some(InjectedBug::CommitsEarlierEpochs) {
                high_watermark =
                    high_watermark.or_else(|| high_watermark_ignoring_epoch_start(node));
            }
            if bug == Some(InjectedBug::InflatesHighWatermark) && high_watermark.is_some() {
                high_watermark = Some(node.disk.end_offset());
            }
            let FetchedRecords { log_start_offset, diverging, snapshot, .. } = body;
            FetchedRecords { high_watermark, log_start_offset, diverging, snapshot, records }
        })),
        Reply::FetchSnapshot(response) => Response::FetchSnapshot(with_body(response, |body| {
            let length = body.bytes.map_or(0, |read| read.length);
            let FetchedSnapshot { snapshot, size, position, .. } = body;
            FetchedSnapshot { snapshot, size, position, bytes: Bytes::from(vec![7; length]) }
        })),
        Reply::VoterChange { result, leader } => match request {
            Request::AddVoter(_) | Request::RemoveVoter(_) => {
                Response::VoterChange(error_code(&result))
            }
            _ => {
                let leader = leader.expect("the response to an update names the leader");
                Response::UpdateVoter {
                    error: error_code(&result),
                    leader_id: Some(leader.id).filter(|id| *id >= 0),
                    epoch: leader.epoch,
                    leader_endpoints: leader
                        .endpoint
                        .map_or_else(Endpoints::empty, |endpoint| Endpoints::new([endpoint])),
                }
            }
        },
        reply => panic!("{reply:?} is not known"),
    }
}

/// Summarises a request for the trace.
pub(crate) fn summary(request: &Request) -> String {
    match request {
        Request::Vote(vote) => {
            let kind = if vote.is_pre_vote { "pre-vote" } else { "vote" };
            let OffsetAndEpoch { offset, epoch } = vote.log_end;
            format!("{kind} in epoch {}, log ends at {offset} in {epoch}", vote.epoch)
        }
        Request::Fetch(fetch) => {
            let OffsetAndEpoch { offset, epoch } = fetch.log_end;
            let known = match fetch.high_watermark {
                KnownHighWatermark::At(known) => known,
                KnownHighWatermark::Unknown | KnownHighWatermark::Unsupported => -1,
            };
            format!("fetch in epoch {} from {offset} in {epoch}, knows {known}", fetch.leader_epoch)
        }
        Request::BeginQuorumEpoch(begin) => format!("begin epoch {}", begin.epoch),
        Request::EndQuorumEpoch(end) => format!("end epoch {}", end.epoch),
        request => format!("{request:?}"),
    }
}
