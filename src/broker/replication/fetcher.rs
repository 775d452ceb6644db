//! The replica fetcher: a follower's `Fetch` and `ListOffsets` requests, and its fetch session with
//! each leader.

use super::Replication;
use super::caught_up::FetchTimes;
use super::storage::FollowerUpdate;
use crate::broker::log::PartitionLog;
use crate::codec::{RecordBatch, RecordBatchError};
use crate::error_code::ErrorCode;
use crate::fetch::{
    AnsweredTopic, FetchParams, FetchPlan, FetcherSession, ResponseHead, ResponseVerdict,
    SessionPartition,
};
use crate::partition::{
    FetchedBatch, FetchedPartition, ListOffsetsTarget, PendingFetch, PendingListOffsets,
    ReplicaManager,
};
use crate::time::Monotonic;
use crate::topic::{TopicIdPartition, TopicName};
use core::iter;

/// A follower's fetch request that is in flight.
#[derive(Debug)]
#[must_use = "fetching from this leader stalls until it is passed to `finish_fetch` or `fail_fetch`"]
pub struct ReplicaFetch {
    pending: PendingFetch,
    /// The fetch session's validation result. `None` until the response has been validated.
    verdict: Option<ResponseVerdict>,
}

impl ReplicaFetch {
    /// The broker to which the request goes.
    pub const fn leader_id(&self) -> i32 {
        self.pending.leader_id()
    }
}

/// One partition of a leader's `Fetch` response, with its batches verified.
#[derive(Clone, Copy, Debug)]
pub struct FetchedRecords<'a> {
    partition: FetchedPartition,
    /// The complete batches before the first corrupt batch.
    valid: &'a [u8],
    /// The first corrupt batch, and its error.
    corrupt: Option<(FetchedBatch, RecordBatchError)>,
}

impl<'a> FetchedRecords<'a> {
    /// Verifies the checksums of a partition's records, which may end with a partial batch, and
    /// that no batches overlap. It needs no lock. O(bytes).
    ///
    /// Deviation: a message of format 0 or 1 counts as corrupt, so a log that has one is not
    /// replicated. Kafka replicates it.
    pub fn new(partition: FetchedPartition, records: &'a [u8]) -> Self {
        let (mut rest, mut end_offset) = (records, 0);
        let corrupt = loop {
            match RecordBatch::read_first(rest) {
                Ok((batch, after)) => {
                    let header = batch.header();
                    let checked = batch.check_checksum();
                    match checked.and_then(|()| header.check_starts_from(end_offset)) {
                        Ok(()) => (rest, end_offset) = (after, header.last_offset() + 1),
                        Err(error) => break Some((header.partition_leader_epoch, error)),
                    }
                }
                Err(RecordBatchError::Incomplete { .. }) => break None,
                Err(error) => break Some((-1, error)),
            }
        };
        let corrupt = corrupt.map(|(leader_epoch, error)| {
            // All formats begin with an offset.
            let base_offset = rest.first_chunk().map_or(-1, |bytes| i64::from_be_bytes(*bytes));
            (FetchedBatch { base_offset, last_offset: -1, leader_epoch, is_valid: false }, error)
        });
        let (valid, _) = records.split_at(records.len() - rest.len());
        Self { partition, valid, corrupt }
    }

    /// The leader's high watermark. A replica whose log ends below it is not in the ISR.
    pub const fn high_watermark(&self) -> i64 {
        self.partition.high_watermark
    }

    /// The complete batches, unless the partition has an error or a corrupt batch.
    pub(super) fn checked_batches(
        &self,
    ) -> Result<impl Iterator<Item = RecordBatch<'a>> + use<'a>, ErrorCode> {
        match (self.partition.error, self.corrupt) {
            (ErrorCode::None, None) => Ok(complete_batches(self.valid)),
            (ErrorCode::None, Some(_)) => Err(ErrorCode::CorruptMessage),
            (error, _) => Err(error),
        }
    }

    fn batch_headers(&self) -> impl Iterator<Item = FetchedBatch> {
        let valid = complete_batches(self.valid).map(|batch| FetchedBatch {
            base_offset: batch.header().base_offset,
            last_offset: batch.header().last_offset(),
            leader_epoch: batch.header().partition_leader_epoch,
            is_valid: true,
        });
        valid.chain(self.corrupt.map(|(batch, _)| batch))
    }
}

