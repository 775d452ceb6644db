//! Requests and responses between replicas, for a host that passes messages as values.

use super::Replica;
use crate::error_code::ErrorCode;
use crate::kraft::effect::{ReadRecords, ReadSnapshot, Reply};
use crate::kraft::log::{BatchError, OffsetAndEpoch, decode_log_batches};
use crate::kraft::message::{
    Acknowledge, AddVoter, Answer, FetchedRecords, FetchedSnapshot, PartitionAnswer, RemoveVoter,
    Request, RequestHeader, Response, UpdateVoter,
};
use crate::kraft::voter_changes::{ChangeError, CurrentLeader};
use crate::kraft::voters::Endpoints;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use bytes::Bytes;

impl Replica {
    /// Handles the request of another replica's [`Send`](crate::kraft::ReplicaEffect::Send). A
    /// [`Reply`](crate::kraft::ReplicaEffect::Reply) with this `id` follows, at once or later.
    ///
    /// `sender_cluster_id` is the [`cluster_id`](crate::kraft::ReplicaConfig::cluster_id) of the
    /// sender, so send it with each request. `snapshot_size` returns the size in bytes of a stored
    /// snapshot, or `None` if there is no such snapshot. It is called only for `FetchSnapshot`.
    ///
    /// For a request that arrives in Kafka's protocol, `wire::kraft::Asked::pass_to` does the same.
    /// The handler of each API, such as [`handle_vote`](Self::handle_vote), documents its rules and
    /// its cost.
    pub fn handle_request(
        &mut self,
        id: RequestId,
        sender_cluster_id: &str,
        request: &Request,
        snapshot_size: impl FnOnce(OffsetAndEpoch) -> Option<u64>,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        let cluster_id = Some(sender_cluster_id);
        let listener = self.config.listener.clone();
        // A value has all fields of the latest version.
        let version = i16::MAX;
        let header = RequestHeader { cluster_id, is_metadata_partition: true, version, listener };
        match request {
            Request::Vote(vote) => self.handle_vote(id, &header, vote, random, now),
            Request::BeginQuorumEpoch(begin) => {
                self.handle_begin_quorum_epoch(id, &header, begin, random, now);
            }
            Request::EndQuorumEpoch(end) => {
                self.handle_end_quorum_epoch(id, &header, end, random, now);
            }
            // A replica appends whole batches, so it fetches from the base offset of one.
            Request::Fetch(fetch) => {
                self.handle_fetch(id, &header, fetch, fetch.log_end.offset, random, now);
            }
            Request::FetchSnapshot(fetch) => {
                let size = snapshot_size(fetch.snapshot);
                self.handle_fetch_snapshot(id, &header, fetch, size, random, now);
            }
            Request::UpdateVoter(update) => {
                let update = UpdateVoter {
                    cluster_id,
                    leader_epoch: update.leader_epoch,
                    voter: update.voter,
                    endpoints: update.endpoints.clone(),
                    min_version: update.supported_versions.min(),
                    max_version: update.supported_versions.max(),
                    listener: header.listener,
                };
                self.handle_update_voter(id, &update, random, now);
            }
            Request::AddVoter(add) => {
                let add = AddVoter {
                    cluster_id,
                    voter: add.voter,
                    endpoints: add.endpoints.clone(),
                    acknowledge: Acknowledge::Appended,
                };
                self.handle_add_voter(id, &add, random, now);
            }
            &Request::RemoveVoter(voter) => {
                self.handle_remove_voter(id, &RemoveVoter { cluster_id, voter }, random, now);
            }
            // The leader sends this before it adds a voter.
            Request::ApiVersions => self.run_handler(now, random, |replica, _| {
                let error = replica.check_header(&header).unwrap_or(ErrorCode::None);
                // A replica that only observes does not flush its records, and must not be added.
                let may_be_added = error.is_none() && replica.config.may_vote();
                let supported_versions =
                    may_be_added.then_some(replica.config.quorum.supported_versions);
                replica.reply(id, Reply::ApiVersions { error, supported_versions });
                Ok(())
            }),
        }
    }
}

impl Reply {
    /// The records that the host has to read from its log for this response, if any.
    #[must_use = "the response must have these records"]
    pub fn records_to_read(&self) -> Option<ReadRecords> {
        let Self::Fetch(response) = self else { return None };
        response.partition.as_ref()?.body.records
    }

    /// The part of a snapshot that the host has to read for this response, if any.
    #[must_use = "the response must have this part of the snapshot"]
    pub fn snapshot_to_read(&self) -> Option<ReadSnapshot> {
        let Self::FetchSnapshot(response) = self else { return None };
        response.partition.as_ref()?.body.bytes
    }

    /// Converts the reply to the response that the sender of the request passes to
    /// [`Replica::handle_response`].
    ///
    /// `bytes` is what the host has read for [`records_to_read`](Self::records_to_read) or
    /// [`snapshot_to_read`](Self::snapshot_to_read). It is empty if both are `None`. The response
    /// shares that buffer. O(bytes).
    ///
    /// # Errors
    /// The records are corrupt.
    pub fn into_response(self, bytes: Bytes) -> Result<Response, BatchError> {
        Ok(match self {
            Self::Vote(response) => Response::Vote(response),
            Self::BeginQuorumEpoch(response) => Response::BeginQuorumEpoch(response),
            Self::EndQuorumEpoch(response) => Response::EndQuorumEpoch(response),
            Self::Fetch(response) => {
                let records = decode_log_batches(&bytes).collect::<Result<_, _>>()?;
                Response::Fetch(map_body(response, |body| FetchedRecords {
                    high_watermark: body.high_watermark,
                    log_start_offset: body.log_start_offset,
                    diverging: body.diverging,
                    snapshot: body.snapshot,
                    records,
                }))
            }
            Self::FetchSnapshot(response) => Response::FetchSnapshot(map_body(response, |body| {
                let FetchedSnapshot { snapshot, size, position, .. } = body;
                FetchedSnapshot { snapshot, size, position, bytes }
            })),
            Self::VoterChange { result, leader } => {
                let error = result.as_ref().map_or_else(ChangeError::code, |()| ErrorCode::None);
                leader.map_or(Response::VoterChange(error), |it| update_voter_response(error, it))
            }
            Self::ApiVersions { error, supported_versions } => {
                Response::ApiVersions { error, supported_versions }
            }
        })
    }
}

fn map_body<T, U>(response: Answer<T>, map: impl FnOnce(T) -> U) -> Answer<U> {
    let Answer { error, partition, nodes } = response;
    let partition = partition.map(|PartitionAnswer { error, leader_id, epoch, body }| {
        PartitionAnswer { error, leader_id, epoch, body: map(body) }
    });
    Answer { error, partition, nodes }
}

fn update_voter_response(error: ErrorCode, leader: CurrentLeader) -> Response {
    let CurrentLeader { id, epoch, endpoint } = leader;
    let leader_id = (id >= 0).then_some(id);
    Response::UpdateVoter { error, leader_id, epoch, leader_endpoints: Endpoints::new(endpoint) }
}
