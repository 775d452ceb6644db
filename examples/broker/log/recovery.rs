//! Opening a log from its files after the process has died.
//!
//! 1. [`Log::verify`] reads all batches and changes no file. Only a torn write at the end of a
//!    segment is tolerated. Any other damage is an error that names the file.
//! 2. [`Verified::recover`] removes the torn write, and rebuilds what is derived from the batches:
//!    transaction indexes and the producers. For these
//!    [`Rebuild`](kafka_coordination::producer::Rebuild) gives the steps: which snapshot to load,
//!    which part of the log to replay, and which snapshots to write or to delete.

use super::aborted::{Aborted, OpenTransactions};
use super::batches::Batches;
use super::files::{Files, Found, INDEX, LOG};
use super::{LEADER_EPOCH, Log, LogConfig};
use crate::storage::disk::{self, about, damaged, with_suffix};
use crate::{fields, torn};
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    MissingSnapshots, Origin, RebuildStep, RecordBatch, RecordBatchError, Snapshot,
};
use std::error::Error;
use std::fmt::Display;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use tracing::warn;

/// What it took to open logs.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Recovered {
    /// Batches that were replayed because no snapshot covers them.
    pub(crate) batches_replayed: usize,
    pub(crate) snapshots_loaded: usize,
    /// The bytes of torn writes.
    pub(crate) bytes_cut: usize,
}

/// A log whose batches are all read and valid, and whose files are as they were found.
#[derive(Debug)]
pub(crate) struct Verified {
    log: Log,
    files: Files,
    snapshots: Vec<i64>,
    open: OpenTransactions,
    /// Torn writes: the segment, its valid bytes, and the bytes behind them.
    torn: Vec<(i64, u64, usize)>,
    /// Whether every record since offset 0 is there, so that the indexes follow exactly from them.
    is_complete: bool,
}

impl Log {
    /// Reads the log that is in this directory, or is to be.
    pub(crate) fn verify(config: &LogConfig, directory: PathBuf) -> io::Result<Verified> {
        let files = Files::new(directory, Arc::clone(&config.space.reserve));
        let Found { segments, snapshots, start } = files.find()?;
        let first = segments.keys().next().copied().unwrap_or(0);
        let log = Self { batches: Batches::new(first, &config.space.records), ..Self::new(config) };
        let (open, torn) = (OpenTransactions::default(), Vec::new());
        let mut verified = Verified { log, files, snapshots, open, torn, is_complete: first == 0 };
        let start = start.unwrap_or(first);
        let next = segments.keys().skip(1).copied().map(Some).chain([None]);
        for ((base, path), next) in segments.iter().zip(next) {
            verified.read_segment(path, *base, next, start).map_err(about(path))?;
        }
        if start > verified.log.end() {
            return Err(verified.files.start_beyond(verified.log.end()));
        }
        if let (None, Some(offset)) = (segments.first_key_value(), verified.snapshots.first()) {
            return Err(damaged(&verified.files.snapshot(*offset), "all segments are missing"));
        }
        Ok(verified)
    }

    /// Verifies and recovers a log by itself.
    pub(crate) fn open(
        config: &LogConfig,
        directory: PathBuf,
        now: Timestamp,
    ) -> io::Result<(Self, Recovered)> {
        Self::verify(config, directory)?.recover(now)
    }
}

