//! A disk on which each operation can fail, and whose power can fail before each.

use crate::choices::Choices;
use crate::file::Disk;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::mem::take;
use std::rc::Rc;

const SECTOR: usize = 512;
/// The error of each operation that fails.
pub(crate) const FAULT: io::ErrorKind = io::ErrorKind::StorageFull;

/// How often each rare thing has happened.
pub(crate) type Coverage = Rc<RefCell<BTreeMap<&'static str, u64>>>;

pub(crate) fn count(coverage: &Coverage, what: &'static str) {
    *coverage.borrow_mut().entry(what).or_default() += 1;
}

#[derive(Default)]
struct File {
    /// What a read returns.
    cached: Vec<u8>,
    durable: Vec<u8>,
    /// The position and the bytes of each write that is not synced, split at sectors.
    unsynced: Vec<(usize, Vec<u8>)>,
}

fn overwrite(file: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    file.resize(file.len().max(end), 0);
    file[position..end].copy_from_slice(bytes);
}

impl File {
    /// Writes the sectors that `keeps` chooses. As in Linux, no later sync writes the others.
    fn flush(&mut self, mut keeps: impl FnMut() -> bool) {
        for (position, bytes) in take(&mut self.unsynced).into_iter().filter(|_| keeps()) {
            overwrite(&mut self.durable, position, &bytes);
        }
    }
}

pub(crate) struct State {
    choices: Choices,
    coverage: Coverage,
    files: BTreeMap<u64, File>,
    /// The last file that was created.
    pub(crate) newest: u64,
    /// The file that has the name, and the one that has it after a power failure.
    named: Option<u64>,
    durably_named: Option<u64>,
    /// One in this many operations fails.
    pub(crate) odds: Option<usize>,
    /// The process has died in an operation, so no later one has an effect.
    pub(crate) is_dead: bool,
    /// The planted mistake of a store that reports a write before its sync.
    pub(crate) skips_syncs: bool,
}

impl State {
    /// Returns whether an operation fails. It may have had a part of its effect.
    fn fails(&mut self, operation: &'static str) -> io::Result<bool> {
        if self.is_dead {
            return Err(FAULT.into());
        }
        let fails = self.odds.is_some_and(|odds| self.choices.one_in(odds));
        if fails {
            count(&self.coverage, operation);
            self.is_dead = self.choices.one_in(3);
        }
        Ok(fails)
    }

    fn result(fails: bool) -> io::Result<()> {
        if fails { Err(FAULT.into()) } else { Ok(()) }
    }

    pub(crate) fn lose_power(&mut self) {
        if self.choices.one_in(2) {
            self.durably_named = self.named;
        }
        self.named = self.durably_named;
        for file in self.files.values_mut() {
            file.flush(|| self.choices.one_in(2));
            file.cached = file.durable.clone();
        }
    }

    pub(crate) fn contents(&mut self) -> Option<&mut Vec<u8>> {
        Some(&mut self.files.get_mut(&self.named?)?.cached)
    }
}

#[derive(Clone)]
pub(crate) struct SimulatedDisk(pub(crate) Rc<RefCell<State>>);

impl SimulatedDisk {
    pub(crate) fn new(seed: u64, coverage: &Coverage) -> Self {
        Self(Rc::new(RefCell::new(State {
            choices: Choices::new(seed),
            coverage: Rc::clone(coverage),
            files: BTreeMap::new(),
            newest: 0,
            named: None,
            durably_named: None,
            odds: None,
            is_dead: false,
            skips_syncs: false,
        })))
    }
}

impl Disk for SimulatedDisk {
    type File = u64;

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        let state = &mut *self.0.borrow_mut();
        State::result(state.fails("a failed read")?)?;
        Ok(state.contents().cloned())
    }

    fn create(&mut self) -> io::Result<u64> {
        let state = &mut *self.0.borrow_mut();
        State::result(state.fails("a failed creation")?)?;
        state.files.retain(|id, _| [state.named, state.durably_named].contains(&Some(*id)));
        state.newest += 1;
        state.files.insert(state.newest, File::default());
        Ok(state.newest)
    }

    fn write_at(&mut self, file: &mut u64, position: u64, mut bytes: &[u8]) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        let fails = state.fails("a torn write")?;
        let file = state.files.get_mut(file).unwrap();
        let mut position = usize::try_from(position).unwrap();
        while !(bytes.is_empty() || fails && state.choices.one_in(2)) {
            let sector = bytes.split_off(..bytes.len().min(SECTOR - position % SECTOR)).unwrap();
            overwrite(&mut file.cached, position, sector);
            file.unsynced.push((position, sector.to_vec()));
            position += sector.len();
        }
        State::result(fails)
    }

    fn sync(&mut self, file: &mut u64) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        let fails = state.fails("a failed sync")?;
        let file = state.files.get_mut(file).unwrap();
        // Only a header's sync is skipped, which leaves a valid file.
        let is_header = matches!(&*file.unsynced, [(0, _)]) && !file.durable.is_empty();
        if !(state.skips_syncs && is_header) {
            file.flush(|| !fails || state.choices.one_in(2));
        }
        State::result(fails)
    }

    fn rename(&mut self) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        let fails = state.fails("a failed rename")?;
        if !fails || state.choices.one_in(2) {
            state.named = Some(state.newest);
        }
        State::result(fails)
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        let state = &mut *self.0.borrow_mut();
        State::result(state.fails("a failed sync of the directory")?)?;
        state.durably_named = state.named;
        Ok(())
    }
}
