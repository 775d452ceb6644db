//! Passes requests as values, and checks the responses that `Reply::into_response` makes.

use super::Host;
use super::disk::control_records;
use bytes::Bytes;
use kafka_coordination::kraft::log::{OffsetAndEpoch, encode_log_batch};
use kafka_coordination::kraft::message::{
    Answer, BatchContent, FetchedRecords, FetchedSnapshot, LogBatch, PartitionAnswer, Request,
    Response,
};
use kafka_coordination::kraft::voters::Endpoints;
use kafka_coordination::kraft::{ReplicaEffect, Reply};
use kafka_coordination::{ErrorCode, RequestId, Timestamp};

/// The size of a snapshot in bytes. It differs between snapshots.
pub(super) const fn snapshot_size(snapshot: OffsetAndEpoch) -> Option<u64> {
    if snapshot.offset % 4 == 3 { None } else { Some(9 + snapshot.offset.unsigned_abs() % 4) }
}

impl Host<'_> {
    pub(super) fn pass_value(&mut self, id: RequestId, cluster_id: &str, request: &Request) {
        let (random, now) = (&mut self.input, self.now);
        self.replica.handle_request(id, cluster_id, request, snapshot_size, random, now);
    }

    /// Only `handle_request` takes this request.
    pub(super) fn receive_api_versions(&mut self) {
        let request =
            self.new_request_id(Some(Request::ApiVersions), 0, self.config.listener.clone());
        let is_same_cluster = !self.input.one_in_6();
        let cluster_id = if is_same_cluster { "cluster" } else { "other" };
        let effects_before = self.effects.len();
        self.pass_value(request, cluster_id, &Request::ApiVersions);
        self.execute_effects();
        let quorum = &self.config.quorum;
        let may_be_added =
            is_same_cluster && self.config.can_become_voter && quorum.local_id.is_some();
        let reply = Reply::ApiVersions {
            error: if is_same_cluster { ErrorCode::None } else { ErrorCode::InconsistentClusterId },
            supported_versions: may_be_added.then_some(quorum.supported_versions),
        };
        assert_eq!(self.effects[effects_before..], [ReplicaEffect::Reply { request, reply }]);
    }

    /// The response has all fields of the reply, and what the host has read for it.
    pub(super) fn check_response(&self, reply: Reply) {
        let (mut stored, mut to_read) = (Vec::new(), (None, None));
        let expected = match reply.clone() {
            Reply::Vote(it) => Response::Vote(it),
            Reply::BeginQuorumEpoch(it) => Response::BeginQuorumEpoch(it),
            Reply::EndQuorumEpoch(it) => Response::EndQuorumEpoch(it),
            Reply::Fetch(it) => Response::Fetch(with_body(it, |body| {
                let FetchedRecords {
                    high_watermark, log_start_offset, diverging, snapshot, ..
                } = body;
                to_read.0 = body.records;
                let records = body.records.map(|it| self.read(it.from, &mut stored));
                let records = records.unwrap_or_default();
                FetchedRecords { high_watermark, log_start_offset, diverging, snapshot, records }
            })),
            Reply::FetchSnapshot(it) => Response::FetchSnapshot(with_body(it, |body| {
                let FetchedSnapshot { snapshot, size, position, bytes } = body;
                to_read.1 = bytes;
                stored.resize(bytes.map_or(0, |it| it.length), 7);
                FetchedSnapshot { snapshot, size, position, bytes: stored.clone().into() }
            })),
            Reply::VoterChange { result, leader } => {
                let error = result.err().map_or(ErrorCode::None, |it| it.code());
                leader.map_or(Response::VoterChange(error), |it| Response::UpdateVoter {
                    error,
                    leader_id: (it.id >= 0).then_some(it.id),
                    epoch: it.epoch,
                    leader_endpoints: Endpoints::new(it.endpoint),
                })
            }
            Reply::ApiVersions { error, supported_versions } => {
                Response::ApiVersions { error, supported_versions }
            }
            other => panic!("{other:?} is not known"),
        };
        assert_eq!((reply.records_to_read(), reply.snapshot_to_read()), to_read);
        assert_eq!(reply.into_response(stored.into()), Ok(expected));
    }

    /// Encodes up to three batches into `stored`, and returns them as a fetcher must get them. The
    /// fetched batches of this host have no bytes, so it stops at the first of them.
    fn read(&self, from: i64, stored: &mut Vec<u8>) -> Vec<LogBatch> {
        let batches = self.disk.log.iter().filter(|batch| batch.last_offset >= from).take(3);
        let own = batches.take_while(|it| !matches!(it.content, BatchContent::Encoded { .. }));
        let encode = |batch: &LogBatch| {
            let start = stored.len();
            encode_log_batch(batch, Timestamp::from_millis(0), stored).expect("a leader's batch");
            let bytes = Bytes::copy_from_slice(&stored[start..]);
            let control = control_records(batch).map(<[_]>::to_vec);
            let encoded = LogBatch { content: BatchContent::Encoded { bytes, control }, ..*batch };
            let values = if let BatchContent::Records(it) = &batch.content { &it[..] } else { &[] };
            assert_eq!(batch.values().as_deref(), Ok(values));
            assert_eq!(encoded.values().as_deref(), Ok(values));
            encoded
        };
        own.map(encode).collect()
    }
}

fn with_body<T, U>(response: Answer<T>, convert: impl FnOnce(T) -> U) -> Answer<U> {
    let partition = response.partition.map(|PartitionAnswer { error, leader_id, epoch, body }| {
        PartitionAnswer { error, leader_id, epoch, body: convert(body) }
    });
    Answer { error: response.error, partition, nodes: response.nodes }
}
