//! The operations on the data directory, so that a test can fail each of them.

use crate::Result;
use std::fmt::Display;
use std::fs::{self, File, TryLockError};
use std::io::{self, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(crate) trait Disk: Clone {
    type File;
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Creates an empty file, also in place of an existing one.
    fn create_file(&self, name: &str) -> io::Result<Self::File>;
    fn open_file(&self, name: &str) -> io::Result<Self::File>;
    fn write_at(&self, file: &mut Self::File, position: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync(&self, file: &Self::File) -> io::Result<()>;
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn sync_directory(&self) -> io::Result<()>;

    /// Ends the broker after a failed write. The write may or may not be on the disk, so no response
    /// would be true, and no later write may follow it. The next start finds out.
    fn stop(error: impl Display) -> ! {
        tracing::error!(%error, "a write has failed, so the broker stops");
        std::process::exit(1)
    }
}

/// A directory of the operating system, which only one process at a time can use.
#[derive(Clone)]
pub(crate) struct SystemDisk {
    path: PathBuf,
    directory: Arc<File>,
}

impl SystemDisk {
    /// Creates the directory for its owner only, or takes an empty one. Its parent must exist.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        if !path.is_dir() {
            let builder = &mut fs::DirBuilder::new();
            #[cfg(unix)]
            std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
            builder.create(path)?;
        }
        let disk = Self::open(path)?;
        if fs::read_dir(path)?.next().is_some() {
            return Err("the directory is not empty".into());
        }
        // A power failure must not take the new directory with it.
        File::open(path.join(".."))?.sync_all()?;
        Ok(disk)
    }

    pub(crate) fn open(path: &Path) -> Result<Self> {
        if !cfg!(unix) {
            return Err("this broker needs Unix or WSL, to lock and sync its directory".into());
        }
        let directory = File::open(path)?;
        match directory.try_lock() {
            Ok(()) => Ok(Self { path: path.into(), directory: directory.into() }),
            Err(TryLockError::WouldBlock) => Err("another broker uses the directory".into()),
            Err(TryLockError::Error(error)) => Err(error.into()),
        }
    }
}

impl Disk for SystemDisk {
    type File = File;

    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.path.join(name))
    }

    fn create_file(&self, name: &str) -> io::Result<File> {
        File::create(self.path.join(name))
    }

    fn open_file(&self, name: &str) -> io::Result<File> {
        File::options().write(true).open(self.path.join(name))
    }

    fn write_at(&self, file: &mut File, position: u64, bytes: &[u8]) -> io::Result<()> {
        file.seek(SeekFrom::Start(position))?;
        file.write_all(bytes)
    }

    fn sync(&self, file: &File) -> io::Result<()> {
        file.sync_data()
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path.join(from), self.path.join(to))
    }

    fn sync_directory(&self) -> io::Result<()> {
        self.directory.sync_all()
    }
}
