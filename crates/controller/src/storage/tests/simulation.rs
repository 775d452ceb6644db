//! The storage on a seeded, faulty disk. As in a node, any error ends the process.
//!
//! 1. A start succeeds after any fault, unless another one strikes it. A start that refuses a damaged
//!    file has changed none.
//! 2. It finds each vote, flushed record, truncation and snapshot that was reported as done, and all
//!    that an earlier start has found. The interrupted step has happened in whole, or not at all.

use super::seed::{seeds, storage_seeds};
use super::{NOW, TempDir, snapshot};
use crate::storage::disk::injection::{self, Fault, Loss, below};
use crate::storage::{Disk, MetaProperties, Recovered, snapshots};
use kafka_coordination::SeededRandom;
use kafka_coordination::kraft::log::{OffsetAndEpoch, encode_data_batch};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey, VoterSet};
use kafka_coordination::kraft::{ElectionState, Persist};
use std::{fs, io};

const PROCESSES: usize = 12;
const FAULTS: [Fault; 6] =
    [Fault::Kill, Fault::NoSpace, Fault::Io, Fault::ReadIo, Fault::FsyncNoSpace, Fault::FsyncIo];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Batch {
    base_offset: i64,
    end: OffsetAndEpoch,
    /// Tells it from other batches that had these offsets.
    value: usize,
}

impl Batch {
    fn encode(&self) -> Vec<u8> {
        let value = self.value.to_string().repeat(1 + self.value % 9);
        let values: Vec<_> = (self.base_offset..self.end.offset).map(|_| value.as_str()).collect();
        let mut bytes = Vec::new();
        encode_data_batch(self.base_offset, self.end.epoch, NOW, values, &mut bytes).unwrap();
        bytes
    }
}

#[derive(Clone, Debug)]
enum Step {
    Vote(ElectionState),
    Append(Batch),
    Flush,
    Truncate(i64),
    WriteSnapshot(OffsetAndEpoch),
    /// A download that is discarded, or still in progress when the process ends.
    BeginSnapshot(OffsetAndEpoch),
    InstallSnapshot(OffsetAndEpoch),
    DeletePrefix(OffsetAndEpoch),
}

/// What the directory must hold.
#[derive(Clone, Debug)]
struct Model {
    election: Option<ElectionState>,
    /// Ascending. The log starts at the first.
    snapshots: Vec<OffsetAndEpoch>,
    batches: Vec<Batch>,
    flushed_offset: i64,
}

impl Model {
    fn end(&self) -> OffsetAndEpoch {
        self.batches.last().map_or(self.snapshots[0], |it| it.end)
    }

    fn latest_snapshot(&self) -> OffsetAndEpoch {
        *self.snapshots.last().unwrap()
    }

    fn after(mut self, step: &Step) -> Self {
        match *step {
            Step::Vote(ref election) => self.election = Some(election.clone()),
            Step::Append(batch) => self.batches.push(batch),
            Step::Flush => self.flushed_offset = self.end().offset,
            Step::Truncate(offset) => self.batches.retain(|it| it.end.offset <= offset),
            Step::WriteSnapshot(id) => self.snapshots.push(id),
            Step::BeginSnapshot(_) => {}
            Step::InstallSnapshot(id) => (self.snapshots, self.batches) = (vec![id], Vec::new()),
            Step::DeletePrefix(id) => {
                self.snapshots.retain(|it| *it >= id);
                self.batches.retain(|it| it.base_offset >= id.offset);
            }
        }
        self.flushed_offset = self.flushed_offset.min(self.end().offset);
        self
    }

    /// Each state that a loss of unflushed records leaves. A snapshot of lost ones replaces the log.
    fn after_power_failure(&self) -> impl Iterator<Item = Self> {
        let unflushed = self.batches.iter().filter(|it| it.base_offset >= self.flushed_offset);
        let steps = unflushed.map(|lost| match self.latest_snapshot() {
            id if id.offset > lost.base_offset => Step::InstallSnapshot(id),
            _ => Step::Truncate(lost.base_offset),
        });
        steps.map(|step| self.clone().after(&step))
    }

