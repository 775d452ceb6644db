//! The file operations of the broker, into which tests inject faults. The `controller` example also
//! includes this module, which needs only a function `block` of its parent.

#[cfg(test)]
mod durability;
#[cfg(test)]
pub(crate) mod hold;
#[cfg(test)]
pub(crate) mod injection;

use super::block;
use std::cmp::Ordering;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IoSlice, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::time::SystemTime;
use tokio::sync::watch;

/// The unit in which common file systems allocate space.
pub(crate) const DISK_BLOCK_BYTES: usize = 4 << 10;

/// The extension of a file that is being written to replace another one.
pub(crate) const TEMP_EXTENSION: &str = "new";

/// The Unix errno for an I/O error, which has no `ErrorKind`.
const EIO: i32 = 5;

/// The first error that indicated a failed disk. A member of a cluster then stops. A single node
/// serves reads, but refuses appends. No recovery point rises, and the shutdown is not clean.
pub(crate) static FIRST_DISK_FAILURE: LazyLock<watch::Sender<Option<String>>> =
    LazyLock::new(watch::Sender::default);

/// The fsyncs whose outcome is not recorded yet.
static RUNNING_FSYNCS: Mutex<Vec<Arc<Fsync>>> = Mutex::new(Vec::new());

struct Fsync {
    path: PathBuf,
    has_succeeded: OnceLock<bool>,
}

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