/// Iterates over the complete batches at the start of `bytes`.
pub(super) fn complete_batches(mut bytes: &[u8]) -> impl Iterator<Item = RecordBatch<'_>> {
    iter::from_fn(move || {
        let (batch, rest) = RecordBatch::read_first(bytes).ok()?;
        bytes = rest;
        Some(batch)
    })
}

/// The `ListOffsets` request of a follower whose fetch offset is out of range.
#[derive(Debug)]
#[must_use = "the partition is not fetched until this is passed to `handle_list_offsets_response`"]
pub struct ReplicaListOffsets {
    /// The broker to which the request goes.
    pub leader_id: i32,
    /// This broker's id.
    pub replica_id: i32,
    /// The topic id and the partition index.
    pub id: TopicIdPartition,
    /// The topic name.
    pub topic: TopicName,
    /// The partition's leader epoch.
    pub current_leader_epoch: i32,
    /// The offset to request.
    pub target: ListOffsetsTarget,
    pending: PendingListOffsets,
}

impl ReplicaListOffsets {
    pub(super) fn new(pending: PendingListOffsets, manager: &ReplicaManager) -> Option<Self> {
        let partition = manager.partition(pending.key())?;
        Some(Self {
            leader_id: pending.leader_id(),
            replica_id: manager.broker_id(),
            id: partition.id(),
            topic: partition.topic().clone(),
            current_leader_epoch: pending.leader_epoch(),
            target: pending.target(),
            pending,
        })
    }
}

impl Replication {
    /// Begins the next fetch request to a leader, and returns its session and partitions. Returns
    /// `None` if a request is in flight or no partition is ready;
    /// [`ReplicationEffect::Fetch`](super::ReplicationEffect::Fetch) signals when that changes.
    ///
    /// O(partitions that have changed since the last request), without allocation, while the
    /// leader keeps a session with the same partitions. While a [throttle](Self#throttles) is
    /// exceeded, also O(throttled partitions of that leader outside the ISR).
    ///
    /// Deviation: the request is a full fetch if a partition was removed from the session and
    /// re-added since the last request. The follower may have had another leader in between, with a
    /// lower high watermark. Kafka's follower may keep that lower value until the next write.
    #[must_use = "fetching from this leader stalls until the request is finished"]
    pub fn begin_fetch(
        &mut self,
        leader_id: i32,
        now: Monotonic,
    ) -> Option<(ReplicaFetch, FetchPlan<'_>)> {
        #[cfg(feature = "access")]
        self.throttle_fetch(leader_id, now);
        let max_bytes = self.manager.config().replica_fetch_max_bytes;
        let (pending, partitions) = self.manager.begin_fetch(leader_id, now)?;
        let changed = partitions.changed().map(|it| SessionPartition {
            id: it.id.topic_id,
            topic: it.topic,
            partition: it.id.partition,
            params: FetchParams {
                fetch_offset: it.fetch_offset,
                log_start_offset: it.log_start_offset,
                max_bytes,
                leader_epoch: Some(it.current_leader_epoch),
                last_fetched_epoch: it.last_fetched_epoch,
            },
        });
        let session = self.sessions.entry(leader_id);
        let session = session.or_insert_with(|| FetcherSession::new(self.hash_seed));
        if partitions.has_readded() {
            session.handle_error();
        }
        let plan = session.update(partitions.removed(), changed);
        Some((ReplicaFetch { pending, verdict: None }, plan))
    }

