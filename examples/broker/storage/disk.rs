//! The file operations of the broker. Every mutating operation goes through [`mutate`], where tests
//! inject failures and crashes.

#[cfg(test)]
pub(crate) mod hold;
#[cfg(test)]
pub(crate) mod injection;

use crate::tasks::block;
use std::cmp::Ordering;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Seek, SeekFrom, Write};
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

/// The first error that indicated a failed disk. A member of a cluster then stops. A single node
/// goes on, but no recovery point rises, and its shutdown is not clean.
pub(crate) static FIRST_DISK_FAILURE: LazyLock<watch::Sender<Option<String>>> =
    LazyLock::new(watch::Sender::default);

/// Adds the path to an error. An error that indicates a failed disk also sets
/// [`FIRST_DISK_FAILURE`], even if the caller ignores it.
pub(crate) fn with_path(path: &Path) -> impl Fn(io::Error) -> io::Error {
    move |error| {
        if is_disk_failure(&error) {
            record_failure(path, &error);
        }
        io::Error::new(error.kind(), format!("{}: {error}", path.display()))
    }
}

fn record_failure(path: &Path, error: &io::Error) {
    #[cfg(test)]
    injection::HAS_DISK_FAILED.set(true);
    if cfg!(not(test)) {
        let message = || format!("{}: {error}", path.display());
        FIRST_DISK_FAILURE.send_modify(|first| _ = first.get_or_insert_with(message));
    }
}

/// A full disk or a lack of file descriptors can be temporary, and so is no failure.
pub(super) fn is_disk_failure(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::ReadOnlyFilesystem
        || cfg!(unix) && error.raw_os_error() == Some(EIO)
}

/// Fails if there is a [`FIRST_DISK_FAILURE`]. An fsync reports lost writes only once, so the success
/// of a later one proves nothing.
pub(crate) fn check_not_failed() -> io::Result<()> {
    #[cfg(test)]
    if injection::HAS_DISK_FAILED.get() {
        return Err(io::Error::other("the disk has failed"));
    }
    FIRST_DISK_FAILURE.borrow().clone().map_or(Ok(()), |failure| Err(io::Error::other(failure)))
}

/// Whether there is a [`FIRST_DISK_FAILURE`].
pub(crate) fn has_failed() -> bool {
    check_not_failed().is_err()
}

pub(crate) fn is_disk_full(written: &io::Result<()>) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    written.as_ref().is_err_and(|error| matches!(error.kind(), StorageFull | QuotaExceeded))
}

/// The error for a corrupt file: one whose content a crash cannot explain.
pub(crate) fn corrupt_file_error(path: &Path, reason: impl Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{}: {reason}", path.display()))
}

/// Runs one mutating file operation. Tests inject failures here.
pub(crate) fn mutate<T>(operation: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    block(|| {
        #[cfg(test)]
        injection::check()?;
        operation()
    })
}

/// Writes all bytes, normally with one system call. A failure may leave some of them in the file.
pub(crate) fn write_all<const N: usize>(mut file: &File, parts: [&[u8]; N]) -> io::Result<()> {
    block(|| {
        #[cfg(test)]
        injection::check_write(file, &parts.concat())?;
        let mut slices = parts.map(IoSlice::new);
        let mut rest = slices.as_mut_slice();
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            match file.write_vectored(rest) {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(written) => IoSlice::advance_slices(&mut rest, written),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    })
}

/// Creates a directory, which must not exist.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    mutate(|| fs::create_dir(path)).map_err(with_path(path))
}

/// Opens a file that has `len` valid bytes for reading and appending, and removes any partial write
/// after them.
pub(crate) fn open_at_end(path: &Path, len: u64) -> io::Result<File> {
    let file = mutate(|| OpenOptions::new().create(len == 0).read(true).append(true).open(path))?;
    match file.metadata()?.len().cmp(&len) {
        Ordering::Less => return Err(io::Error::other("another process truncated the file")),
        Ordering::Equal => {}
        Ordering::Greater => mutate(|| file.set_len(len))?,
    }
    Ok(file)
}

/// Appends to an open file of `len` bytes. After an error those bytes are intact, but a partial
/// write may follow them: [reopen](open_at_end) the file.
pub(crate) fn append_to<const N: usize>(
    file: &File,
    len: u64,
    parts: [&[u8]; N],
) -> io::Result<()> {
    write_all(file, parts).inspect_err(|_| drop(mutate(|| file.set_len(len))))
}

/// Appends to a file that has `len` valid bytes. After an error those bytes are intact. Any partial
/// write after them is removed by the next append, or by recovery.
pub(crate) fn append(path: &Path, len: u64, bytes: &[u8]) -> io::Result<()> {
    open_at_end(path, len).and_then(|file| append_to(&file, len, [bytes])).map_err(with_path(path))
}

/// What a read does about bytes that may not be in the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadMode {
    Blocking,
    /// It fails with `WouldBlock`, unless the system can tell that they are there.
    Cached,
    /// For bytes that were just written: it fails only if the system can tell that they are not.
    Recent,
}

