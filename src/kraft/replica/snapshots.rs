//! Snapshots: sent by a leader, received by a follower, created by the state machine.

use super::mistakes::Call;
use super::{Fatal, Replica};
use crate::error_code::ErrorCode;
use crate::events::{debug, info};
use crate::kraft::effect::{ReadSnapshot, ReplicaEffect, Reply};
use crate::kraft::epoch::ReplicaRole;
use crate::kraft::log::{ControlRecord, LogPosition, OffsetAndEpoch};
use crate::kraft::message::{
    Answer, FetchSnapshotRequest, FetchedSnapshot, PartitionAnswer, RequestHeader,
};
use crate::kraft::voter_changes::Connection;
use crate::random::Random;
use crate::request_id::RequestId;
use crate::time::Monotonic;
use alloc::vec::Vec;
use bytes::Bytes;

/// A snapshot that is being downloaded from the leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotDownload {
    pub(super) snapshot: OffsetAndEpoch,
    /// The number of bytes received so far.
    pub(super) position: i64,
}

impl Replica {
    /// Handles a `FetchSnapshot`. `size` is the size of the snapshot that the request names, if it
    /// exists.
    pub fn handle_fetch_snapshot(
        &mut self,
        id: RequestId,
        header: &RequestHeader<'_>,
        request: &FetchSnapshotRequest,
        size: Option<u64>,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.run_handler(now, random, |replica, _| {
            if let Some(error) = replica.check_header(header) {
                replica.reply(id, Reply::FetchSnapshot(Answer::failed(error)));
                return Ok(());
            }
            replica.check_snapshot_size(request.snapshot, size, now);
            let (error, read) = match replica.serve_snapshot(request, size, now) {
                Ok(read) => (ErrorCode::None, Some(read)),
                Err(error) => (error, None),
            };
            let body = FetchedSnapshot {
                snapshot: request.snapshot,
                size: size.and_then(|size| i64::try_from(size).ok()).unwrap_or(0),
                position: request.position,
                bytes: read,
            };
            let response = replica.response(header, error, body);
            replica.reply(id, Reply::FetchSnapshot(response));
            Ok(())
        });
    }

    fn serve_snapshot(
        &mut self,
        request: &FetchSnapshotRequest,
        size: Option<u64>,
        now: Monotonic,
    ) -> Result<ReadSnapshot, ErrorCode> {
        if let Some(error) = self.check_is_leader(request.leader_epoch) {
            return Err(error);
        }
        let snapshot = request.snapshot;
        let size =
            size.filter(|_| self.serves_snapshot(snapshot)).ok_or(ErrorCode::SnapshotNotFound)?;
        let position =
            u64::try_from(request.position).map_err(|_| ErrorCode::PositionOutOfRange)?;
        let remaining_bytes = size
            .checked_sub(position)
            .filter(|remaining_bytes| *remaining_bytes > 0)
            .ok_or(ErrorCode::PositionOutOfRange)?;
        let max_length = u64::try_from(request.max_bytes).unwrap_or(0);
        let length = usize::try_from(remaining_bytes.min(max_length)).unwrap_or(usize::MAX);
        if let Some(leader) = self.existing_leader_mut() {
            leader.heard_from(request.replica, now).map_err(|_| ErrorCode::InvalidRequest)?;
        }
        Ok(ReadSnapshot { snapshot, position: request.position, length })
    }

    pub(super) fn serves_snapshot(&self, snapshot: OffsetAndEpoch) -> bool {
        snapshot != OffsetAndEpoch::BOOTSTRAP && self.log.snapshots().contains(&snapshot)
    }

    /// Starts the download of a snapshot, unless one is in progress.
    ///
    /// `Deviation:` Kafka starts again at each offer of a snapshot, and after each fetch timeout, so
    /// a large download may never end. Here it goes on until the epoch ends, or until the leader no
    /// longer has that snapshot. Kafka's leader reports that as a top-level `UNKNOWN_SERVER_ERROR`.
    pub(super) fn start_snapshot_download(&mut self, snapshot: OffsetAndEpoch) {
        if self.snapshot_download.is_none() {
            self.snapshot_download = Some(SnapshotDownload { snapshot, position: 0 });
            self.push_effect(ReplicaEffect::OpenSnapshot(snapshot));
        }
    }

    pub(super) fn discard_snapshot_download(&mut self) {
        if self.snapshot_download.take().is_some() {
            self.push_effect(ReplicaEffect::DropSnapshot);
        }
    }

    /// Handles the leader's `FetchSnapshot` response.
    pub(super) fn handle_snapshot_response(
        &mut self,
        response: PartitionAnswer<FetchedSnapshot<Bytes>>,
        now: Monotonic,
    ) -> Connection {
        if self.role() != ReplicaRole::Follower {
            return Connection::BackOff;
        }
        // A second leader has another log, and may have other bytes under the same snapshot id.
        if self.contradicts_known_leader(response.leader_id, response.epoch) {
            return Connection::BackOff;
        }
        let FetchedSnapshot { snapshot, size, position, bytes } = response.body;
        if response.error == ErrorCode::SnapshotNotFound
            || snapshot.offset < 0
            || snapshot.epoch < 0
        {
            self.discard_snapshot_download();
        } else if !response.error.is_none() || !self.append_chunk(snapshot, size, position, bytes) {
            return Connection::BackOff;
        }
        if let Some(follower) = self.existing_follower_mut() {
            follower.fetch_succeeded(now);
        }
        Connection::Free
    }

