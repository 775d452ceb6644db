//! Fault injection for the file operations of the current thread: errors, kills, a full disk, a cold
//! page cache, and power failures.
#![allow(dead_code, reason = "the tests of each program use a part of it")]

use super::durability::Tree;
pub(crate) use super::durability::{Loss, below};
use super::{DISK_BLOCK_BYTES, EIO, Mutation, hold};
use kafka_coordination::SeededRandom;
use std::cell::{Cell, RefCell};
use std::fs::{self, File};
use std::io::{self, Write};
use std::mem;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

type FsyncHook = Box<dyn FnMut(&Path)>;

thread_local! {
    static MACHINE: RefCell<Machine> = RefCell::default();
    pub(crate) static PAGE_CACHE: Cell<PageCache> = const { Cell::new(PageCache::Real) };
    pub(crate) static READS: Cell<usize> = const { Cell::new(0) };
    pub(crate) static BYTES_READ: Cell<usize> = const { Cell::new(0) };
    /// Stands in for `FIRST_DISK_FAILURE`, which all tests share.
    pub(crate) static HAS_DISK_FAILED: Cell<bool> = const { Cell::new(false) };
    /// Whether this thread runs work for which a multi-threaded runtime would replace it.
    pub(crate) static IS_BLOCKING: Cell<bool> = const { Cell::new(false) };
    /// Counts the mutating operations and fsyncs, and those that would hold up an async worker.
    pub(crate) static OPERATIONS: Cell<usize> = const { Cell::new(0) };
    pub(crate) static OPERATIONS_ON_WORKER: Cell<usize> = const { Cell::new(0) };
    /// The simulated time, which the replicas and the modification times of tracked files follow.
    pub(crate) static NOW_MS: Cell<Option<i64>> = const { Cell::new(None) };
    /// Runs after each successful fsync, except its own, as another thread could.
    pub(crate) static AFTER_FSYNC: Cell<Option<FsyncHook>> = const { Cell::new(None) };
}

/// What goes wrong. A write that fails leaves a part of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    /// The process dies: this operation and all later ones fail, until [`restart`].
    Kill,
    /// `ENOSPC` or `EIO` from a mutating operation, or before an fsync.
    NoSpace,
    Io,
    /// `EIO` from a read. Only reads are counted.
    ReadIo,
    /// `ENOSPC` or `EIO` from an fsync, which drops the bytes that it had to write: the next power
    /// failure loses them, even after another fsync. Only fsyncs are counted.
    FsyncNoSpace,
    FsyncIo,
}

/// What a read that must not block finds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PageCache {
    Real,
    Empty,
    /// The system cannot tell what it has.
    Opaque,
}

/// The disk of one process, and its faults. All functions here act on the thread's current machine.
#[derive(Debug, Default)]
pub(crate) struct Machine {
    /// A fault, how many operations still succeed, and how many fail after them.
    schedule: Option<(Fault, usize, usize)>,
    /// The faults that have struck since the process started.
    struck: Vec<Fault>,
    /// A directory, and how many blocks its files may take.
    capacity: Option<(PathBuf, u64)>,
    tree: Option<Tree>,
    random: Option<SeededRandom>,
    /// `HAS_DISK_FAILED`, while another machine is the current one.
    has_disk_failed: bool,
}

impl Machine {
    /// A machine that [tracks](track_flushes) `root`. The seed decides what its faults leave.
    pub(crate) fn new(root: &Path, seed: u64) -> Self {
        let (tree, random) = (Some(Tree::read(root)), Some(SeededRandom::new(seed)));
        Self { tree, random, ..Self::default() }
    }

    /// Exchanges this machine with the thread's current one.
    pub(crate) fn swap(&mut self) {
        let has_disk_failed = HAS_DISK_FAILED.replace(self.has_disk_failed);
        MACHINE.with_borrow_mut(|current| mem::swap(current, self));
        self.has_disk_failed = has_disk_failed;
    }

