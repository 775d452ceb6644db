//! Random runs with crashes, truncations, retention, compaction, and files that land late. After each
//! step, the producers are compared with the whole history of the log.

use super::host::{File, Host, LEVELS, Level, Reply, abort_marker, encode, header};
use crate::host::TODAY;
use crate::log::CLIENT;
use crate::seed::exact_seeds;
use kafka_coordination::producer::{BatchHeader, MAX_SEQUENCE, Origin, increment};
use kafka_coordination::{SeededRandom, WriteOutcome};
use rand::RngExt;
use rand::seq::IteratorRandom;

const RUNS: u64 = 100;
const STEPS: usize = 120;
/// The producers from 2 on are transactional at the lower level.
const PRODUCERS: i64 = 4;

/// What is not as it should be. With any of it, a load may forget producers or read the whole log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Faults {
    /// Truncations go below the committed offset, as after an unclean election.
    cuts_committed: bool,
    /// The host passes its log end offset as the committed one.
    commits_early: bool,
    /// Files land in any order or are damaged, and retention and compaction ignore them.
    ignores_files: bool,
}

/// What the runs have reached.
#[derive(Debug, Default)]
struct Counts {
    loads_from_file: usize,
    loads_of_purged_log: usize,
    refused_files: usize,
}

struct Run<'a> {
    host: Host,
    level: Level,
    faults: Faults,
    /// All batches of the log, also those that retention and compaction have removed.
    history: Vec<BatchHeader>,
    files_in_flight: Vec<File>,
    random: SeededRandom,
    counts: &'a mut Counts,
}