    /// Appends a chunk to the snapshot that is being downloaded. Returns `false`, and ignores the
    /// chunk, unless it is the expected next chunk. Kafka terminates on an unexpected chunk.
    fn append_chunk(
        &mut self,
        snapshot: OffsetAndEpoch,
        size: i64,
        position: i64,
        bytes: Bytes,
    ) -> bool {
        let length = i64::try_from(bytes.len()).unwrap_or(i64::MAX);
        let Some(download) = &mut self.snapshot_download else { return false };
        let is_next = download.snapshot == snapshot && download.position == position;
        self.report_check.has_unusable_response |= is_next && length == 0;
        let Some(end) =
            position.checked_add(length).filter(|end| is_next && *end <= size && length > 0)
        else {
            return false;
        };
        download.position = end;
        self.host_calls.made(Call::ReadForReply);
        self.push_effect(ReplicaEffect::WriteSnapshot(bytes));
        if end == size && !self.log.is_behind(snapshot) {
            // The state machine has made a later snapshot meanwhile. The host would delete its log
            // for this one, while the replica keeps its own.
            self.discard_snapshot_download();
        } else if end == size {
            self.snapshot_download = None;
            self.start_log_change(ReplicaEffect::InstallSnapshot(snapshot));
        }
        true
    }

    /// Reports that the received snapshot is durable and, if it is ahead of the whole log, that the
    /// log now starts at the snapshot's end offset. `control_records` are the snapshot's control
    /// records. Ignored unless the replica [waits for](Self::waits_for) this snapshot.
    pub fn snapshot_installed(
        &mut self,
        snapshot: OffsetAndEpoch,
        control_records: Vec<ControlRecord>,
        random: &mut dyn Random,
        now: Monotonic,
    ) {
        self.host_calls.made(Call::SnapshotInstalled);
        if self.pending_log_change != Some(ReplicaEffect::InstallSnapshot(snapshot)) {
            return debug!(?snapshot, "unexpected snapshot installation ignored");
        }
        self.run_handler(now, random, |replica, context| {
            let had_committed_voters = replica.has_committed_voters();
            replica.log.add_snapshot(snapshot);
            if !replica.log.truncate_to_latest_snapshot() {
                replica.finish_log_change(context);
                return Ok(());
            }
            let end_offset = replica.log.end_offset();
            replica.flushed_offset = end_offset;
            replica.flush_requested_offset = end_offset;
            let previous_voters = replica.control_log.voters().clone();
            if replica.control_log.load_snapshot(end_offset, control_records).is_err() {
                return Err(Fatal::SnapshotMissing { offset: end_offset });
            }
            replica.check_installed_voters(had_committed_voters);
            info!(end_offset, epoch = snapshot.epoch, "log replaced by a snapshot");
            replica.log_if_voters_changed(&previous_voters);
            replica.finish_log_change(context);
            replica.commit_as_follower(end_offset)
        });
    }

    /// Whether the state machine may create this snapshot: it covers only committed records, has the
    /// epoch of the last of them, and does not exist yet.
    ///
    /// The id is the end offset and the epoch of the last batch that the state machine has applied.
    /// The replica cannot check that the offset is the end of a batch (KAFKA-14619), nor that the
    /// state is the one at that offset.
    ///
    /// `Deviation:` Kafka also accepts a later epoch of the log. After a restart, such an id makes a
    /// short log look up to date, and its replica can be elected without committed records.
    #[must_use = "the snapshot may be stored only if this is `true`"]
    pub fn may_make_snapshot(&self, snapshot: OffsetAndEpoch) -> bool {
        let OffsetAndEpoch { offset, epoch } = snapshot;
        (self.log.start_offset()..=self.log.high_watermark()).contains(&offset)
            && self.log.position(offset, epoch) == LogPosition::Valid
            && self.log.epoch_before(offset) == epoch
            && !self.log.snapshots().contains(&snapshot)
    }

    /// Reports that the host has created this snapshot and made it durable. Returns `false`, and
    /// ignores the snapshot, unless [`may_make_snapshot`](Self::may_make_snapshot) allows it. If it
    /// is accepted, the history of control records before the snapshot is dropped.
    ///
    /// The snapshot must have the [`snapshot_header`](crate::kraft::log::ControlLog::snapshot_header)
    /// of its offset, or the voters are lost when the log before it is deleted.
    #[doc(alias = "onSnapshotFrozen")]
    pub fn snapshot_made(&mut self, snapshot: OffsetAndEpoch) -> bool {
        let is_allowed = self.may_make_snapshot(snapshot);
        self.check_made_snapshot(snapshot, is_allowed);
        if is_allowed {
            let before = self.progress();
            self.log.add_snapshot(snapshot);
            self.control_log.on_snapshot(snapshot.offset);
            self.check_invariants(before);
        }
        is_allowed
    }

    /// Returns whether the host may delete the records and the older snapshots before this
    /// snapshot. The snapshot must exist, and must not end above the high watermark. If the result
    /// is `true`, the replica treats those records and snapshots as deleted.
    ///
    /// Call it when all effects are executed, since an effect may still need those records.
    #[doc(alias = "deleteBeforeSnapshot")]
    #[must_use = "records and snapshots may be deleted only if this is `true`"]
    pub fn delete_before(&mut self, snapshot: OffsetAndEpoch) -> bool {
        let before = self.progress();
        let is_allowed = self.log.delete_before(snapshot);
        self.check_invariants(before);
        is_allowed
    }
}
