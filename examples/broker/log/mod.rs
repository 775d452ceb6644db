//! A partition's log: whole record batches in the order of their offsets, and what is known of the producers that wrote
//! them. All of it is in memory; with `--data-dir` it is written to files too, from which it is opened again.
//!
//! [`append`] is where the broker asks the crate's machine for producers, [`recovery`] where it rebuilds what that knows.
//! [`retention`] and [`compaction`] remove records, and [`space`] refuses those that do not fit.

mod aborted;
mod append;
mod batches;
mod compaction;
mod files;
mod recovery;
mod reload;
mod replacement;
mod retention;
mod rules;
mod segments;
mod snapshots;
mod space;
#[cfg(test)]
mod tests;

use crate::records::Records;
pub(crate) use aborted::Aborted;
use aborted::AbortedTransactions;
pub(crate) use append::Appended;
use batches::{Batches, Slice};
use bytes::Bytes;
pub(crate) use compaction::{compact, reclaim};
use files::Files;
use kafka_coordination::producer::{ProducerConfig, ProducerStates, RecordBatch};
pub(crate) use recovery::Recovered;
pub(crate) use rules::{Compaction, Rules};
use segments::Segments;
pub(crate) use space::Space;
use space::Usage;
use std::sync::Arc;

/// The leader epoch of every partition: there is one broker, and it has led from the start.
pub(crate) const LEADER_EPOCH: i32 = 0;

/// How logs are kept.
#[derive(Clone, Debug, Default)]
pub(crate) struct LogConfig {
    pub(crate) rules: Rules,
    pub(crate) space: Arc<Space>,
    pub(crate) producers: ProducerConfig,
}

/// One partition's records.
#[derive(Debug)]
pub(crate) struct Log {
    batches: Batches,
    segments: Segments,
    rules: Rules,
    producers: ProducerStates,
    /// The limit that `producers` has now.
    producers_max: u32,
    aborted: AbortedTransactions,
    space: Arc<Space>,
    usage: Usage,
    files: Option<Files>,
    batches_since_snapshot: usize,
    /// Below this offset compaction has looked at every key.
    compacted_until: i64,
    /// While segments are rewritten none is deleted.
    is_compacting: bool,
    is_deleted: bool,
}

/// How far a reader may read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Isolation {
    /// To the high watermark.
    Uncommitted,
    /// To the last stable offset, and with the list of aborted transactions.
    Committed,
}

impl From<i8> for Isolation {
    /// The isolation level of a request.
    fn from(level: i8) -> Self {
        if level == 1 { Self::Committed } else { Self::Uncommitted }
    }
}

/// What a reader wants of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wish {
    pub(crate) offset: i64,
    pub(crate) max_bytes: usize,
    /// Whether the first batch may be over the limit.
    pub(crate) at_least_one: bool,
    pub(crate) isolation: Isolation,
}

/// What a read found.
#[derive(Debug, Default)]
pub(crate) struct Read {
    /// The batches, one after the other, in pieces that are shared with the log.
    pub(crate) records: Vec<Bytes>,
    /// How many bytes they have together.
    pub(crate) size: usize,
    /// Whether there are more records than the limit let through.
    pub(crate) has_more: bool,
    /// For a reader of committed records: the aborted transactions among the batches.
    pub(crate) aborted: Option<Vec<Aborted>>,
}

/// The offset asked for is not in the log.
#[derive(Debug)]
pub(crate) struct OutOfRange;

impl Log {
    /// An empty log, in memory.
    pub(crate) fn new(config: &LogConfig) -> Self {
        let mut log = Self {
            batches: Batches::new(0, &config.space.records),
            segments: Segments::default(),
            rules: config.rules.clone(),
            producers: ProducerStates::new(config.producers.clone()),
            producers_max: u32::MAX,
            aborted: AbortedTransactions::default(),
            space: Arc::clone(&config.space),
            usage: Usage::of(&config.space),
            files: None,
            batches_since_snapshot: 0,
            compacted_until: 0,
            is_compacting: false,
            is_deleted: false,
        };
        log.set_producers_max(config.space.producers_max);
        log
    }

    /// Follows other rules from now on.
    pub(crate) fn obey(&mut self, rules: Rules) {
        self.rules = rules;
        self.account();
    }

    /// Ends the log: nothing is appended any more.
    pub(crate) fn delete(&mut self) {
        self.is_deleted = true;
        self.files = None;
        self.account();
    }

    pub(crate) fn start(&self) -> i64 {
        self.batches.start()
    }

    /// The bytes of all records.
    pub(crate) fn size(&self) -> usize {
        self.batches.size()
    }

    /// The offset of the next record. With one replica it is the high watermark too.
    pub(crate) fn end(&self) -> i64 {
        self.batches.end()
    }

    /// Where readers of committed records stop: the first offset of an open transaction, or the end.
    pub(crate) fn last_stable_offset(&self) -> i64 {
        self.producers.last_stable_offset(self.end(), self.start())
    }

    /// The offset, exclusive, to which such a reader may read.
    pub(crate) fn readable_until(&self, isolation: Isolation) -> i64 {
        match isolation {
            Isolation::Uncommitted => self.end(),
            Isolation::Committed => self.last_stable_offset(),
        }
    }

    /// Reads whole batches from the one that holds the wish's offset on.
    pub(crate) fn read(&self, wish: Wish) -> Result<Read, OutOfRange> {
        let Wish { offset, max_bytes, at_least_one, isolation } = wish;
        if offset < self.start() || offset > self.end() {
            return Err(OutOfRange);
        }
        // A transaction starts with a batch, so that the last stable offset is never inside of one.
        let until = self.readable_until(isolation);
        let Slice { pieces: records, size, end, has_more } =
            self.batches.read(offset, until, max_bytes, at_least_one);
        let aborted = (isolation == Isolation::Committed).then(|| self.aborted.within(offset, end));
        Ok(Read { records, size, has_more, aborted })
    }

    /// Begins the search for the first record with this timestamp or a later one.
    pub(crate) fn find_timestamp(&self, timestamp: i64) -> TimestampSearch {
        // In the first batch such records may all be below the start of the log.
        let numbers = self.batches.find_timestamp(timestamp).take(2);
        let batches = numbers.filter_map(|number| self.batches.get(number)).collect();
        TimestampSearch { batches, from: self.start(), timestamp, limit: self.space.codec_bytes }
    }

    /// Begins the search for the first of the records with the largest timestamp.
    pub(crate) fn find_max_timestamp(&self) -> TimestampSearch {
        self.find_timestamp(self.batches.max_timestamp().unwrap_or(i64::MAX))
    }
}

/// A search in batches that may have to be decompressed, for which the log need not be locked.
#[derive(Debug)]
pub(crate) struct TimestampSearch {
    batches: Vec<Bytes>,
    from: i64,
    timestamp: i64,
    limit: usize,
}

impl TimestampSearch {
    /// The timestamp and the offset of the record.
    pub(crate) fn run(&self) -> Option<(i64, i64)> {
        self.batches.iter().find_map(|batch| {
            let batch = RecordBatch::read(batch).ok()?;
            let mut records = Records::of(&batch, self.limit);
            loop {
                let record = records.skim().ok()??;
                let offset = batch.header().base_offset.saturating_add(record.offset_delta.into());
                if record.timestamp >= self.timestamp && offset >= self.from {
                    return Some((record.timestamp, offset));
                }
            }
        })
    }
}