impl Verified {
    /// Reads the batches of a segment, which the one at `next` follows. Keeps those from `start` on.
    fn read_segment(
        &mut self,
        path: &Path,
        base: i64,
        next: Option<i64>,
        start: i64,
    ) -> io::Result<()> {
        let file = File::open(path)?;
        let metadata = file.metadata()?;
        let modified = metadata.modified()?.duration_since(UNIX_EPOCH).unwrap_or_default();
        let modified = Timestamp::from_millis(modified.as_millis().try_into().unwrap_or(i64::MAX));
        self.log.begin_segment(base, modified);
        let mut file = BufReader::new(file.take(metadata.len()));
        let (mut first_gap, mut first_other_epoch) = (None, None);
        loop {
            let (position, end) = (self.log.segments.last_bytes(), self.log.end());
            let mut bytes = read_batch(&mut file)?;
            if bytes.is_empty() {
                break;
            }
            let batch = RecordBatch::read(&bytes).and_then(|it| it.check_checksum().map(|()| it));
            let batch = match batch {
                Ok(batch) => batch,
                Err(error) => {
                    file.read_to_end(&mut bytes)?;
                    if !torn::is_torn(&bytes, end) {
                        return Err(damaged_at(position, end, error));
                    }
                    self.torn.push((base, position, bytes.len()));
                    break;
                }
            };
            // The checksum covers neither the base offset nor the leader epoch.
            let header = *batch.header();
            if header.base_offset < end || next.is_some_and(|next| header.last_offset() >= next) {
                let reason = format!("a batch at offset {} is out of order", header.base_offset);
                return Err(damaged_at(position, end, reason));
            }
            if header.base_offset > end {
                first_gap.get_or_insert((position, end));
            }
            self.is_complete &= header.base_offset == end && header.count > 0;
            self.note_transactions(&batch).map_err(|error| damaged_at(position, end, error))?;
            if header.partition_leader_epoch != LEADER_EPOCH {
                first_other_epoch.get_or_insert(position);
                fields::LEADER_EPOCH.set(&mut bytes, LEADER_EPOCH.to_be_bytes());
            }
            self.log.segments.grow(bytes.len(), modified);
            self.log.batches.push(bytes.into_boxed_slice().into(), &header);
            self.log.batches.begin_at(start.min(self.log.end()));
            self.log.retain_batches();
        }
        if let Some(position) = first_other_epoch {
            let path = path.display();
            warn!("{path}: byte {position}: an unknown leader epoch is ignored");
        }
        self.check_end(next, first_gap)
    }

    fn note_transactions(&mut self, batch: &RecordBatch<'_>) -> Result<(), RecordBatchError> {
        if let Some(aborted) = self.open.push(batch)? {
            self.log.aborted.push(aborted);
            self.log.segments.count_aborted();
        }
        Ok(())
    }

    /// Checks that the segment just read ends where it must.
    fn check_end(&self, next: Option<i64>, first_gap: Option<(u64, i64)>) -> io::Result<()> {
        let end = self.log.end();
        match (next, first_gap) {
            (Some(next), _) if next != end => {
                let reason = format!("records are missing up to the next segment, at {next}");
                Err(damaged_at(self.log.segments.last_bytes(), end, reason))
            }
            // Compaction leaves gaps, but only in segments that were rolled, which takes a snapshot.
            (None, Some((position, offset))) if !self.snapshots.contains(&end) => {
                Err(damaged_at(position, offset, "the next batch has a later offset"))
            }
            _ => Ok(()),
        }
    }

    /// Repairs what a crash has left, and makes the log ready for use.
    pub(crate) fn recover(self, now: Timestamp) -> io::Result<(Log, Recovered)> {
        let Self { mut log, files, snapshots, torn, is_complete, .. } = self;
        let mut recovered = Recovered::default();
        if !log.segments.bases().is_empty() {
            files.clean_up(log.segments.bases())?;
        }
        for (segment, len, bytes) in torn {
            let path = files.path(segment, LOG);
            disk::truncate(&path, len)?;
            warn!("{}: {bytes} bytes of a torn write are removed", path.display());
            recovered.bytes_cut += bytes;
        }
        log.rebuild_indexes(&files, is_complete)?;
        log.aborted.forget_before(log.start());
        let snapshots = usable_snapshots(&files, snapshots, log.end())?;
        log.producers.list_snapshots(snapshots);
        log.files = Some(files);
        log.compacted_until = log.start();
        log.delete_segments()?;
        log.rebuild_producers(now, &mut recovered)?;
        // Not earlier: after a crash in a roll, a stray snapshot may be the only trace of a
        // producer whose records were deleted.
        log.drop_stray_snapshots()?;
        // There is one replica, and it has everything.
        log.producers.on_high_watermark(log.end());
        log.account();
        Ok((log, recovered))
    }
}

impl Log {
    /// The error for a batch whose checksum is right, and whose records cannot be read.
    pub(crate) fn damaged_at(&self, offset: i64, reason: impl Display) -> io::Error {
        let segment = self.files.as_ref().zip(self.segments.of(offset));
        let path = segment.map(|(files, segment)| files.path(segment, LOG)).unwrap_or_default();
        damaged(&path, format_args!("damaged at offset {offset}: {reason}"))
    }

    /// Makes each transaction index match its segment. The broker itself never relies on them.
    fn rebuild_indexes(&self, files: &Files, is_complete: bool) -> io::Result<()> {
        let ends = self.segments.bases().iter().skip(1).copied().chain([i64::MAX]);
        for (&base, end) in self.segments.bases().iter().zip(ends) {
            let path = files.path(base, INDEX);
            let expected = Aborted::encode_all(self.aborted.ended_within(base..end));
            let found = disk::read(&path)?.unwrap_or_default();
            if found == expected {
                continue;
            }
            // After a crash entries are missing at the end. Without all records, they may differ.
            if is_complete && !expected.starts_with(&found) {
                set_aside(&path, "it does not match its segment")?;
            }
            // On a full disk it stays behind until the next start.
            let _ = disk::replace(&path, &expected);
        }
        Ok(())
    }

