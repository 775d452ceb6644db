//! This broker's replicas. A [`Partition`] is the handle of one replica. It holds the replica's log
//! in a mutex, and refers to the shared [`Replicas`], which track leaders and high watermarks.
//!
//! Locks are taken in this order: a coordinator's shard, a log, the replicas or the fetch sessions.
//! Those of a shard and a log are held during appends, and during reads from the page cache.
//!
//! | file | contains |
//! | --- | --- |
//! | `mod.rs` | the leader's appends, which complete at the high watermark, and reads |
//! | [`coordinator`] | a coordinator's access to its partition |
//! | [`follower`] | a follower's appends and truncations |
//! | [`refetch`] | replacing a follower's log with a copy of the leader's |
//! | [`retention`] | moving the log start offset, and compaction |
//! | [`share`] | reads for share groups |
//! | [`syncs`] | the fsyncs that the appends of a single node share |
//! | [`replicas`] | the `Replication` state machine, its effects and its deadlines |

mod coordinator;
mod follower;
mod refetch;
mod replicas;
mod retention;
mod share;
mod syncs;

#[cfg(test)]
pub(crate) use refetch::LogCopy;
pub(crate) use replicas::{Replicas, ReplicationWait};

use crate::log::{DiskPermit, Log, Positions, read_blocking, storage_error};
use crate::storage::Priority;
use crate::sync::{lock, try_lock};
use bytes::Bytes;
use kafka_coordination::broker::{Appended, PartitionLog, ReplicaChange};
use kafka_coordination::log::TimestampAndOffset;
use kafka_coordination::partition::{PartitionError, RemovalReason};
use kafka_coordination::transaction::TransactionMarker;
use kafka_coordination::wire::dispatch::{
    AvailableBytes, BatchRead, FetchCall, FetchExchange, ListOffsetsCall, PreparedAppend, Reply,
};
use kafka_coordination::{ErrorCode, OffsetAndEpoch, Timestamp, TopicIdPartition, TopicName};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use tokio::sync::Notify;
use tracing::error;

/// How long a marker may wait for replication: Kafka's `request.timeout.ms`.
const MARKER_TIMEOUT_MS: i32 = 30_000;

/// A replica on this broker. Kafka: `Partition`.
#[derive(Debug)]
pub(crate) struct Partition {
    pub(crate) id: TopicIdPartition,
    pub(crate) topic: TopicName,
    log: Mutex<Log>,
    /// The size of the log when it was last locked.
    size: AtomicUsize,
    /// Held during a compaction, which changes files while the log is not locked. Lock it before
    /// the log.
    compacting: Mutex<()>,
    /// Held during a shared fsync. Lock it before the log.
    syncing: Mutex<()>,
    /// Changes only while the log is locked.
    has_sync_task: AtomicBool,
    /// Since when the task's current fsync runs, or waits for its turn.
    sync_start: Mutex<Option<tokio::time::Instant>>,
    sync_ended: Notify,
    this: Weak<Self>,
    replicas: Arc<Replicas>,
    /// Wakes the partition's coordinator.
    changed: Notify,
}

/// The result of a produced batch.
#[derive(Debug)]
pub(crate) struct AppendResult {
    pub(crate) reply: Reply,
    /// `Some` if the batch is in the log.
    pub(crate) appended: Option<Appended>,
    /// The size of the batch as it is stored, if this call has stored it.
    pub(crate) bytes: usize,
    /// `Some` if the response waits for the followers, or for an fsync.
    pub(crate) replication_wait: Option<ReplicationWait>,
}

impl Partition {
    /// Creates a replica that is neither leader nor follower until it is [opened](Self::open).
    pub(crate) fn new(id: TopicIdPartition, log: Log, replicas: &Arc<Replicas>) -> Arc<Self> {
        let (topic, replicas) = (log.state.partition().topic.clone(), Arc::clone(replicas));
        Arc::new_cyclic(|this| Self {
            id,
            topic,
            size: log.size().into(),
            log: Mutex::new(log),
            compacting: Mutex::default(),
            syncing: Mutex::default(),
            has_sync_task: AtomicBool::new(false),
            sync_start: Mutex::default(),
            sync_ended: Notify::new(),
            this: Weak::clone(this),
            replicas,
            changed: Notify::new(),
        })
    }