    /// Counts an operation that these faults can strike.
    fn check(&mut self, faults: &[Fault]) -> io::Result<()> {
        let fault = match &mut self.schedule {
            _ if self.struck.contains(&Fault::Kill) => Fault::Kill,
            Some((fault, successes, failures @ 1..)) if faults.contains(fault) => {
                if *successes > 0 {
                    *successes -= 1;
                    return Ok(());
                }
                *failures -= 1;
                self.struck.push(*fault);
                *fault
            }
            _ => return Ok(()),
        };
        Err(match fault {
            Fault::Kill => io::Error::other("the process is killed"),
            Fault::NoSpace | Fault::FsyncNoSpace => io::ErrorKind::StorageFull.into(),
            Fault::Io | Fault::ReadIo | Fault::FsyncIo => io::Error::from_raw_os_error(EIO),
        })
    }
}

fn now() -> Option<SystemTime> {
    NOW_MS.get().map(|ms| UNIX_EPOCH + Duration::from_millis(ms.unsigned_abs()))
}

fn with_tree(call: impl FnOnce(&mut Tree)) {
    MACHINE.with_borrow_mut(|it| it.tree.as_mut().map(call));
}

/// Fails if a fault is due for a mutating operation.
pub(super) fn check() -> io::Result<()> {
    OPERATIONS.set(OPERATIONS.get() + 1);
    OPERATIONS_ON_WORKER.set(OPERATIONS_ON_WORKER.get() + usize::from(!IS_BLOCKING.get()));
    MACHINE.with_borrow_mut(|it| it.check(&[Fault::Kill, Fault::NoSpace, Fault::Io]))
}

pub(super) fn check_read() -> io::Result<()> {
    MACHINE.with_borrow_mut(|it| it.check(&[Fault::ReadIo]))
}

/// Fails if a fault is due, after appending a part of `bytes`, or if they would exceed the capacity.
pub(super) fn check_write(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    hold::wait(file);
    let was_killed = is_killed();
    let checked = check();
    if checked.is_err() && !was_killed {
        let random = |random: &mut _| below(random, bytes.len().max(1));
        let len = MACHINE.with_borrow_mut(|it| it.random.as_mut().map(random));
        let part = &bytes[..len.unwrap_or(bytes.len() / 2)];
        if check_capacity(file, part).is_ok() {
            file.write_all(part)?;
            record_write(file, part);
        }
    }
    checked.and_then(|()| check_capacity(file, bytes))
}

