//! The lock files that keep other brokers out of a log directory.

use super::disk::{self, with_path};
use crate::sync::lock;
use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{io, mem};

/// The locks of one directory, which are released on drop.
#[derive(Debug, Default)]
pub(super) struct DirectoryLock {
    files: Vec<File>,
    /// The lock files that did not exist. They stay only if the broker starts.
    new: Mutex<Vec<PathBuf>>,
}

impl DirectoryLock {
    /// Takes the `flock` that all releases of this broker take, and in a cluster also Kafka's lock.
    pub(super) fn acquire(directory: &Path, is_member: bool) -> io::Result<Self> {
        let mut locks = Self::default();
        locks.add(directory, "lock", |file| Ok(file.try_lock()?))?;
        if is_member {
            locks.add(directory, ".lock", try_lock_as_java)?;
        }
        Ok(locks)
    }

    fn add(
        &mut self,
        directory: &Path,
        name: &str,
        try_lock: fn(&File) -> io::Result<()>,
    ) -> io::Result<()> {
        let path = directory.join(name);
        let is_new = !path.try_exists().map_err(with_path(&path))?;
        let file = OpenOptions::new().create(true).append(true).open(&path);
        let file = file.map_err(with_path(&path))?;
        match try_lock(&file).and_then(|()| check_not_deleted(&file)) {
            Ok(()) => {
                self.files.push(file);
                lock(&self.new).extend(is_new.then_some(path));
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                let message = format!(
                    "{}: another broker is using it. If that is shutting down, wait until it exits",
                    directory.display()
                );
                Err(io::Error::new(io::ErrorKind::WouldBlock, message))
            }
            Err(error) => Err(with_path(&path)(error)),
        }
    }

    pub(super) fn keep_new_files(&self) {
        lock(&self.new).clear();
    }

    /// Deletes the new lock files, unless they are kept. The directory must not be changed then.
    pub(super) fn delete_new_files(&self) {
        let paths = mem::take(&mut *lock(&self.new));
        for path in paths {
            // One that stays is harmless.
            let _ = disk::remove(&path);
        }
    }
}

impl Drop for DirectoryLock {
    fn drop(&mut self) {
        self.delete_new_files();
        // Closing is not enough while a child process, before its `exec`, has a copy of the file.
        for file in &self.files {
            let _ = file.unlock();
        }
    }
}

/// The last holder may have deleted the file since it was opened. Its lock then has no effect.
#[cfg_attr(not(unix), allow(unused_variables, clippy::unnecessary_wraps, reason = "needs Unix"))]
fn check_not_deleted(file: &File) -> io::Result<()> {
    #[cfg(unix)]
    if std::os::unix::fs::MetadataExt::nlink(&file.metadata()?) == 0 {
        return Err(io::ErrorKind::WouldBlock.into());
    }
    Ok(())
}

/// Java locks with `fcntl`, which an `flock` does not exclude.
#[cfg(unix)]
fn try_lock_as_java(file: &File) -> io::Result<()> {
    use rustix::fs::{FlockOperation, fcntl_lock};
    use rustix::io::Errno;

    match fcntl_lock(file, FlockOperation::NonBlockingLockExclusive) {
        // POSIX allows this error in place of `EAGAIN`.
        Err(Errno::ACCESS) => Err(io::ErrorKind::WouldBlock.into()),
        locked => Ok(locked?),
    }
}

#[cfg(not(unix))]
fn try_lock_as_java(file: &File) -> io::Result<()> {
    Ok(file.try_lock()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::crash::Directory;

    #[test]
    fn a_lock_is_released_though_a_child_process_has_a_copy_of_its_file() {
        let directory = Directory::in_memory("copied-lock").unwrap();
        let lock = DirectoryLock::acquire(directory.path(), false).unwrap();
        lock.keep_new_files();
        let _copy = lock.files[0].try_clone().unwrap();
        drop(lock);
        DirectoryLock::acquire(directory.path(), false).unwrap();
    }
}
