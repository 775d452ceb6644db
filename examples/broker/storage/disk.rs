//! The file operations of the broker. Every mutating operation goes through [`mutate`], where tests
//! inject failures and crashes.
//!
//! No file stays open, so the number of logs is not bounded by the file descriptor limit.

use std::cmp::Ordering;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::SystemTime;
use tokio::sync::watch;

/// The unit in which common file systems allocate space.
pub(crate) const DISK_BLOCK_BYTES: usize = 4 << 10;

/// The extension of a file that is being written to replace another one.
pub(crate) const TEMP_EXTENSION: &str = "new";

/// The Unix errno for an I/O error, which has no `ErrorKind`.
const EIO: i32 = 5;

/// The first error that indicated a failed disk. A process has one data directory.
pub(crate) static FIRST_DISK_FAILURE: LazyLock<watch::Sender<Option<String>>> =
    LazyLock::new(watch::Sender::default);

/// Adds the path to an error. An error that indicates a failed disk also sets
/// [`FIRST_DISK_FAILURE`], even if the caller ignores it.
pub(crate) fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        let message = format!("{}: {error}", path.display());
        // A full disk or a lack of file descriptors can be temporary.
        if error.kind() == io::ErrorKind::ReadOnlyFilesystem
            || cfg!(unix) && error.raw_os_error() == Some(EIO)
        {
            FIRST_DISK_FAILURE
                .send_modify(|first| _ = first.get_or_insert_with(|| message.clone()));
        }
        io::Error::new(error.kind(), message)
    }
}

/// The error for a corrupt file: one whose content a crash cannot explain.
pub(crate) fn corrupt_file_error(path: &Path, reason: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()))
}

/// Runs one mutating file operation. Tests inject failures here.
pub(crate) fn mutate<T>(operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    #[cfg(test)]
    injection::check()?;
    operation()
}

/// Writes all bytes. A failure may leave some of them in the file.
pub(crate) fn write_all(file: &mut File, bytes: &[u8]) -> io::Result<()> {
    #[cfg(test)]
    injection::check()
        .or_else(|error| file.write_all(&bytes[..bytes.len() / 2]).and(Err(error)))?;
    #[cfg(test)]
    injection::check_space(file, bytes.len())?;
    file.write_all(bytes)
}

/// Creates an empty file, unless the file exists.
pub(crate) fn touch(path: &Path) -> io::Result<()> {
    mutate(|| OpenOptions::new().create(true).append(true).open(path))
        .map(drop)
        .map_err(with_path(path))
}

/// Appends to a file that has `len` valid bytes. After an error those bytes are intact. Any partial
/// write after them is removed by the next append, or by recovery.
pub(crate) fn append(path: &Path, len: u64, bytes: &[u8]) -> io::Result<()> {
    let appended = (|| {
        let mut file = mutate(|| OpenOptions::new().create(len == 0).append(true).open(path))?;
        match file.metadata()?.len().cmp(&len) {
            Ordering::Less => return Err(io::Error::other("another process truncated the file")),
            Ordering::Equal => {}
            Ordering::Greater => mutate(|| file.set_len(len))?,
        }
        write_all(&mut file, bytes).inspect_err(|_| drop(mutate(|| file.set_len(len))))
    })();
    appended.map_err(with_path(path))
}

pub(crate) fn truncate(path: &Path, len: u64) -> io::Result<()> {
    mutate(|| OpenOptions::new().write(true).open(path)?.set_len(len)).map_err(with_path(path))
}

/// Creates or overwrites a file. On error the file is removed, to free its space.
pub(crate) fn write(path: &Path, slices: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let written = mutate(|| File::create(path)).and_then(|mut file| {
        slices.iter().try_for_each(|slice| write_all(&mut file, slice.as_ref()))
    });
    written.inspect_err(|_| drop(remove(path))).map_err(with_path(path))
}

