//! Fault injection for the file operations of the current thread: failures, crashes, a full disk, a
//! cold page cache, and power failures.

use super::{DISK_BLOCK_BYTES, hold};
use crate::tasks::IS_BLOCKING;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

thread_local! {
    /// How many file operations still succeed, and how many fail after them.
    static FAILURE_SCHEDULE: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
    /// A directory, and how many blocks its files may take.
    static CAPACITY: RefCell<Option<(PathBuf, u64)>> = const { RefCell::new(None) };
    pub(crate) static PAGE_CACHE: Cell<PageCache> = const { Cell::new(PageCache::Real) };
    pub(crate) static BYTES_READ: Cell<usize> = const { Cell::new(0) };
    /// Stands in for `FIRST_DISK_FAILURE`, which all tests share.
    pub(crate) static HAS_DISK_FAILED: Cell<bool> = const { Cell::new(false) };
    /// Counts the mutating operations that would hold up an async worker.
    pub(crate) static OPERATIONS_ON_WORKER: Cell<usize> = const { Cell::new(0) };
    static FAILS_NEXT_FSYNC: Cell<bool> = const { Cell::new(false) };
    static FLUSHED: RefCell<Option<Flushed>> = const { RefCell::new(None) };
}

/// Fails if a failure is due, after writing half of `bytes`, or if they would exceed the capacity.
pub(super) fn check_write(mut file: &File, bytes: &[u8]) -> io::Result<()> {
    hold::wait(file.metadata());
    check().or_else(|error| file.write_all(&bytes[..bytes.len() / 2]).and(Err(error)))?;
    let Some((directory, capacity)) = CAPACITY.with_borrow(Clone::clone) else { return Ok(()) };
    let len = file.metadata()?.len();
    let extra_blocks = blocks(len + bytes.len() as u64) - blocks(len);
    if extra_blocks > 0 && blocks_in(&directory)? + extra_blocks > capacity {
        return Err(io::ErrorKind::StorageFull.into());
    }
    Ok(())
}

/// What a read that must not block finds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum PageCache {
    Real,
    Empty,
    /// The system cannot tell what it has.
    Opaque,
}

fn blocks(bytes: u64) -> u64 {
    bytes.div_ceil(DISK_BLOCK_BYTES as u64)
}

fn blocks_in(path: &Path) -> io::Result<u64> {
    if path.is_dir() {
        fs::read_dir(path)?.map(|entry| blocks_in(&entry?.path())).sum()
    } else {
        Ok(blocks(fs::metadata(path)?.len()))
    }
}

/// Simulates a full disk: caps `directory` at the blocks that it uses now.
pub(crate) fn fill_disk(directory: &Path) {
    CAPACITY.set(Some((directory.to_owned(), blocks_in(directory).unwrap())));
}

/// Simulates a full disk on which another program takes all space that is freed.
pub(crate) fn exhaust_disk(directory: &Path) {
    CAPACITY.set(Some((directory.to_owned(), 0)));
}

/// Fails the next fsync, as a file system does that finds no space when it writes its cache back.
pub(crate) fn fail_next_fsync() {
    FAILS_NEXT_FSYNC.set(true);
}

pub(super) fn check() -> io::Result<()> {
    OPERATIONS_ON_WORKER.set(OPERATIONS_ON_WORKER.get() + usize::from(!IS_BLOCKING.get()));
    match FAILURE_SCHEDULE.get() {
        (_, 0) => {}
        (0, failures) => {
            FAILURE_SCHEDULE.set((0, failures - 1));
            return Err(io::ErrorKind::StorageFull.into());
        }
        (successes, failures) => FAILURE_SCHEDULE.set((successes - 1, failures)),
    }
    Ok(())
}

/// Lets `successes` operations succeed, then fails `failures` operations as on a full disk.
pub(crate) fn fail_after(successes: usize, failures: usize) {
    FAILURE_SCHEDULE.set((successes, failures));
}

/// Simulates a crash: after `successes` operations, all further operations fail.
pub(crate) fn crash_after(successes: usize) {
    fail_after(successes, usize::MAX);
}

