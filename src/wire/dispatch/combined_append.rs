//! One write for the waiting `Produce` requests of a partition, to storage that assigns the offsets.

use alloc::vec::Vec;
use core::ops::Range;

use super::append::UNKNOWN_OUTCOME;
use super::{PreparedAppend, Reply};
use crate::broker::{Appended, CombinedWrite, LogError, OwnedBatch, PartitionLog, WriteBuilder};
use crate::time::Timestamp;

/// The [`PreparedAppend`]s of one partition, on their way to storage that assigns the offsets in one
/// write. [`CombinedWrite`] has the rules, among them that **the storage must give the records of a
/// write consecutive offsets**.
///
/// Each append comes with a `T` of the host's, which is returned once, with the reply for its
/// exchange. That takes the place of [`finish`](PreparedAppend::finish).
///
/// Give each connection a [pipelined `ProduceOrder`](super::ProduceOrder::pipelined), so that
/// several of its requests share a write.
///
/// ```
/// use core::ops::Range;
/// use kafka_coordination::Timestamp;
/// use kafka_coordination::broker::{OwnedBatch, PartitionLog};
/// use kafka_coordination::wire::dispatch::{CombinedAppend, PreparedAppend, Reply};
/// use std::sync::{Mutex, mpsc::Sender};
///
/// enum Stored {
///     At(Range<i64>),
///     Never,
///     Unknown,
/// }
///
/// /// One write. `waiting` has arrived during the previous one.
/// async fn write_all(
///     log: &Mutex<PartitionLog>,
///     waiting: Vec<(Sender<Reply>, PreparedAppend)>,
///     store: impl AsyncFnOnce(&[OwnedBatch]) -> Stored,
///     clock: impl Fn() -> Timestamp,
/// ) {
///     let send = |replies: Vec<(Sender<Reply>, Reply)>| {
///         for (request, reply) in replies {
///             // The connection may have closed.
///             let _ = request.send(reply);
///         }
///     };
///     let (replies, write) = CombinedAppend::begin(&mut log.lock().unwrap(), waiting, clock());
///     send(replies);
///     let Some(write) = write else { return };
///     // The log is free for fetches meanwhile.
///     let stored = store(write.batches()).await;
///     let log = &mut log.lock().unwrap();
///     send(match stored {
///         Stored::At(offsets) => write.written(log, offsets, clock()),
///         Stored::Never => write.refused(log),
///         // The caller sees that the log needs recovery.
///         Stored::Unknown => write.abandon(),
///     });
/// }
/// ```
#[derive(Debug)]
#[must_use = "a log whose write is dropped needs recovery"]
pub struct CombinedAppend<T>(CombinedWrite<(T, PreparedAppend)>);

impl<T> CombinedAppend<T> {
    /// Checks the appends in their order, as [`CombinedWrite::begin`]. Returns the replies that do
    /// not depend on the write, and the write if any batch is new. Pass as many as
    /// [fit](PreparedAppend::size_bytes) into one write. O(appends).
    #[must_use = "a log whose write is dropped needs recovery"]
    pub fn begin(
        log: &mut PartitionLog,
        appends: impl IntoIterator<Item = (T, PreparedAppend)>,
        now: Timestamp,
    ) -> (Vec<(T, Reply)>, Option<Self>) {
        let mut builder = WriteBuilder::new(log, now);
        let mut replies = Vec::new();
        for (request, mut append) in appends {
            match append.join(&mut builder, log, now) {
                Some(result) => builder.wait((request, append), result),
                None => replies.push((request, append.finish(log))),
            }
        }
        (replies, builder.finish(log).map(Self))
    }

    /// The batches to store, as [`CombinedWrite::batches`]. Their offsets are provisional.
    pub fn batches(&self) -> &[OwnedBatch] {
        self.0.batches()
    }

    /// The batches as they are read, if the first record of the write has `base_offset`. O(1) each.
    pub fn batches_at(&self, base_offset: i64) -> impl ExactSizeIterator<Item = OwnedBatch> {
        self.0.batches_at(base_offset)
    }

    /// How many offsets the write takes.
    pub const fn record_count(&self) -> i64 {
        self.0.record_count()
    }

    /// Reports that the records are durable at `offsets`, as [`CombinedWrite::written`]. Returns the
    /// remaining replies. Wake the partition's fetches afterwards. O(appends).
    #[must_use = "the requests wait for their replies"]
    pub fn written(
        self,
        log: &mut PartitionLog,
        offsets: Range<i64>,
        now: Timestamp,
    ) -> Vec<(T, Reply)> {
        self.end(log, |write, log| write.written(log, offsets, now))
    }

    /// Reports that no batch is in the storage, or ever will be, as [`CombinedWrite::refused`].
    /// Returns the remaining replies, which are `KAFKA_STORAGE_ERROR`.
    #[must_use = "the requests wait for their replies"]
    pub fn refused(self, log: &mut PartitionLog) -> Vec<(T, Reply)> {
        self.end(log, CombinedWrite::refused)
    }

    /// Drops a write whose outcome is unknown, so that its log needs recovery. Returns the remaining
    /// replies, which are `REQUEST_TIMED_OUT`, since the batches may be stored. A write that is reported
    /// to another log than its own ends in this way too. O(appends).
    #[must_use = "the requests wait for their replies"]
    pub fn abandon(self) -> Vec<(T, Reply)> {
        let appends = self.0.abandon().into_iter();
        appends.map(|(request, _)| (request, UNKNOWN_OUTCOME.into())).collect()
    }

    fn end<F>(self, log: &mut PartitionLog, report: F) -> Vec<(T, Reply)>
    where
        F: FnOnce(CombinedWrite<(T, PreparedAppend)>, &mut PartitionLog) -> Results<T>,
    {
        // The log that has begun the write needs recovery, and may then have these batches.
        if !self.0.is_pending_in(log) {
            return self.abandon();
        }
        let results = report(self.0, log).into_iter();
        results.map(|((request, append), it)| (request, append.finish_with(it, log))).collect()
    }
}

type Results<T> = Vec<((T, PreparedAppend), Result<Appended, LogError>)>;