    /// Locks the log. Its high watermark may lag the high watermark in `Replicas`.
    pub(crate) fn log(&self) -> MutexGuard<'_, Log> {
        let log = lock(&self.log);
        self.size.store(log.size(), Ordering::Relaxed);
        log
    }

    /// The size of the log in bytes. It does not wait for a change that is in progress.
    pub(crate) fn size(&self) -> usize {
        try_lock(&self.log).map_or_else(|| self.size.load(Ordering::Relaxed), |log| log.size())
    }

    #[cfg(test)]
    pub(crate) fn is_locked(&self) -> bool {
        self.log.try_lock().is_err()
    }

    /// Applies the first `PartitionRegistration` that the metadata has for this replica.
    pub(crate) fn open(self: &Arc<Self>, change: ReplicaChange) {
        self.replicas.register(self);
        let mut log = self.log();
        let epochs = log.leader_epochs().clone();
        let opened = self.replicas.update(|it, now| it.open(change, &mut log.state, epochs, now));
        if let Err(error) = opened {
            error!(topic = %self.topic, partition = self.id.partition, "not opened: {error}");
        }
    }

    /// Applies a later `PartitionRegistration`, which may change the leader or the ISR.
    pub(crate) fn update(&self, change: ReplicaChange) {
        let mut log = self.log();
        if let Err(error) = self.replicas.update(|it, now| it.update(change, &mut log.state, now)) {
            error!(topic = %self.topic, partition = self.id.partition, "not updated: {error}");
        }
    }

    /// Fails the delayed requests, and closes the log. Its files are not deleted.
    pub(crate) fn remove(&self, reason: RemovalReason) {
        let mut log = self.log();
        self.replicas.update(|replication, _| replication.remove(&mut log.state, reason));
        self.replicas.unregister(self);
        log.stop_compaction();
        drop(log);
        // No compaction may use the folder once another log can.
        let _compacting = lock(&self.compacting);
        self.log().close();
    }

    /// Flushes the log for a clean shutdown, and closes it.
    pub(crate) fn close(&self) -> io::Result<()> {
        self.log().stop_compaction();
        // A compaction must not replace a file that has been flushed.
        let _compacting = lock(&self.compacting);
        let mut log = self.log_with_current_hwm();
        let flushed = log.flush_for_shutdown();
        log.close();
        flushed
    }

    /// Calls `call` with the log's current state. `call` must not append.
    pub(crate) fn with_log<T>(&self, call: impl FnOnce(&mut PartitionLog) -> T) -> T {
        let mut log = self.log();
        // Brings the in-memory log state up to date with `Replicas`; nothing is flushed.
        self.replicas.sync_replication(self.id, &mut log.state);
        log.write(Priority::Normal, self.replicas.timestamp(), |state, _| call(state))
    }

    /// Appends a produced batch.
    pub(crate) fn append(&self, mut append: PreparedAppend) -> AppendResult {
        let (mut log, now) = (self.log(), self.replicas.timestamp());
        let request = self.replicas.begin_produce(&mut append, &mut log.state);
        let size_before = log.size();
        let appended =
            log.write(Priority::Normal, now, |state, store| append.append(state, now, store));
        let bytes = log.size().saturating_sub(size_before);
        self.hold_until_synced(&mut log);
        let (reply, replication_wait) = self.replicas.produced(append, request, &mut log.state);
        // A duplicate may repeat a batch whose fsync has failed.
        self.fail_if_abandoned(&log);
        if appended.is_some() {
            self.enforce_retention_bytes(&mut log);
        }
        AppendResult { reply, appended, bytes, replication_wait }
    }

    /// Appends a transaction marker to a partition that does not host a coordinator.
    pub(crate) fn append_marker(
        &self,
        marker: &TransactionMarker,
    ) -> Result<ReplicationWait, ErrorCode> {
        let (mut log, now) = (self.log(), self.replicas.timestamp());
        let pending = self.replicas.begin_marker(&log.state, MARKER_TIMEOUT_MS)?;
        let appended = log
            .write(Priority::Normal, now, |state, store| state.append_marker(marker, now, store))?;
        self.hold_until_synced(&mut log);
        let replication_wait = self.replicas.marker_appended(pending, &mut log.state, &appended);
        self.enforce_retention_bytes(&mut log);
        Ok(replication_wait)
    }

    /// Starts one partition of a consumer's or a follower's fetch, and answers with its size.
    /// Without `positions` the size is not looked up.
    pub(crate) fn start_fetch(
        &self,
        fetch: &mut FetchExchange,
        call: &FetchCall,
        positions: Option<&mut Positions>,
    ) {
        let mut log = self.log();
        let read =
            self.replicas.update(|it, now| fetch.start_replicated(call, it, &mut log.state, now));
        if let Some(read) = read {
            let bytes = positions.map(|it| it.available(self.id, &log, read.offsets));
            fetch.available(call, &log.state, bytes.unwrap_or(AvailableBytes::UNKNOWN));
        }
    }

    /// Makes one read of a fetch. It stays unanswered if it needs the permit, and is denied.
    pub(crate) fn fetch(
        &self,
        fetch: &mut FetchExchange,
        (call, read): (FetchCall, BatchRead),
        permit: &mut DiskPermit<'_>,
    ) {
        let wait = || permit.try_acquire_for(fetch.max_response_bytes()).then(|| self.log());
        let Some(log) = try_lock(&self.log).or_else(wait) else { return };
        match self.read_batches(log, read, || permit.try_acquire()) {
            Some((log, Ok(batches))) => fetch.complete(&call, &log.state, [batches]),
            Some((_, Err(error))) => fetch.fail(&call, error),
            None => {}
        }
    }

    /// Reads stored batches for a response. If they are not in the page cache, the log is unlocked
    /// during the read, and may have changed when it is returned. Unless `may_wait` allows that,
    /// the result is `None`.
    pub(crate) fn read_batches<'a>(
        &'a self,
        log: MutexGuard<'a, Log>,
        BatchRead { offsets, max_bytes, min_one_batch, .. }: BatchRead,
        may_wait: impl FnOnce() -> bool,
    ) -> Option<(MutexGuard<'a, Log>, Result<Bytes, ErrorCode>)> {
        let (read, log) = match log.read(offsets.clone(), max_bytes, min_one_batch) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                if !may_wait() {
                    return None;
                }
                drop(log);
                (read_blocking(&self.log, offsets, max_bytes, min_one_batch), self.log())
            }
            read => (read, log),
        };
        Some((log, read.map_err(|error| Log::read_error(&error))))
    }

    /// Finds the first record with this timestamp or a later one, or with `None` the first of the
    /// records with the largest timestamp.
    pub(crate) fn find_timestamp(
        &self,
        timestamp: Option<Timestamp>,
    ) -> Result<Option<TimestampAndOffset>, ErrorCode> {
        let found = crate::log::find_timestamp(&self.log, timestamp)?;
        // If that record were not committed, the response would say that the log has none.
        let awaited = self.log().awaited();
        if timestamp.is_none()
            && found.zip(awaited).is_some_and(|(it, from)| it.offset >= from.start)
        {
            self.sync().map_err(|error| storage_error(&error))?;
        }
        Ok(found)
    }

    /// Serves one partition of `ListOffsets`.
    pub(crate) fn list_offsets(
        &self,
        call: ListOffsetsCall,
        found: Option<(Timestamp, OffsetAndEpoch)>,
    ) -> Reply {
        let mut log = self.log();
        self.replicas.inspect(|it| call.finish_replicated(it, &mut log.state, found))
    }

    /// Serves one partition of `OffsetForLeaderEpoch`.
    pub(crate) fn offset_for_leader_epoch(
        &self,
        current_leader_epoch: Option<i32>,
        leader_epoch: i32,
    ) -> Result<Option<OffsetAndEpoch>, ErrorCode> {
        let log = self.log();
        let found = self.replicas.inspect(|it| {
            it.offset_for_leader_epoch(&log.state, current_leader_epoch, leader_epoch)
        });
        found.map_err(PartitionError::code)
    }
}