/// Replaces the content of a file atomically.
pub(crate) fn replace(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp = with_suffix(path, TEMP_EXTENSION);
    write(&temp, &[bytes])?;
    rename(&temp, path).inspect_err(|_| drop(remove(&temp)))
}

/// Like [`replace`], but a power failure cannot leave the file with a part of its content.
pub(crate) fn replace_synced(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temp = with_suffix(path, TEMP_EXTENSION);
    write(&temp, &[bytes])?;
    sync(&temp).and_then(|()| rename(&temp, path)).inspect_err(|_| drop(remove(&temp)))
}

pub(crate) fn set_modified(path: &Path, time: SystemTime) -> io::Result<()> {
    mutate(|| OpenOptions::new().write(true).open(path)?.set_modified(time))
        .map_err(with_path(path))
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    mutate(|| fs::rename(from, to)).map_err(with_path(from))
}

/// Deletes a file, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if_found(mutate(|| fs::remove_file(path))).map(drop).map_err(with_path(path))
}

/// Deletes a directory recursively, if it exists.
pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    if_found(mutate(|| fs::remove_dir_all(path))).map(drop).map_err(with_path(path))
}

/// Fsyncs a file or a directory, if it exists.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    // The tests simulate power failures, and would wait for thousands of fsyncs.
    let sync = |file: File| if cfg!(test) { Ok(()) } else { file.sync_all() };
    if_found(mutate(|| sync(File::open(path)?))).map_err(with_path(path))?;
    #[cfg(test)]
    injection::SYNCED.with_borrow_mut(|it| it.as_mut().map(|it| it.extend(fs::read(path))));
    Ok(())
}

/// The bytes of a file, if it exists.
pub(crate) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    if_found(fs::read(path)).map_err(with_path(path))
}

/// The names in a directory; none if it does not exist.
pub(crate) fn names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in
        if_found(fs::read_dir(directory)).map_err(with_path(directory))?.into_iter().flatten()
    {
        names.extend(entry.map_err(with_path(directory))?.file_name().into_string());
    }
    Ok(names)
}

/// Turns the error for a missing file into `None`.
pub(crate) fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// The path with one more extension.
pub(crate) fn with_suffix(path: &Path, extension: &str) -> PathBuf {
    let mut path = path.as_os_str().to_owned();
    path.push(".");
    path.push(extension);
    path.into()
}

/// Fault injection for the file operations of the current thread.
#[cfg(test)]
pub(crate) mod injection {
    use super::DISK_BLOCK_BYTES;
    use std::cell::{Cell, RefCell};
    use std::fs::{self, File};
    use std::io;
    use std::path::{Path, PathBuf};

    thread_local! {
        /// How many file operations still succeed, and how many fail after them.
        static FAILURE_SCHEDULE: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
        /// A directory, and how many blocks its files may take.
        static CAPACITY: RefCell<Option<(PathBuf, u64)>> = const { RefCell::new(None) };
        /// While `Some`, the content of each file that is fsynced.
        pub(crate) static SYNCED: RefCell<Option<Vec<Vec<u8>>>> = const { RefCell::new(None) };
    }

    /// Fails if appending `bytes` to the file would exceed the capacity.
    pub(super) fn check_space(file: &File, bytes: usize) -> io::Result<()> {
        let Some((directory, capacity)) = CAPACITY.with_borrow(Clone::clone) else { return Ok(()) };
        let len = file.metadata()?.len();
        let extra_blocks = blocks(len + bytes as u64) - blocks(len);
        if blocks_in(&directory)? + extra_blocks > capacity {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(())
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

    pub(super) fn check() -> io::Result<()> {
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
    }

    /// Whether the next file operation fails.
    pub(crate) fn is_failing() -> bool {
        matches!(FAILURE_SCHEDULE.get(), (0, 1..))
    }

    /// Whether failures are still to come.
    pub(crate) fn has_pending_failures() -> bool {
        FAILURE_SCHEDULE.get().1 > 0
    }
}
