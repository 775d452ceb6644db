//! Generates arbitrary requests and responses of peers, and passes them to the replica.

use super::values::snapshot_size;
use super::{Host, LISTENER, SentRequest};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::ReplicaRole;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::{
    Answer, BatchContent, BeginQuorumEpochRequest, EndQuorumEpochRequest, FetchRecordsRequest,
    FetchSnapshotRequest, FetchedRecords, FetchedSnapshot, KnownHighWatermark, LogBatch, Node,
    PartitionAnswer, Request, RequestHeader, Response, VoteRequest,
};
use kafka_coordination::kraft::voters::{Endpoint, Endpoints};

/// The highest version of any request between replicas.
const LATEST_VERSION: i16 = 18;

impl Host<'_> {
    pub(super) fn receive_request(&mut self) {
        let header = RequestHeader {
            cluster_id: if self.input.one_in_17() { Some("other") } else { Some("cluster") },
            is_metadata_partition: !self.input.one_in_17(),
            version: i16::from(self.input.byte() % 64).min(LATEST_VERSION + 1),
            listener: self.arbitrary_listener(),
        };
        let (sender, receiver, epoch) =
            (self.input.replica_key(), self.input.replica_key(), self.arbitrary_epoch());
        let voter = self.input.one_in_17().then_some(receiver);
        let leader_endpoints = self.input.endpoints(sender.id);
        self.offered_endpoints = leader_endpoints.clone();
        let request = match self.input.below(6) {
            0 | 1 => {
                let (log_end, is_pre_vote) = (self.arbitrary_log_end(), self.input.boolean());
                Request::Vote(VoteRequest { voter, candidate: sender, epoch, log_end, is_pre_vote })
            }
            2 => {
                let leader_id = sender.id;
                let request = BeginQuorumEpochRequest { voter, leader_id, epoch, leader_endpoints };
                Request::BeginQuorumEpoch(request)
            }
            3 => {
                // In a long list, each position has the backoff 0.
                let max_count = if self.input.one_in_6() { 256 } else { 4 };
                let preferred_candidates =
                    (0..self.input.below(max_count)).map(|_| self.input.replica_key()).collect();
                Request::EndQuorumEpoch(EndQuorumEpochRequest {
                    leader_id: sender.id,
                    epoch,
                    preferred_candidates,
                    leader_endpoints,
                })
            }
            4 => Request::Fetch(FetchRecordsRequest {
                replica: sender,
                leader_epoch: epoch,
                log_end: self.arbitrary_log_end(),
                max_wait_ms: self.input.i32_near(500),
                max_bytes: self.input.i32_near(1),
                high_watermark: match self.input.below(3) {
                    0 => KnownHighWatermark::Unsupported,
                    1 => KnownHighWatermark::Unknown,
                    _ => {
                        KnownHighWatermark::At(self.input.value_near(self.observed.high_watermark))
                    }
                },
            }),
            _ => Request::FetchSnapshot(FetchSnapshotRequest {
                replica: sender,
                leader_epoch: epoch,
                snapshot: self.replica.log().latest_snapshot().unwrap_or(OffsetAndEpoch::BOOTSTRAP),
                position: self.input.value_near(0),
                max_bytes: self.input.i32_near(10),
            }),
        };
        self.pass_request(&header, &request);
    }

    /// Acts as healthy peers, since arbitrary ones seldom let a leader commit: the voters elect the
    /// replica, and fetch its whole log.
    pub(super) fn support_leadership(&mut self) {
        for _ in 0..4 {
            if self.replica.role() != ReplicaRole::Leader {
                self.now = self.now.max(self.replica.next_deadline().unwrap_or(self.now));
            }
            self.tick();
            let is_vote = |it: &mut SentRequest| matches!(it.1, Request::Vote(_));
            for (correlation, ..) in self.sent.extract_if(.., is_vote).collect::<Vec<_>>() {
                let (error, epoch) = (ErrorCode::None, self.replica.epoch());
                let partition = Some(PartitionAnswer { error, leader_id: None, epoch, body: true });
                let response = Response::Vote(Answer { error, partition, nodes: Vec::new() });
                self.replica.handle_response(correlation, response, &mut self.input, self.now);
                self.execute_effects();
            }
            self.complete_operation();
            self.execute_effects();
            self.check();
        }
        for replica in self.replica.control_log().voters().clone().keys() {
            let (cluster_id, version) = (None, LATEST_VERSION);
            let listener = self.arbitrary_listener();
            let header =
                RequestHeader { cluster_id, is_metadata_partition: true, version, listener };
            let request = Request::Fetch(FetchRecordsRequest {
                replica,
                leader_epoch: self.replica.epoch(),
                log_end: self.replica.log().end(),
                max_wait_ms: 400,
                max_bytes: 5,
                high_watermark: KnownHighWatermark::Unsupported,
            });
            self.pass_request(&header, &request);
            self.execute_effects();
        }
    }

    /// Acts as a new leader whose responses have arbitrary content and no error. It stops at a
    /// truncation or a snapshot, and an election may then begin before the host has completed that.
    pub(super) fn lead_replica(&mut self) {
        let (cluster_id, version, listener) = (None, LATEST_VERSION, self.config.listener.clone());
        let header = RequestHeader { cluster_id, is_metadata_partition: true, version, listener };
        let (voter, leader_id, epoch) = (None, 2, self.replica.epoch() + 1);
        let leader_endpoints = Endpoints::new([Endpoint::new(LISTENER, "leader", 1)]);
        self.offered_endpoints = leader_endpoints.clone();
        let begin = BeginQuorumEpochRequest { voter, leader_id, epoch, leader_endpoints };
        self.pass_request(&header, &Request::BeginQuorumEpoch(begin));
        for _ in 0..=self.input.below(6) {
            self.execute_effects();
            self.check();
            self.complete_operation();
            self.tick();
            self.respond_as_leader(leader_id, epoch);
            self.execute_effects();
            self.check();
            if self.is_log_change_pending() {
                break;
            }
        }
        if !self.input.one_in_6() {
            let (candidate, epoch) = (self.input.replica_key(), epoch + 1);
            // A granted vote would restart the election timeout, so this candidate's log is empty.
            let log_end = OffsetAndEpoch::new(0, 0);
            let vote = VoteRequest { voter, candidate, epoch, log_end, is_pre_vote: false };
            self.pass_request(&header, &Request::Vote(vote));
            self.execute_effects();
            self.check();
            self.complete_operation();
        }
    }

    /// Responds to the last request, if that is a fetch. A snapshot has one part.
    fn respond_as_leader(&mut self, leader_id: i32, epoch: i32) {
        fn answer<T>(leader_id: i32, epoch: i32, body: T) -> Answer<T> {
            let (error, leader_id) = (ErrorCode::None, Some(leader_id));
            let partition = Some(PartitionAnswer { error, leader_id, epoch, body });
            Answer { error, partition, nodes: Vec::new() }
        }
        let Some((correlation, request, ..)) = self.sent.last().cloned() else { return };
        let response = match request {
            Request::Fetch(_) => {
                Response::Fetch(answer(leader_id, epoch, self.random_fetch_body()))
            }
            Request::FetchSnapshot(FetchSnapshotRequest { snapshot, position, .. }) => {
                let bytes = Bytes::from_static(&[0]);
                let body = FetchedSnapshot { snapshot, size: position + 1, position, bytes };
                Response::FetchSnapshot(answer(leader_id, epoch, body))
            }
            _ => return,
        };
        self.sent.pop();
        self.replica.handle_response(correlation, response, &mut self.input, self.now);
    }

    fn pass_request(&mut self, header: &RequestHeader<'_>, request: &Request) {
        let id =
            self.new_request_id(Some(request.clone()), header.version, header.listener.clone());
        let fetch_offset =
            if let Request::Fetch(fetch) = request { fetch.log_end.offset } else { 0 };
        let contains_offset =
            |batch: &&LogBatch| (batch.base_offset..=batch.last_offset).contains(&fetch_offset);
        let batch = self.disk.log.iter().find(contains_offset);
        let base = batch.map_or(fetch_offset, |batch| batch.base_offset);
        let is_value = header.is_metadata_partition
            && header.version >= LATEST_VERSION
            && header.listener == self.config.listener
            && base == fetch_offset;
        if let Some(cluster_id) = header.cluster_id.filter(|_| is_value && self.passes_values) {
            return self.pass_value(id, cluster_id, request);
        }
        let (replica, random, now) = (&mut self.replica, &mut self.input, self.now);
        match request {
            Request::Vote(vote) => replica.handle_vote(id, header, vote, random, now),
            Request::BeginQuorumEpoch(begin) => {
                replica.handle_begin_quorum_epoch(id, header, begin, random, now);
            }
            Request::EndQuorumEpoch(end) => {
                replica.handle_end_quorum_epoch(id, header, end, random, now);
            }
            Request::Fetch(fetch) => replica.handle_fetch(id, header, fetch, base, random, now),
            Request::FetchSnapshot(fetch) => {
                let size = snapshot_size(fetch.snapshot);
                replica.handle_fetch_snapshot(id, header, fetch, size, random, now);
            }
            other => panic!("{other:?} has no header"),
        }
    }

    pub(super) fn random_response<T>(&mut self, body: T) -> Answer<T> {
        let (epoch, error) = (self.arbitrary_epoch(), self.input.error());
        let known_leader = self.replica.leader_id();
        let leader_id = match self.input.byte() {
            0..150 => known_leader,
            150..200 => None,
            _ => Some(self.input.node_id()),
        };
        let other = self.input.one_in_6().then(|| Node { id: -7, host: "other".into(), port: 2 });
        let endpoint = self.input.boolean().then(|| Endpoint::new(LISTENER, "n", 1));
        let leader = leader_id.zip(endpoint);
        let nodes =
            other.into_iter().chain(leader.iter().map(|(id, it)| Node::at(*id, it))).collect();
        self.offered_endpoints = Endpoints::new(leader.map(|(_, endpoint)| endpoint));
        let partition =
            (!self.input.one_in_17()).then_some(PartitionAnswer { error, leader_id, epoch, body });
        let error = if self.input.one_in_17() { self.input.error() } else { ErrorCode::None };
        Answer { error, partition, nodes }
    }

    pub(super) fn respond(&mut self) {
        // Some requests get two responses, or a late response.
        let is_stale = self.input.one_in_17();
        let (sent, stale_requests) = (&mut self.sent, &mut self.stale_requests);
        let requests = if is_stale { &mut *stale_requests } else { sent };
        if requests.is_empty() {
            return;
        }
        let (correlation, request, ..) = requests.remove(self.input.below(requests.len()));
        stale_requests.push((correlation, request.clone(), self.now, 0));
        stale_requests.truncate(8);
        let response = match request {
            _ if self.input.one_in_17() => Response::Failed(match self.input.below(3) {
                0 => ErrorCode::UnsupportedVersion,
                1 => ErrorCode::BrokerNotAvailable,
                _ => ErrorCode::NetworkException,
            }),
            Request::Vote(_) => {
                let granted = self.input.byte() > 50;
                Response::Vote(self.random_response(granted))
            }
            Request::BeginQuorumEpoch(_) => Response::BeginQuorumEpoch(self.random_response(())),
            Request::EndQuorumEpoch(_) => Response::EndQuorumEpoch(self.random_response(())),
            Request::Fetch(_) => {
                let fetched = self.random_fetch_body();
                Response::Fetch(self.random_response(fetched))
            }
            Request::FetchSnapshot(fetch) => {
                let bytes = Bytes::from(vec![0; self.input.below(4)]);
                let remaining_bytes = i64::from(self.input.byte() % 2) * self.input.value_near(3);
                let length = i64::try_from(bytes.len()).expect("few");
                let body = FetchedSnapshot {
                    snapshot: if self.input.one_in_17() {
                        self.arbitrary_log_end()
                    } else {
                        fetch.snapshot
                    },
                    size: (fetch.position + length).saturating_add(remaining_bytes),
                    position: if self.input.one_in_17() { 7 } else { fetch.position },
                    bytes,
                };
                Response::FetchSnapshot(self.random_response(body))
            }
            Request::UpdateVoter(_) => {
                let result = self.random_response(());
                let Some(partition) = result.partition else { return };
                let PartitionAnswer { error, leader_id, epoch, .. } = partition;
                let leader_endpoints = self.input.endpoints(leader_id.unwrap_or(2));
                self.offered_endpoints = leader_endpoints.clone();
                Response::UpdateVoter { error, leader_id, epoch, leader_endpoints }
            }
            Request::AddVoter(_) | Request::RemoveVoter(_) => {
                Response::VoterChange(self.input.error())
            }
            _ => Response::ApiVersions {
                error: self.input.error(),
                supported_versions: self.input.boolean().then(|| self.input.supported_versions()),
            },
        };
        self.replica.handle_response(correlation, response, &mut self.input, self.now);
    }

    pub(super) fn random_fetch_body(&mut self) -> FetchedRecords<Vec<LogBatch>> {
        let mut base_offset = self.replica.log().end_offset();
        let epoch = self.replica.epoch();
        let records = (0..self.input.below(4)).map(|_| {
            let control = self.input.boolean().then(|| self.input.control_records());
            let count = match &control {
                Some(control) => i64::try_from(control.len()).expect("few"),
                None => 1 + i64::from(self.input.byte() % 4),
            };
            let base = if self.input.one_in_17() {
                self.input.value_near(base_offset)
            } else {
                base_offset
            };
            let last_offset = base.saturating_add(count - 1);
            let is_invalid = self.input.one_in_17();
            let last_offset =
                if is_invalid { self.input.value_near(last_offset) } else { last_offset };
            base_offset = last_offset.saturating_add(1);
            let bytes = Bytes::new();
            let content = BatchContent::Encoded { bytes, control };
            LogBatch { base_offset: base, last_offset, epoch: self.input.i32_near(epoch), content }
        });
        let records = records.collect();
        FetchedRecords {
            high_watermark: self.input.boolean().then(|| {
                let high_watermark = self.replica.log().high_watermark();
                let end = self.replica.log().end_offset();
                if self.input.boolean() {
                    self.input.value_near(high_watermark)
                } else {
                    self.input.value_near(end)
                }
            }),
            log_start_offset: self.input.value_near(0),
            diverging: self.input.one_in_6().then(|| self.arbitrary_log_end()),
            snapshot: self.input.one_in_6().then(|| {
                let ahead = self.arbitrary_log_end();
                OffsetAndEpoch::new(ahead.offset.saturating_add(9), ahead.epoch)
            }),
            records,
        }
    }
}