fn check_capacity(file: &File, bytes: &[u8]) -> io::Result<()> {
    let capacity = MACHINE.with_borrow(|it| it.capacity.clone());
    let Some((directory, capacity)) = capacity else { return Ok(()) };
    let len = file.metadata()?.len();
    let extra_blocks = blocks(len + bytes.len() as u64) - blocks(len);
    if extra_blocks > 0 && blocks_in(&directory)? + extra_blocks > capacity {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

pub(super) fn record_open(path: &Path, file: &File) {
    with_tree(|tree| tree.opened(path, file, now()));
}

pub(super) fn record_write(file: &File, bytes: &[u8]) {
    with_tree(|tree| tree.appended(file, bytes, now()));
}

pub(super) fn record(mutation: Mutation<'_>) {
    with_tree(|tree| tree.mutated(mutation, now()));
}

/// Stands in for an fsync, of which the tests would wait for thousands.
pub(super) fn sync(file: &File) -> io::Result<()> {
    hold::wait(file);
    let synced = MACHINE.with_borrow_mut(|it| it.check(&[Fault::FsyncNoSpace, Fault::FsyncIo]));
    with_tree(|tree| tree.synced(file, synced.is_ok()));
    synced
}

pub(super) fn after_sync(path: &Path) {
    if let Some(mut hook) = AFTER_FSYNC.take() {
        hook(path);
        AFTER_FSYNC.set(Some(hook));
    }
}

fn blocks(bytes: u64) -> u64 {
    bytes.div_ceil(DISK_BLOCK_BYTES as u64)
}

fn blocks_in(directory: &Path) -> io::Result<u64> {
    let of_entry = |entry: fs::DirEntry| match entry.metadata()? {
        metadata if metadata.is_dir() => blocks_in(&entry.path()),
        metadata => Ok(blocks(metadata.len())),
    };
    fs::read_dir(directory)?.map(|entry| of_entry(entry?)).sum()
}

/// Simulates a full disk: caps `directory` at the blocks that it uses now.
pub(crate) fn fill_disk(directory: &Path) {
    let capacity = blocks_in(directory).unwrap();
    MACHINE.with_borrow_mut(|it| it.capacity = Some((directory.to_owned(), capacity)));
}

/// Simulates a full disk on which another program takes all space that is freed.
pub(crate) fn exhaust_disk(directory: &Path) {
    MACHINE.with_borrow_mut(|it| it.capacity = Some((directory.to_owned(), 0)));
}

/// Ends a full disk.
pub(crate) fn free_disk() {
    MACHINE.with_borrow_mut(|it| it.capacity = None);
}

/// Lets `successes` operations succeed, and then `failures` fail. It replaces the earlier schedule.
pub(crate) fn schedule(fault: Fault, successes: usize, failures: usize) {
    MACHINE.with_borrow_mut(|it| it.schedule = Some((fault, successes, failures)));
}

/// Fails the next fsync, as a file system does that finds no space when it writes its cache back.
pub(crate) fn fail_next_fsync() {
    schedule(Fault::FsyncNoSpace, 0, 1);
}

/// Lets `successes` operations succeed, then fails `failures` operations as on a full disk.
pub(crate) fn fail_after(successes: usize, failures: usize) {
    schedule(Fault::NoSpace, successes, failures);
}

/// Simulates a crash: after `successes` operations, all further operations fail.
pub(crate) fn crash_after(successes: usize) {
    fail_after(successes, usize::MAX);
}

/// The faults that have struck since the last [`restart`], one for each failed operation.
pub(crate) fn struck() -> Vec<Fault> {
    MACHINE.with_borrow(|it| it.struck.clone())
}

pub(crate) fn is_killed() -> bool {
    MACHINE.with_borrow(|it| it.struck.contains(&Fault::Kill))
}

/// Begins a new process. A full disk stays full, and a fault that has not struck is still to come.
pub(crate) fn restart() {
    MACHINE.with_borrow_mut(|it| it.struck.clear());
    HAS_DISK_FAILED.set(false);
}

/// Ends all faults.
pub(crate) fn clear() {
    restart();
    free_disk();
    fail_after(0, 0);
    PAGE_CACHE.set(PageCache::Real);
}

/// Whether the next file operation fails.
pub(crate) fn is_failing() -> bool {
    MACHINE.with_borrow(|it| matches!(it.schedule, Some((_, 0, 1..))))
}

/// Whether failures are still to come.
pub(crate) fn has_pending_failures() -> bool {
    MACHINE.with_borrow(|it| matches!(it.schedule, Some((_, _, 1..))))
}

/// Takes everything below `root` as durable, and from now on records what is fsynced there.
pub(crate) fn track_flushes(root: &Path) {
    MACHINE.with_borrow_mut(|it| it.tree = Some(Tree::read(root)));
}

/// Drops what was not fsynced since [`track_flushes`], and goes on tracking.
pub(crate) fn power_failure(loss: Loss) {
    MACHINE.with_borrow_mut(|Machine { tree, random, .. }| {
        let unseeded = &mut SeededRandom::new(0);
        let tree = tree.as_mut().expect("flushes are tracked");
        tree.power_failure(loss, random.as_mut().unwrap_or(unseeded));
    });
}