    fn matches(&self, Recovered { disk, storage, .. }: &Recovered, log: &[u8]) -> bool {
        storage.election == self.election
            && [storage.log.snapshots(), disk.snapshots.ids()] == [&self.snapshots[..]; 2]
            && [storage.log.start_offset(), disk.log.start_offset()]
                == [self.snapshots[0].offset; 2]
            && storage.log.end() == self.end()
            && log == self.batches.iter().map(Batch::encode).collect::<Vec<_>>().concat()
    }
}

struct Simulation {
    seed: u64,
    dir: TempDir,
    random: SeededRandom,
    loss: Loss,
    /// What the first successful start has found.
    identity: Option<(MetaProperties, VoterSet)>,
    model: Model,
    /// The step that has failed, and whether the power has, since the last successful start.
    interrupted: Option<Step>,
    has_lost_power: bool,
    trace: Vec<String>,
}

impl Simulation {
    fn below(&mut self, bound: usize) -> usize {
        below(&mut self.random, bound)
    }

    fn between(&mut self, min: i64, max: i64) -> i64 {
        min + i64::try_from(self.below((max - min + 1).try_into().unwrap())).unwrap()
    }

    /// Runs `call`, with a fault once in `odds` times. It must fail if the fault strikes, and only then.
    fn attempt<T>(
        &mut self,
        odds: usize,
        operations: usize,
        call: impl FnOnce(&Self) -> io::Result<T>,
    ) -> Option<T> {
        if self.below(odds) == 0 {
            let fault = FAULTS[self.below(FAULTS.len())];
            let bound = 1 + self.below(operations);
            let (successes, failures) = (self.below(bound), [1, usize::MAX][self.below(2)]);
            self.trace.push(format!("  {fault:?} after {successes} operations"));
            injection::schedule(fault, successes, failures);
        }
        let result = call(self);
        assert_eq!(result.is_ok(), injection::struck().is_empty(), "{:?}", result.as_ref().err());
        injection::clear();
        result.inspect_err(|_| self.trace.push("  failed".into())).ok()
    }

    /// Runs one process, from its start to a fault or a kill.
    fn run_process(&mut self) {
        self.trace.push("start".into());
        let random = &mut SeededRandom::new(self.trace.len() as u64);
        let Some(recovered) = self.attempt(2, 32, |it| it.dir.open_with(random)) else { return };
        let mut disk = self.check(recovered);
        while self.below(10) > 0 {
            let step = self.choose_step();
            self.trace.push(format!("{step:?}"));
            if self.attempt(3, 16, |it| it.execute(&mut disk, &step)).is_none() {
                self.interrupted = Some(step);
                return;
            }
            self.model = self.model.clone().after(&step);
        }
    }

    /// Any step that a replica could ask for. The records of the latest snapshot are committed.
    fn choose_step(&mut self) -> Step {
        let (end, committed) = (self.model.end(), self.model.latest_snapshot().offset);
        let epoch = self.model.election.as_ref().map_or(0, ElectionState::epoch);
        match if epoch == 0 { 0 } else { self.below(14) } {
            0 => {
                let id = self.below(3).try_into().unwrap();
                let key = ReplicaKey::new(id, self.identity.as_ref().unwrap().0.directory_id);
                Step::Vote(ElectionState::with_voted_candidate(epoch + 1, key, []).unwrap())
            }
            1..=3 => Step::Flush,
            4 => Step::Truncate(self.between(committed, end.offset)),
            5 if committed < end.offset => {
                let offset = self.between(committed + 1, end.offset);
                let batch = self.model.batches.iter().find(|it| it.end.offset >= offset);
                Step::WriteSnapshot(batch.unwrap().end)
            }
            6 if self.model.snapshots.len() > 1 => {
                let index = 1 + self.below(self.model.snapshots.len() - 1);
                Step::DeletePrefix(self.model.snapshots[index])
            }
            7 => {
                // One of a later epoch also replaces a longer log.
                let min = if epoch > end.epoch { committed } else { end.offset };
                let id = OffsetAndEpoch::new(self.between(min + 1, end.offset + 3), epoch);
                if self.below(2) == 0 { Step::BeginSnapshot(id) } else { Step::InstallSnapshot(id) }
            }
            _ => Step::Append(Batch {
                base_offset: end.offset,
                end: OffsetAndEpoch::new(end.offset + self.between(1, 3), epoch),
                value: self.trace.len(),
            }),
        }
    }