    fn rebuild_producers(&mut self, now: Timestamp, recovered: &mut Recovered) -> io::Result<()> {
        let segments = self.segments.bases().to_vec();
        let (start, end, from) = (self.start(), self.end(), self.reload_from());
        let mut rebuild =
            self.producers.rebuild(segments, start, end, MissingSnapshots::Scan, from);
        while let Some(step) = rebuild.next_step(&mut self.producers) {
            match step {
                RebuildStep::Delete(offsets) => self.delete_snapshots(&offsets)?,
                RebuildStep::Load(offset) => {
                    recovered.snapshots_loaded += usize::from(self.load_snapshot(offset, now)?);
                }
                RebuildStep::Write(offset) => self.write_snapshot(offset),
                RebuildStep::Replay { from, until, .. } => {
                    let replayed = self.replay(from, until, now);
                    recovered.batches_replayed +=
                        replayed.map_err(|it| self.damaged_at(from, it))?;
                }
                step => return Err(io::Error::other(format!("no such step: {step:?}"))),
            }
        }
        Ok(())
    }

    /// Loads a snapshot, or sets it aside if it is inconsistent. Returns whether it was loaded.
    fn load_snapshot(&mut self, offset: i64, now: Timestamp) -> io::Result<bool> {
        let Some(path) = self.files.as_ref().map(|it| it.snapshot(offset)) else {
            return Ok(false);
        };
        let bytes = disk::read(&path)?.unwrap_or_default();
        let is_loaded = Snapshot::parse(&bytes).is_ok_and(|snapshot| {
            self.producers.load_snapshot(offset, snapshot.iter(), now).is_ok()
        });
        if !is_loaded {
            self.producers.forget_snapshot(offset);
            set_aside(&path, "its producers are inconsistent")?;
        }
        Ok(is_loaded)
    }

    /// Replays a part of the log for the producers. Returns the number of batches.
    fn replay(&mut self, from: i64, until: i64, now: Timestamp) -> Result<usize, Box<dyn Error>> {
        let (first, last) = (self.batches.first_from(from), self.batches.first_from(until));
        for bytes in (first..last).map_while(|number| self.batches.get(number)) {
            let batch = RecordBatch::read(&bytes)?.producer_batch()?;
            let mut append = self.producers.append(Origin::Replication);
            let _never_a_duplicate = append.push(&batch)?;
            append.commit(now);
            // The aborted ones are known from reading the segments.
            while self.producers.next_completed().is_some() {
                self.producers.confirm_completed();
            }
            self.producers.on_high_watermark(batch.last_offset + 1);
        }
        Ok(last.saturating_sub(first))
    }
}

/// Reads the bytes that the next batch claims, as far as they are there.
fn read_batch(file: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.take(fields::LENGTH_END as u64).read_to_end(&mut bytes)?;
    let length = u64::try_from(i32::from_be_bytes(fields::LENGTH.get(&bytes))).unwrap_or(0);
    file.take(length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The snapshots that are intact and within a log that ends at `end`. Sets the others aside.
fn usable_snapshots(files: &Files, offsets: Vec<i64>, end: i64) -> io::Result<Vec<i64>> {
    let mut usable = Vec::new();
    for offset in offsets {
        let path = files.snapshot(offset);
        match Snapshot::parse(&disk::read(&path)?.unwrap_or_default()) {
            Err(error) => set_aside(&path, error)?,
            Ok(_) if offset > end => {
                set_aside(
                    &path,
                    format_args!("the log has lost its records from offset {end} on"),
                )?;
            }
            Ok(_) => usable.push(offset),
        }
    }
    Ok(usable)
}

/// Reports a damaged file that is derived from the segments, and keeps it under another name.
fn set_aside(path: &Path, reason: impl Display) -> io::Result<()> {
    let aside = with_suffix(path, "damaged");
    let (name, kept) = (path.display(), aside.display());
    warn!("{name}: {reason}. It is rebuilt from the log, and kept as {kept}");
    disk::rename(path, &aside)
}

fn damaged_at(position: u64, offset: i64, reason: impl Display) -> io::Error {
    let text = format!("damaged at byte {position}, offset {offset}: {reason}");
    io::Error::new(io::ErrorKind::InvalidData, text)
}
