//! Warnings about calls that the host has left out: see [the module](super#mistakes-of-a-host).

use super::cache::CacheStats;
use super::read::PartitionRead;
use super::request::FetcherKind;
use super::response::retention;
use super::session::Session;
use crate::events::warn;
use crate::time::Monotonic;

/// More requests for a session than a broker gets in the millisecond of its first one.
const STOPPED_CLOCK_REQUESTS: u64 = 1_000;

/// What the host has done so far, and the warnings that were logged. Each is logged once.
///
/// A check of all reads would slow down each fetch. A mistake in the host's code repeats itself, so
/// a sample is enough: the first incremental response of the newest session, and until a read has
/// records, the response to the latest request that lists partitions.
#[derive(Debug, Default)]
pub(super) struct Mistakes {
    /// The session whose next response is checked, or 0.
    sampled_session_id: i32,
    has_seen_records: bool,
    /// The time of the first request for a session.
    first_time: Option<Monotonic>,
    warned_of_reads: bool,
    warned_of_clock: bool,
}

impl Mistakes {
    pub(super) fn on_session_created(&mut self, session_id: i32, reads: &[PartitionRead]) {
        self.look_for_records(reads);
        self.sampled_session_id = session_id;
    }

    /// A consumer that has received records lists their partitions in its next request.
    pub(super) const fn on_partitions_listed(&mut self, session_id: i32) {
        if !self.has_seen_records && !self.warned_of_reads {
            self.sampled_session_id = session_id;
        }
    }

    /// Takes the reads of an incremental response, after the session has applied them.
    #[inline]
    pub(super) fn on_response(&mut self, session: &Session, reads: &[PartitionRead]) {
        if session.id == self.sampled_session_id {
            self.warn_if_backlog_is_omitted(session, reads);
        }
    }

    #[cold]
    fn warn_if_backlog_is_omitted(&mut self, session: &Session, reads: &[PartitionRead]) {
        self.sampled_session_id = 0;
        self.look_for_records(reads);
        // A follower may be throttled, and `read_committed` stops below the high watermark.
        let reads_all =
            session.last_fetcher == FetcherKind::Consumer && !session.profile.read_committed;
        // Without change tracking, the next fetch reads a withheld backlog anyway.
        let can_stall = !self.has_seen_records || session.dirty_list.is_some();
        if self.warned_of_reads || !reads_all || !can_stall {
            return;
        }
        let stalled = reads.iter().find_map(|read| {
            let entry = session.table.entry(read.slot())?;
            let offset = entry.params().fetch_offset;
            let readable = read.log_start_offset()..read.high_watermark();
            // A read without a size is listed, but it is neither rotated nor read again.
            let has_backlog = read.may_have_records(offset)
                || (!read.is_included() && readable.contains(&offset));
            (has_backlog && retention(entry.reported, read).is_none()).then_some(entry.partition)
        });
        let Some(partition) = stalled else { return };
        self.warned_of_reads = true;
        if self.has_seen_records {
            warn!(
                host_must = "PartitionRead::with_revisit",
                session_id = session.id,
                partition,
                "A read has withheld a consumer's backlog, and change tracking skips the partition \
                 until it changes again."
            );
        } else {
            warn!(
                host_must = "PartitionRead::with_records",
                session_id = session.id,
                partition,
                "No read has had records, though a consumer has a backlog. Responses omit the \
                 partition or never rotate it, so the consumer can stall. A read that withholds its \
                 records needs with_revisit."
            );
        }
    }

    fn look_for_records(&mut self, reads: &[PartitionRead]) {
        self.has_seen_records =
            self.has_seen_records || reads.iter().any(|read| read.records_size() > 0);
    }

    /// Takes each request for a session, after `stats` has counted it.
    pub(super) fn warn_if_clock_has_stopped(&mut self, stats: &CacheStats, now: Monotonic) {
        let first_time = *self.first_time.get_or_insert(now);
        if now == first_time
            && stats.refused > 0
            && stats.created + stats.refused > STOPPED_CLOCK_REQUESTS
            && !self.warned_of_clock
        {
            self.warned_of_clock = true;
            warn!(
                host_must = "pass the time of one Clock",
                ?now,
                "The time has not advanced since the first fetch, so abandoned sessions are never \
                 evicted and new clients get none."
            );
        }
    }
}