impl Run<'_> {
    fn is_exact(&self) -> bool {
        self.faults == Faults::default()
    }

    fn step(&mut self) -> Result<(), String> {
        match self.random.random_range(0..100) {
            0 => self.write(WriteOutcome::Unknown, false)?,
            1..3 => self.write(WriteOutcome::Unknown, true)?,
            3..50 => self.write(WriteOutcome::Stored, true)?,
            50..58 => {
                let offset = self.boundary(self.host.disk.committed, self.host.disk.end);
                self.host.commit(offset);
            }
            58..70 => {
                let file = self.checkpoint();
                self.files_in_flight.extend(file);
            }
            70..80 => self.land_file(),
            80..92 => self.truncate_or_crash()?,
            92..95 if self.faults.ignores_files => self.delete_carelessly(),
            92..95 => self.delete(),
            _ => self.compact(),
        }
        self.check_acknowledgements()?;
        if self.is_exact() { self.check_producers() } else { Ok(()) }
    }

    /// An offset between two batches, from `low` to `high`; `low` if there is none.
    fn boundary(&mut self, low: i64, high: i64) -> i64 {
        let ends = self.history.iter().map(|it| it.last_offset() + 1).chain([0]);
        ends.filter(|it| (low..=high).contains(it)).choose(&mut self.random).unwrap_or(low)
    }

    /// The last sequence and the last offset of a producer's last five batches, the newest first.
    fn window(&self, id: i64) -> Vec<(i32, i64)> {
        let own = self.history.iter().rev().filter(|it| it.producer_id == id);
        let epoch = own.clone().next().map(|it| it.producer_epoch);
        let data =
            own.take_while(|it| Some(it.producer_epoch) == epoch).filter(|it| !it.is_control);
        let ends = |it: &BatchHeader| {
            (increment(it.base_sequence, it.last_offset_delta), it.last_offset())
        };
        data.take(5).map(ends).collect()
    }

    /// After a truncation, a producer sends the same bytes again.
    fn next_batch(&mut self) -> (Vec<u8>, Origin) {
        let id = self.random.random_range(-1..PRODUCERS);
        let origin = if self.random.random_ratio(1, 5) { Origin::Replication } else { CLIENT };
        if id < 0 {
            return (encode(BatchHeader::new(TODAY), 1), origin);
        }
        let is_transactional = self.level == Level::Lower && id >= 2;
        let epoch =
            self.history.iter().rfind(|it| it.producer_id == id).map(|it| it.producer_epoch);
        if is_transactional && self.random.random_ratio(1, 3) {
            let bump = i16::from(self.random.random_ratio(1, 3));
            return (abort_marker(id, epoch.unwrap_or(0) + bump), Origin::Coordinator);
        }
        let (producer_epoch, sequence) = match epoch {
            None => (0, if id == 1 { MAX_SEQUENCE - 3 } else { 0 }),
            Some(epoch) if !is_transactional && self.random.random_ratio(1, 19) => (epoch + 1, 0),
            Some(epoch) => (epoch, self.window(id).first().map_or(0, |it| increment(it.0, 1))),
        };
        let header = BatchHeader { producer_epoch, is_transactional, ..header(id, sequence) };
        (encode(header, 1 + usize::from(sequence % 4 == 2)), origin)
    }

    fn write(&mut self, outcome: WriteOutcome, lands: bool) -> Result<(), String> {
        let ((bytes, origin), end) = (self.next_batch(), self.host.disk.end);
        let mut reply = self.host.write(bytes.clone(), origin, outcome, lands);
        // A failed batch can reach the log by replication. The next one then costs a retry if the log
        // has forgotten their producer.
        if reply == super::HELD {
            reply = self.host.write(bytes, origin, outcome, lands);
        }
        if self.host.disk.end > end {
            self.history.extend(self.host.disk.batches.last().map(|it| it.0));
        } else if matches!(reply, Reply::Duplicate(_)) || (lands && self.is_exact()) {
            return Err(format!("a new batch gets {reply:?}"));
        }
        if outcome == WriteOutcome::Unknown { self.check_load() } else { Ok(()) }
    }

    fn checkpoint(&mut self) -> Option<File> {
        let disk = &self.host.disk;
        self.host.checkpoint(if self.faults.commits_early { disk.end } else { disk.committed })
    }

    fn land_file(&mut self) {
        let choices = if self.faults.ignores_files { usize::MAX } else { 1 };
        let indexes = (0..self.files_in_flight.len()).take(choices);
        let Some(index) = indexes.choose(&mut self.random) else { return };
        let (offset, mut bytes) = self.files_in_flight.remove(index);
        if self.faults.ignores_files && self.random.random_ratio(1, 10) {
            *bytes.iter_mut().choose(&mut self.random).unwrap() ^= 4;
        }
        self.host.disk.file = Some((offset, bytes));
    }

    fn truncate_or_crash(&mut self) -> Result<(), String> {
        if self.random.random_ratio(3, 4) {
            let disk = &self.host.disk;
            let low = if self.faults.cuts_committed { disk.start } else { disk.committed };
            let end = self.boundary(low.max(disk.end - 4), disk.end);
            self.host.disk.truncate(end);
            self.history.retain(|it| it.last_offset() < end);
            self.host.leader_epoch += i32::from(self.host.leader_epoch >= 0);
        }
        if self.random.random() {
            self.host.restart();
        } else {
            self.host.load();
        }
        self.check_load()
    }

    /// Retention stores a new checkpoint behind those in flight, and deletes at most up to its offset.
    fn delete(&mut self) {
        if self.random.random() {
            self.host.commit(self.host.disk.end);
        }
        let Some(file) = self.checkpoint() else { return };
        let (start, limit) = (self.host.disk.start, file.0.min(self.host.disk.committed));
        self.files_in_flight.clear();
        self.host.disk.file = Some(file);
        let low = if self.random.random_ratio(1, 4) { limit.max(start) } else { start };
        let start = self.boundary(low, limit);
        self.host.disk.delete_below(start);
    }

    fn delete_carelessly(&mut self) {
        let start = self.boundary(self.host.disk.start, self.host.disk.committed);
        // No load can check a stale file that ends at the log's start. That is a listed mistake.
        let mut files = self.files_in_flight.iter().chain(&self.host.disk.file);
        if !(self.faults.cuts_committed && files.any(|it| it.0 == start)) {
            self.host.disk.delete_below(start);
        }
    }

    /// Keeps the transactions, and the last batch of each producer.
    fn compact(&mut self) {
        let disk = &self.host.disk;
        let last_of_file = disk.file.as_ref().map_or(0, |it| it.0 - 1);
        let limit = if self.is_exact() { last_of_file.min(disk.committed) } else { disk.committed };
        let until = self.boundary(disk.compacted, limit);
        let last_of =
            |id| self.history.iter().rfind(|it| it.producer_id == id && it.last_offset() < until);
        self.host.disk.batches.retain(|(it, _)| {
            let is_last = it.producer_id >= 0 && last_of(it.producer_id) == Some(it);
            it.last_offset() >= until || it.is_transactional || is_last
        });
        self.host.disk.compacted = until;
    }

    fn check_load(&mut self) -> Result<(), String> {
        let Host { disk, batches_read, file_error, .. } = &self.host;
        let has_used_file = disk.file.is_some() && file_error.is_none();
        self.counts.loads_from_file += usize::from(has_used_file);
        self.counts.loads_of_purged_log += usize::from(has_used_file && disk.batches.is_empty());
        self.counts.refused_files += usize::from(file_error.is_some());
        let behind_file = disk.from(disk.file.as_ref().map_or(0, |it| it.0)).len();
        if self.is_exact() && (file_error.is_some() || *batches_read > behind_file + 1) {
            return Err(format!("a load reads {batches_read} batches, after {file_error:?}"));
        }
        Ok(())
    }

    /// Each batch whose retry would be acknowledged is stored at that offset.
    fn check_acknowledgements(&self) -> Result<(), String> {
        let name = |it: &BatchHeader| {
            (it.producer_id, it.producer_epoch, it.base_sequence, it.last_offset())
        };
        for (id, entry) in self.host.producers() {
            for cached in entry.window().iter() {
                let cached = (id, entry.epoch(), cached.first_sequence(), cached.last_offset);
                if !self.history.iter().any(|it| name(it) == cached) {
                    return Err(format!("the log lacks {cached:?}, which would be acknowledged"));
                }
            }
        }
        Ok(())
    }

    /// No retry would be stored twice, and consumers read just the decided transactions.
    fn check_producers(&self) -> Result<(), String> {
        let (producers, disk) = (self.host.producers(), &self.host.disk);
        let mut stable = disk.committed;
        for id in 0..PRODUCERS {
            let entry = producers.iter().filter(|it| it.0 == id);
            let batches = entry.flat_map(|it| it.1.window().iter().rev());
            let found: Vec<_> = batches.map(|it| (it.last_sequence, it.last_offset)).collect();
            if found != self.window(id) {
                return Err(format!("producer {id} has {found:?} for {:?}", self.window(id)));
            }
            let own = self.history.iter().rev().filter(|it| it.producer_id == id);
            let undecided =
                own.take_while(|it| !(it.is_control && it.base_offset < disk.committed));
            let data = undecided.filter(|it| it.is_transactional && !it.is_control);
            stable = data.map(|it| it.base_offset).fold(stable, i64::min);
        }
        match self.host.last_stable_offset() {
            Some(found) if found != stable.max(disk.start) => {
                Err(format!("the last stable offset is {found}, and not {stable}"))
            }
            _ => Ok(()),
        }
    }
}