/// A change of a file or a directory, other than by [`open`] and [`write_all`].
#[derive(Clone, Copy, Debug)]
enum Mutation<'a> {
    CreateDir(&'a Path),
    Rename(&'a Path, &'a Path),
    Remove(&'a Path),
    RemoveDir(&'a Path),
    RemoveAll(&'a Path),
    SetLen(&'a File, u64),
    Overwrite(&'a File, u64, &'a [u8]),
    SetModified(&'a File, SystemTime),
}

fn mutate(mutation: Mutation<'_>) -> io::Result<()> {
    block(|| {
        #[cfg(test)]
        injection::check()?;
        match mutation {
            Mutation::CreateDir(path) => fs::create_dir(path),
            Mutation::Rename(from, to) => fs::rename(from, to),
            Mutation::Remove(path) => fs::remove_file(path),
            Mutation::RemoveDir(path) => fs::remove_dir(path),
            Mutation::RemoveAll(path) => fs::remove_dir_all(path),
            Mutation::SetLen(file, len) => file.set_len(len),
            Mutation::Overwrite(mut file, position, bytes) => {
                file.seek(SeekFrom::Start(position)).and_then(|_| file.write_all(bytes))
            }
            Mutation::SetModified(file, time) => file.set_modified(time),
        }?;
        #[cfg(test)]
        injection::record(mutation);
        Ok(())
    })
}

/// Opens an existing file for one mutation.
fn mutate_file(path: &Path, change: impl FnOnce(&File) -> io::Result<()>) -> io::Result<()> {
    block(|| change(&OpenOptions::new().write(true).open(path)?)).map_err(with_path(path))
}

/// Opens a file for writing.
pub(crate) fn open(path: &Path, options: &OpenOptions) -> io::Result<File> {
    block(|| {
        #[cfg(test)]
        injection::check()?;
        let file = options.open(path)?;
        #[cfg(test)]
        injection::record_open(path, &file);
        Ok(file)
    })
}

/// Creates or empties a file.
pub(crate) fn create(path: &Path) -> io::Result<File> {
    open(path, OpenOptions::new().write(true).create(true).truncate(true))
}

pub(crate) fn set_len(file: &File, len: u64) -> io::Result<()> {
    mutate(Mutation::SetLen(file, len))
}

/// Appends all bytes, normally with one system call. A failure may leave some of them in the file.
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
        #[cfg(test)]
        injection::record_write(file, &parts.concat());
        Ok(())
    })
}

/// Creates a directory, which must not exist.
pub(crate) fn create_dir(path: &Path) -> io::Result<()> {
    mutate(Mutation::CreateDir(path)).map_err(with_path(path))
}

/// Opens a file that has `len` valid bytes for reading and appending, and removes any partial write
/// after them.
pub(crate) fn open_at_end(path: &Path, len: u64) -> io::Result<File> {
    let file = open(path, OpenOptions::new().create(len == 0).read(true).append(true))?;
    match file.metadata()?.len().cmp(&len) {
        Ordering::Less => return Err(io::Error::other("another process truncated the file")),
        Ordering::Equal => {}
        Ordering::Greater => set_len(&file, len)?,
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
    // A full disk must not hide that it has also failed.
    write_all(file, parts)
        .map_err(|error| set_len(file, len).err().filter(is_disk_failure).unwrap_or(error))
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
    #[cfg(test)]
    if mode == ReadMode::Blocking {
        injection::check_read()?;
    }
    let (mut bytes, mut filled) = (vec![0; len], 0);
    while let Some(rest) = bytes.get_mut(filled..).filter(|rest| !rest.is_empty()) {
        #[cfg(test)]
        injection::READS.set(injection::READS.get() + 1);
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
    mutate_file(path, |file| mutate(Mutation::Overwrite(file, position, bytes)))
}

pub(crate) fn truncate(path: &Path, len: u64) -> io::Result<()> {
    mutate_file(path, |file| set_len(file, len))
}

/// Creates or overwrites a file. On error the file is removed, to free its space.
pub(crate) fn write(path: &Path, slices: &[impl AsRef<[u8]>]) -> io::Result<()> {
    let written = create(path)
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
    let copied = create(&temp).and_then(|copy| {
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
    mutate_file(path, |file| mutate(Mutation::SetModified(file, time)))
}

pub(crate) fn rename(from: &Path, to: &Path) -> io::Result<()> {
    mutate(Mutation::Rename(from, to)).map_err(with_path(from))
}

/// Deletes a file, if it exists.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    if_found(mutate(Mutation::Remove(path))).map(drop).map_err(with_path(path))
}

/// Deletes an empty directory.
pub(crate) fn remove_dir(path: &Path) -> io::Result<()> {
    mutate(Mutation::RemoveDir(path)).map_err(with_path(path))
}

/// Deletes a directory recursively, if it exists.
pub(crate) fn remove_all(path: &Path) -> io::Result<()> {
    if_found(mutate(Mutation::RemoveAll(path))).map(drop).map_err(with_path(path))
}

/// Fsyncs a file or a directory, if it exists.
pub(crate) fn sync(path: &Path) -> io::Result<()> {
    block(|| {
        // Windows cannot open a directory, and flushes only a file that is open for writing.
        if cfg!(windows) && path.is_dir() {
            return Ok(());
        }
        let opened = OpenOptions::new().read(true).write(cfg!(windows)).open(path);
        let opened = if_found(opened).map_err(with_path(path))?;
        opened.map_or(Ok(()), |file| sync_file(&file, path))
    })
}

/// Fsyncs an open file. Any error is a disk failure, also a lack of space: the system may have dropped
/// the pages that it could not write.
///
/// Of two fsyncs of one file, only one may get that error. So this one waits for those that overlap it,
/// and fails with them. The failure of an earlier one is recorded by then, for [`check_not_failed`].
pub(crate) fn sync_file(file: &File, path: &Path) -> io::Result<()> {
    #[cfg(test)]
    block(injection::check).map_err(with_path(path))?;
    let running = || RUNNING_FSYNCS.lock().unwrap_or_else(PoisonError::into_inner);
    block(|| {
        let own = Arc::new(Fsync { path: path.into(), has_succeeded: OnceLock::new() });
        running().push(Arc::clone(&own));
        #[cfg(test)]
        let synced = injection::sync(file);
        #[cfg(not(test))]
        let synced = file.sync_all();
        let synced = synced.inspect_err(|error| record_failure(path, error));
        // This comes before its own wait, so no two wait for each other.
        own.has_succeeded.get_or_init(|| synced.is_ok());
        running().retain(|it| !Arc::ptr_eq(it, &own));
        synced?;

        let others: Vec<_> = running().iter().filter(|it| it.path == path).cloned().collect();
        #[cfg(test)]
        injection::after_sync(path);
        if others.iter().all(|it| *it.has_succeeded.wait()) {
            Ok(())
        } else {
            Err(io::Error::other("another fsync of this file has failed"))
        }
    })
    .map_err(with_path(path))
}

/// The bytes of a file, if it exists.
pub(crate) fn read(path: &Path) -> io::Result<Option<Vec<u8>>> {
    #[cfg(test)]
    injection::check_read().map_err(with_path(path))?;
    if_found(fs::read(path)).map_err(with_path(path))
}

/// The names in a directory, sorted; none if it does not exist.
pub(crate) fn names(directory: &Path) -> io::Result<Vec<String>> {
    #[cfg(test)]
    injection::check_read().map_err(with_path(directory))?;
    let mut names = Vec::new();
    for entry in
        if_found(fs::read_dir(directory)).map_err(with_path(directory))?.into_iter().flatten()
    {
        names.extend(entry.map_err(with_path(directory))?.file_name().into_string());
    }
    names.sort_unstable();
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
