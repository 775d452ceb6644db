//! A disk with a page cache, which can fail any operation and lose its power.

use crate::disk::Disk;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::rc::Rc;
use std::{io, mem, panic};

/// What a stopped or killed broker unwinds with.
pub(super) struct Stopped;

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Fault {
    /// The process ends before the operation.
    Kill,
    /// The operation returns an error. As on Linux, a failed sync leaves its bytes readable, and no
    /// later sync writes them.
    Error,
}

/// What a power failure leaves of the writes that were not synced.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Unsynced {
    Nothing,
    /// The first half of each, and the directory's changes.
    Half,
    /// Zeros of the full length of each, and the directory's changes.
    Zeros,
}

#[derive(Clone, Default)]
struct Inode {
    cached: Vec<u8>,
    durable: Vec<u8>,
    dirty: Vec<(usize, Vec<u8>)>,
}

#[derive(Clone, Default)]
struct State {
    inodes: Vec<Inode>,
    names: BTreeMap<String, usize>,
    durable_names: BTreeMap<String, usize>,
    dirty_names: Vec<String>,
    operations: usize,
    fault: Option<(usize, Fault)>,
}

#[derive(Clone, Default)]
pub(super) struct SimulatedDisk(Rc<RefCell<State>>);

fn overwrite(file: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    file.resize(file.len().max(position + bytes.len()), 0);
    file[position..][..bytes.len()].copy_from_slice(bytes);
}

/// Whether a write changes a part of an existing first sector, which the disk does atomically.
fn is_atomic(file: &[u8], position: usize, bytes: &[u8]) -> bool {
    position + bytes.len() <= file.len().min(512)
}

impl SimulatedDisk {
    /// Another disk with the same content.
    pub(super) fn copy(&self) -> Self {
        Self(Rc::new(RefCell::new(self.0.borrow().clone())))
    }

    /// Makes the operation with this index fail, counted from now.
    pub(super) fn plan(&self, fault: Option<(usize, Fault)>) {
        let state = &mut *self.0.borrow_mut();
        state.operations = 0;
        state.fault = fault;
    }

    pub(super) fn operations(&self) -> usize {
        self.0.borrow().operations
    }

    pub(super) fn is_synced(&self) -> bool {
        let State { names, durable_names, inodes, .. } = &*self.0.borrow();
        names == durable_names && inodes.iter().all(|it| it.cached == it.durable)
    }

    pub(super) fn files(&self) -> BTreeMap<String, Vec<u8>> {
        let State { names, inodes, .. } = &*self.0.borrow();
        names.iter().map(|(name, &inode)| (name.clone(), inodes[inode].cached.clone())).collect()
    }

    /// Replaces or removes a file behind the broker's back.
    pub(super) fn damage(&self, name: &str, content: Option<Vec<u8>>) {
        let State { names, inodes, .. } = &mut *self.0.borrow_mut();
        match content {
            Some(content) => inodes[names[name]].cached = content,
            None => _ = names.remove(name),
        }
    }

    pub(super) fn lose_power(&self, unsynced: Unsynced) {
        let state = &mut *self.0.borrow_mut();
        for Inode { cached, durable, dirty } in &mut state.inodes {
            for (position, bytes) in mem::take(dirty) {
                let left = match unsynced {
                    Unsynced::Nothing => continue,
                    _ if is_atomic(durable, position, &bytes) => bytes,
                    Unsynced::Half => bytes[..bytes.len() / 2].to_vec(),
                    Unsynced::Zeros => vec![0; bytes.len()],
                };
                overwrite(durable, position, &left);
            }
            cached.clone_from(durable);
        }
        state.flush_names(unsynced != Unsynced::Nothing);
        state.names = state.durable_names.clone();
    }

    /// `operation` learns whether it fails.
    fn run<T>(&self, operation: impl FnOnce(&mut State, bool) -> Option<T>) -> io::Result<T> {
        let state = &mut *self.0.borrow_mut();
        let fault = state.fault.filter(|it| it.0 == state.operations).map(|it| it.1);
        state.operations += 1;
        if fault == Some(Fault::Kill) {
            Self::stop("killed");
        }
        let result = operation(state, fault.is_some()).ok_or(io::ErrorKind::NotFound)?;
        if fault.is_some() { Err(io::Error::other("a planned fault")) } else { Ok(result) }
    }
}

impl State {
    fn flush_names(&mut self, is_written: bool) {
        for name in mem::take(&mut self.dirty_names).into_iter().filter(|_| is_written) {
            match self.names.get(&name) {
                Some(&inode) => self.durable_names.insert(name, inode),
                None => self.durable_names.remove(&name),
            };
        }
    }
}

impl Disk for SimulatedDisk {
    type File = usize;

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        self.run(|state, _| Some(state.inodes[*state.names.get(name)?].cached.clone()))
    }

    fn create_file(&self, name: &str) -> io::Result<usize> {
        self.run(|state, _| {
            state.inodes.push(Inode::default());
            state.names.insert(name.into(), state.inodes.len() - 1);
            state.dirty_names.push(name.into());
            Some(state.inodes.len() - 1)
        })
    }

    fn open_file(&self, name: &str) -> io::Result<usize> {
        self.run(|state, _| state.names.get(name).copied())
    }

    fn write_at(&self, file: &mut usize, position: u64, bytes: &[u8]) -> io::Result<()> {
        self.run(|state, fails| {
            let (inode, position) = (&mut state.inodes[*file], position.try_into().unwrap());
            let is_cut = fails && !is_atomic(&inode.cached, position, bytes);
            let bytes = if is_cut { &bytes[..bytes.len() / 2] } else { bytes };
            overwrite(&mut inode.cached, position, bytes);
            inode.dirty.push((position, bytes.to_vec()));
            Some(())
        })
    }

    fn sync(&self, file: &usize) -> io::Result<()> {
        self.run(|state, fails| {
            let Inode { durable, dirty, .. } = &mut state.inodes[*file];
            for (position, bytes) in mem::take(dirty).into_iter().filter(|_| !fails) {
                overwrite(durable, position, &bytes);
            }
            Some(())
        })
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.run(|state, _| {
            let inode = state.names.remove(from)?;
            state.names.insert(to.into(), inode);
            state.dirty_names.extend([from.into(), to.into()]);
            Some(())
        })
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.run(|state, fails| {
            state.flush_names(!fails);
            Some(())
        })
    }

    fn stop(_: impl Display) -> ! {
        panic::resume_unwind(Box::new(Stopped))
    }
}