/// The leader epoch is -1 for a host without any. Otherwise each truncation begins the next.
fn run(level: Level, leader_epoch: i32, faults: Faults) -> Counts {
    let mut counts = Counts::default();
    for seed in exact_seeds(RUNS) {
        let mut run = Run {
            host: Host::open(level, <_>::default(), leader_epoch, TODAY),
            level,
            faults,
            history: Vec::new(),
            files_in_flight: Vec::new(),
            random: SeededRandom::new(seed),
            counts: &mut counts,
        };
        for step in 0..STEPS {
            assert_eq!(run.step(), Ok(()), "seed {seed}, step {step}, {level:?}, {faults:?}");
        }
    }
    counts
}

#[test]
fn a_host_that_keeps_the_rules_never_forgets_a_batch_and_reads_only_the_tail() {
    for level in LEVELS {
        for leader_epoch in [-1, 0] {
            let counts = run(level, leader_epoch, Faults::default());
            assert!(counts.loads_from_file > 0 && counts.loads_of_purged_log > 0, "{counts:?}");
        }
    }
}

/// Only the rule that a checkpoint is committed protects this host.
#[test]
fn no_file_acknowledges_a_missing_batch_in_a_log_without_leader_epochs() {
    for level in LEVELS {
        let counts = run(level, -1, Faults { ignores_files: true, ..Faults::default() });
        assert!(counts.loads_from_file > 0 && counts.refused_files > 0, "{counts:?}");
    }
}

/// Only the checkpoint's last batch protects this host.
#[test]
fn no_stale_file_acknowledges_a_missing_batch_in_a_log_with_leader_epochs() {
    for level in LEVELS {
        for faults in [
            Faults { cuts_committed: true, ..Faults::default() },
            Faults { commits_early: true, ..Faults::default() },
            Faults { cuts_committed: true, ignores_files: true, ..Faults::default() },
        ] {
            let counts = run(level, 0, faults);
            assert!(counts.loads_from_file > 0 && counts.refused_files > 0, "{counts:?}");
        }
    }
}