    fn execute(&self, disk: &mut Disk, step: &Step) -> io::Result<()> {
        let voters = &self.identity.as_ref().unwrap().1;
        let mut receive = |id| {
            disk.snapshots.begin_receiving(id)?;
            snapshot(id, voters).chunks(150).try_for_each(|it| disk.snapshots.write_chunk(it))
        };
        match step.clone() {
            Step::Vote(election) => disk.persist(&Persist { election, version: KRaftVersion::V1 }),
            Step::Append(batch) => disk.log.append(&batch.encode()),
            Step::Flush => disk.log.flush(),
            Step::Truncate(offset) => disk.log.truncate(offset).map(drop),
            Step::WriteSnapshot(id) => disk.snapshots.write(id, &snapshot(id, voters)),
            Step::BeginSnapshot(id) => receive(id),
            Step::InstallSnapshot(id) => {
                receive(id)?;
                disk.snapshots.finish_receiving()?;
                disk.truncate_fully_and_start_at(id)
            }
            Step::DeletePrefix(id) => disk.delete_before(id),
        }
    }

    fn check(&mut self, recovered: Recovered) -> Disk {
        let Recovered { meta, disk, storage, truncated_bytes } = &recovered;
        self.trace.push(format!("  {:?}, {truncated_bytes} bytes cut", storage.log.end()));
        let identity = (meta.clone(), storage.control.voters().clone());
        assert_eq!(*self.identity.get_or_insert_with(|| identity.clone()), identity);
        for id in disk.snapshots.ids() {
            disk.snapshots.control_records(*id).unwrap();
        }
        let mut allowed = vec![self.model.clone()];
        allowed.extend(self.interrupted.take().map(|step| self.model.clone().after(&step)));
        if std::mem::take(&mut self.has_lost_power) {
            allowed.extend(allowed.clone().iter().flat_map(Model::after_power_failure));
        }
        let log = disk.log.read(0, usize::MAX).unwrap();
        let Some(found) = allowed.into_iter().find(|it| it.matches(&recovered, &log)) else {
            panic!("found {:?} and {:?}, not {:?}", storage.election, storage.log, self.model);
        };
        self.model = found.after(&Step::Flush);
        recovered.disk
    }

    /// Damages the latest snapshot for one start, amid whatever the last process has left.
    fn check_refusal(&mut self) {
        let latest = *snapshots::Snapshots::open(&self.dir.file("")).unwrap().ids().last().unwrap();
        self.trace.push(format!("start with a damaged {latest:?}"));
        let path = self.dir.file(&snapshots::file_name(latest));
        let intact = fs::read(&path).unwrap();
        fs::write(&path, &intact[..self.below(intact.len())]).unwrap();
        self.dir.assert_refused();
        fs::write(path, intact).unwrap();
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{}\nSTORAGE_SEED={} replays this", self.trace.join("\n"), self.seed);
        }
    }
}

/// Runs a seed, and returns its trace.
fn run(name: &str, seed: u64) -> Vec<String> {
    let (_root, dir) = TempDir::on_faulty_disk(name, !seed);
    let snapshots = vec![OffsetAndEpoch::BOOTSTRAP];
    let mut simulation = Simulation {
        seed,
        dir,
        random: SeededRandom::new(seed),
        loss: if seed.is_multiple_of(4) { Loss::Reordered } else { Loss::Random },
        identity: None,
        model: Model { election: None, snapshots, batches: Vec::new(), flushed_offset: 0 },
        interrupted: None,
        has_lost_power: false,
        trace: Vec::new(),
    };
    for _ in 0..PROCESSES {
        simulation.run_process();
        if simulation.below(2) == 0 {
            simulation.trace.push("power failure".into());
            injection::power_failure(simulation.loss);
            simulation.has_lost_power = true;
        }
        if simulation.identity.is_some() && simulation.below(12) == 0 {
            simulation.check_refusal();
        }
    }
    simulation.check(simulation.dir.open().unwrap());
    simulation.trace.clone()
}

#[test]
fn the_storage_keeps_what_it_has_reported_through_faults() {
    for seed in storage_seeds(200) {
        run("faults", seed);
    }
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    for seed in seeds(8) {
        assert_eq!(run("first", seed), run("second", seed));
    }
    assert_ne!(run("first", 0), run("second", 1));
}