    /// Validates a response against the fetch session. `head` has the response's top-level fields.
    /// Returns whether to pass its partitions to [`handle_fetched`](Self::handle_fetched).
    /// O(partitions of the response).
    #[must_use = "the partitions of a response that does not match its request are not used"]
    pub fn handle_fetch_response<'t, P: IntoIterator<Item = i32>>(
        &mut self,
        fetch: &mut ReplicaFetch,
        head: ResponseHead,
        topics: impl IntoIterator<Item = AnsweredTopic<'t, P>>,
    ) -> bool {
        let session = self.sessions.get_mut(&fetch.leader_id());
        let session = session.filter(|_| self.manager.has_begun(&fetch.pending));
        fetch.verdict = session.map(|session| session.handle_response(head, topics));
        fetch.verdict.is_some_and(ResponseVerdict::is_processable)
    }

    /// Handles one partition of the response. Returns the update for its log, if any: keep the log
    /// locked, and pass the update to [`PartitionLog::update`]. O(batches).
    ///
    /// Deviation: if the partition's high watermark cannot be used, because the response is stale
    /// or has a diverging epoch, the next request is a full fetch. The leader's session does not
    /// resend an unchanged high watermark, so Kafka's follower receives it only with the next
    /// write.
    #[must_use = "the partition is not fetched until its log is updated"]
    pub fn handle_fetched<'a>(
        &mut self,
        fetch: &ReplicaFetch,
        log: &mut PartitionLog,
        records: &FetchedRecords<'a>,
        now: Monotonic,
    ) -> Option<FollowerUpdate<'a>> {
        let is_processable = fetch.verdict.is_some_and(ResponseVerdict::is_processable);
        let partition = self.partition(log).filter(|_| is_processable)?;
        let (key, response) = (partition.key(), &records.partition);
        let is_diverging = response.diverging_epoch.is_some_and(|end| end.epoch != -1);
        let is_usable = !is_diverging && partition.awaits(&fetch.pending);
        let drops_log = response.error == ErrorCode::None
            && is_usable
            && self.manager.has_begun(&fetch.pending)
            && partition.has_unverifiable_tail(response.log_start_offset);
        if response.error == ErrorCode::None
            && partition.leader_id() == Some(fetch.leader_id())
            && (drops_log || !is_usable)
        {
            self.reset_session(fetch.leader_id());
        }
        #[cfg(feature = "access")]
        self.record_fetched(key, records.valid.len(), now);
        if drops_log {
            let update = self.manager.drop_log(key, response.log_start_offset)?;
            return FollowerUpdate::new(update, &self.manager);
        }
        let update = self.manager.handle_fetched(
            &fetch.pending,
            key,
            response,
            records.batch_headers(),
            records.corrupt.map(|(_, error)| error),
            now,
        );
        self.copy_state_to(log);
        let update = update?.with_leader_start_offset(response.log_start_offset);
        let times = FetchTimes { sent: fetch.pending.sent_at(), handled: now };
        Some(FollowerUpdate::new(update, &self.manager)?.with_records(records.valid, times))
    }

    /// Ends a fetch that got a response, after its partitions have been handled.
    pub fn finish_fetch(&mut self, fetch: ReplicaFetch, now: Monotonic) {
        match fetch.verdict {
            // Without a backoff, invalid responses would cause a busy loop of fetches.
            None | Some(ResponseVerdict::Invalid(_)) => self.fail_fetch(fetch, now),
            Some(ResponseVerdict::Failed(error)) => {
                self.manager.finish_fetch(fetch.pending, error, now);
            }
            Some(_) => self.manager.finish_fetch(fetch.pending, ErrorCode::None, now),
        }
    }

    /// Ends a fetch that could not be sent or got no response. Its partitions back off, and the
    /// next request is a full fetch. O(partitions that are fetched from that leader).
    pub fn fail_fetch(&mut self, fetch: ReplicaFetch, now: Monotonic) {
        if self.manager.has_begun(&fetch.pending) {
            self.reset_session(fetch.leader_id());
        }
        self.manager.fail_fetch(fetch.pending, now);
    }

    /// Handles the result of a [`ReplicaListOffsets`]: the offset, or the error, which is
    /// `NETWORK_EXCEPTION` if there was no response. Returns the update to pass to
    /// [`PartitionLog::update`], if any.
    #[must_use = "the partition is not fetched until its log is updated"]
    pub fn handle_list_offsets_response(
        &mut self,
        request: ReplicaListOffsets,
        result: Result<i64, ErrorCode>,
        now: Monotonic,
    ) -> Option<FollowerUpdate<'static>> {
        let update = self.manager.handle_list_offsets_response(request.pending, result, now)?;
        FollowerUpdate::new(update, &self.manager)
    }

    fn reset_session(&mut self, leader_id: i32) {
        if let Some(session) = self.sessions.get_mut(&leader_id) {
            session.handle_error();
        }
    }
}