pub(crate) fn clear() {
    fail_after(0, 0);
    CAPACITY.set(None);
    PAGE_CACHE.set(PageCache::Real);
    HAS_DISK_FAILED.set(false);
    FAILS_NEXT_FSYNC.set(false);
}

/// Whether the next file operation fails.
pub(crate) fn is_failing() -> bool {
    matches!(FAILURE_SCHEDULE.get(), (0, 1..))
}

/// Whether failures are still to come.
pub(crate) fn has_pending_failures() -> bool {
    FAILURE_SCHEDULE.get().1 > 0
}

/// What a power failure takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Loss {
    /// Each file has the content of its last fsync, or none.
    Data,
    /// Each directory also has the entries of its last fsync, or none.
    DataAndNames,
}

/// What is durable below a directory, by inode.
#[derive(Default)]
struct Flushed {
    root: PathBuf,
    contents: HashMap<u64, Vec<u8>>,
    entries: HashMap<u64, Vec<Entry>>,
    /// Keeps the inodes from being reused.
    handles: HashMap<u64, File>,
}

#[derive(Clone)]
struct Entry {
    name: OsString,
    inode: u64,
    is_dir: bool,
}

impl Flushed {
    fn hold(&mut self, path: &Path) -> io::Result<u64> {
        let file = File::open(path)?;
        let inode = file.metadata()?.ino();
        self.handles.insert(inode, file);
        Ok(inode)
    }

    fn flush(&mut self, path: &Path) -> io::Result<()> {
        let inode = self.hold(path)?;
        if !path.is_dir() {
            self.contents.insert(inode, fs::read(path)?);
            return Ok(());
        }
        let mut entries = Vec::new();
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let (name, is_dir) = (entry.file_name(), entry.file_type()?.is_dir());
            entries.push(Entry { name, inode: self.hold(&entry.path())?, is_dir });
        }
        // A journaling file system commits both halves of a move between directories together.
        for others in self.entries.values_mut() {
            others.retain(|other| entries.iter().all(|it| it.inode != other.inode));
        }
        self.entries.insert(inode, entries);
        Ok(())
    }

    /// Flushes all directories from `path` down, and with `with_files` their files.
    fn flush_tree(&mut self, path: &Path, with_files: bool) {
        if path.is_dir() {
            for entry in fs::read_dir(path).unwrap() {
                self.flush_tree(&entry.unwrap().path(), with_files);
            }
        }
        if path.is_dir() || with_files {
            self.flush(path).unwrap();
        }
    }

    /// Fills the empty directory `path` with the durable entries of `inode`.
    fn restore(&self, inode: u64, path: &Path) {
        for Entry { name, inode, is_dir } in self.entries.get(&inode).into_iter().flatten() {
            let path = path.join(name);
            if *is_dir {
                fs::create_dir(&path).unwrap();
                self.restore(*inode, &path);
            } else {
                fs::write(path, self.contents.get(inode).map_or(&[][..], Vec::as_slice)).unwrap();
            }
        }
    }
}

pub(super) fn record_flush(path: &Path) -> io::Result<()> {
    if FAILS_NEXT_FSYNC.take() {
        return Err(io::ErrorKind::StorageFull.into());
    }
    hold::wait(fs::metadata(path));
    FLUSHED.with_borrow_mut(|flushed| match flushed {
        Some(flushed) if path.starts_with(&flushed.root) => flushed.flush(path),
        _ => Ok(()),
    })
}

/// Takes everything below `root` as durable, and from now on records what is fsynced there.
pub(crate) fn track_flushes(root: &Path) {
    let mut flushed = Flushed { root: root.to_owned(), ..Flushed::default() };
    flushed.flush_tree(root, true);
    FLUSHED.set(Some(flushed));
}

/// Drops what was not fsynced since [`track_flushes`], and goes on tracking.
pub(crate) fn power_failure(loss: Loss) {
    let mut flushed = FLUSHED.take().expect("flushes are tracked");
    let root = flushed.root.clone();
    if loss == Loss::Data {
        flushed.flush_tree(&root, false);
    }
    for entry in fs::read_dir(&root).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.unwrap();
    }
    flushed.restore(fs::metadata(&root).unwrap().ino(), &root);
    track_flushes(&root);
}