/// Opens a file for reads in this mode. Looking its path up may need the disk too.
pub(crate) fn open_for(path: &Path, mode: ReadMode) -> io::Result<File> {
    if mode == ReadMode::Blocking {
        return File::open(path);
    }
    #[cfg(target_os = "linux")]
    {
        use rustix::fs::{CWD, Mode, OFlags, ResolveFlags, openat2};
        let flags = OFlags::RDONLY | OFlags::CLOEXEC;
        // After any error, a blocking attempt finds out whether the file can be opened.
        if let Ok(file) = openat2(CWD, path, flags, Mode::empty(), ResolveFlags::CACHED) {
            return Ok(file.into());
        }
    }
    Err(io::ErrorKind::WouldBlock.into())
}

/// Reads `len` bytes from `position` on, or fewer at the end of the file.
pub(crate) fn read_at(
    file: &File,
    position: u64,
    len: usize,
    mode: ReadMode,
) -> io::Result<Vec<u8>> {
    let (mut bytes, mut filled) = (vec![0; len], 0);
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        match read_some(file, position + filled as u64, rest, mode) {
            Ok(0) => break,
            Ok(read) => filled += read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    #[cfg(test)]
    injection::BYTES_READ.set(injection::BYTES_READ.get() + filled);
    bytes.truncate(filled);
    Ok(bytes)
}

fn read_some(file: &File, position: u64, buffer: &mut [u8], mode: ReadMode) -> io::Result<usize> {
    if mode != ReadMode::Blocking {
        match read_cached(file, position, buffer) {
            None if mode == ReadMode::Cached => return Err(io::ErrorKind::WouldBlock.into()),
            // Some kernels return nothing in place of `AGAIN`.
            None | Some(Ok(0)) => {}
            Some(read) => return read,
        }
    }
    #[cfg(unix)]
    return std::os::unix::fs::FileExt::read_at(file, buffer, position);
    #[cfg(windows)]
    return std::os::windows::fs::FileExt::seek_read(file, buffer, position);
}

/// Reads from the page cache only. Returns `None` if the system or the file system cannot.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux can tell"))]
fn read_cached(file: &File, position: u64, buffer: &mut [u8]) -> Option<io::Result<usize>> {
    #[cfg(test)]
    match injection::PAGE_CACHE.get() {
        injection::PageCache::Real => {}
        injection::PageCache::Empty => return Some(Err(io::ErrorKind::WouldBlock.into())),
        injection::PageCache::Opaque => return None,
    }
    #[cfg(target_os = "linux")]
    {
        use rustix::io::{Errno, ReadWriteFlags, preadv2};
        match preadv2(file, &mut [io::IoSliceMut::new(buffer)], position, ReadWriteFlags::NOWAIT) {
            Err(Errno::OPNOTSUPP | Errno::NOSYS | Errno::INVAL) => {}
            read => return Some(read.map_err(io::Error::from)),
        }
    }
    None
}

/// Overwrites bytes inside a file.
pub(crate) fn overwrite(path: &Path, position: u64, bytes: &[u8]) -> io::Result<()> {
    let written = mutate(|| {
        let mut file = OpenOptions::new().write(true).open(path)?;
        file.seek(SeekFrom::Start(position))?;
        file.write_all(bytes)
    });
    written.map_err(with_path(path))
}

pub(crate) fn truncate(path: &Path, len: u64) -> io::Result<()> {
    mutate(|| OpenOptions::new().write(true).open(path)?.set_len(len)).map_err(with_path(path))
}

/// Creates or overwrites a file. On error the file is removed, to free its space.
pub(crate) fn write(path: &Path, slices: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let written = mutate(|| File::create(path))
        .and_then(|file| slices.iter().try_for_each(|slice| write_all(&file, [slice.as_ref()])));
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

/// Copies a file from `position` on to a new one, which gets its name when it is complete and fsynced.
pub(crate) fn copy_tail(from: &Path, mut position: u64, to: &Path) -> io::Result<()> {
    let (source, temp) =
        (File::open(from).map_err(with_path(from))?, with_suffix(to, TEMP_EXTENSION));
    let copied = mutate(|| File::create(&temp)).and_then(|copy| {
        loop {
            let bytes = read_at(&source, position, 64 * DISK_BLOCK_BYTES, ReadMode::Blocking)?;
            if bytes.is_empty() {
                return Ok(());
            }
            write_all(&copy, [&bytes])?;
            position += bytes.len() as u64;
        }
    });
    let synced = copied.map_err(with_path(&temp)).and_then(|()| sync(&temp));
    synced.and_then(|()| rename(&temp, to)).inspect_err(|_| drop(remove(&temp)))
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

/// Fsyncs a file or a directory, if it exists. Any error of the fsync itself is a disk failure, also
/// a lack of space: the system may have dropped the pages that it could not write.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    let opened = if_found(mutate(|| File::open(path))).map_err(with_path(path))?;
    let Some(file) = opened else { return Ok(()) };
    // The tests simulate power failures, and would wait for thousands of fsyncs.
    #[cfg(test)]
    let synced = if_found(block(|| injection::record_flush(path))).map(|_| drop(file));
    #[cfg(not(test))]
    let synced = block(|| file.sync_all());
    synced.inspect_err(|error| record_failure(path, error)).map_err(with_path(path))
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
