//! Temporary data directories, and copies of them that simulate a crash.

use super::client::Failure;
use std::fs;
use std::path::{Path, PathBuf};

/// A temporary directory that is deleted on drop.
#[derive(Debug)]
pub(crate) struct Directory(PathBuf);

impl Directory {
    pub(crate) fn new(name: &str) -> Result<Self, Failure> {
        Self::within(&std::env::temp_dir(), name)
    }

    /// A directory in memory, if the system has a file system for that.
    pub(crate) fn in_memory(name: &str) -> Result<Self, Failure> {
        Self::within(Path::new("/dev/shm"), name).or_else(|_| Self::new(name))
    }

    fn within(parent: &Path, name: &str) -> Result<Self, Failure> {
        let file_name = format!("kafka-coordination-{}-{name}", std::process::id());
        let path = parent.join(file_name);
        fs::create_dir(&path)?;
        Ok(Self(path))
    }

    pub(crate) fn path(&self) -> &Path {
        &self.0
    }

    /// Copies the directory, as it would be if its broker were killed now.
    pub(crate) fn copy_as_if_crashed(&self, name: &str) -> Result<Self, Failure> {
        Self::copy_of(&self.0, name)
    }

    pub(crate) fn copy_of(path: &Path, name: &str) -> Result<Self, Failure> {
        let directory = Self::new(name)?;
        copy(path, &directory.0)?;
        Ok(directory)
    }

    /// Returns the contents of every file, by path.
    #[cfg(test)]
    pub(crate) fn contents(&self) -> std::collections::BTreeMap<PathBuf, Vec<u8>> {
        let mut found = Vec::new();
        find(&self.0, &|_| true, &mut found).unwrap();
        found.into_iter().map(|path| (path.clone(), fs::read(path).unwrap())).collect()
    }

    /// The files with this extension, sorted by path, so that a log's files are in offset order.
    pub(crate) fn files(&self, extension: &str) -> Result<Vec<PathBuf>, Failure> {
        let mut found = Vec::new();
        find(&self.0, &|path| path.extension().is_some_and(|it| it == extension), &mut found)?;
        found.sort();
        Ok(found)
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn copy(from: &Path, to: &Path) -> Result<(), Failure> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            fs::create_dir(&target)?;
            copy(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}

fn find(
    directory: &Path,
    is_match: &dyn Fn(&Path) -> bool,
    found: &mut Vec<PathBuf>,
) -> Result<(), Failure> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.is_dir() {
            find(&path, is_match, found)?;
        } else if is_match(&path) {
            found.push(path);
        }
    }
    Ok(())
}
