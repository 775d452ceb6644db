//! Snapshots: `OFFSET-EPOCH.checkpoint`, with the suffix `.part` while it is written.

use super::disk::{self, ReadMode};
use bytes::Bytes;
use kafka_coordination::kraft::log::{ControlRecord, OffsetAndEpoch, SnapshotReader};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

/// The snapshot files, and the snapshot that is being fetched.
#[derive(Debug)]
pub(crate) struct Snapshots {
    directory: PathBuf,
    /// The snapshot ids, ascending.
    ids: Vec<OffsetAndEpoch>,
    receiving: Option<PartialSnapshot>,
}

#[derive(Debug)]
struct PartialSnapshot {
    id: OffsetAndEpoch,
    file: File,
}

impl Snapshots {
    /// Lists the snapshot files.
    pub(super) fn open(directory: &Path) -> io::Result<Self> {
        let mut ids: Vec<_> =
            disk::names(directory)?.iter().filter_map(|it| snapshot_id(it)).collect();
        ids.sort_unstable();
        Ok(Self { directory: directory.to_owned(), ids, receiving: None })
    }

    /// Deletes the partial files that a crash has left.
    pub(super) fn delete_partial_files(&self) -> io::Result<()> {
        for name in disk::names(&self.directory)? {
            if name.ends_with(".checkpoint.part") || name.ends_with(".checkpoint.deleted") {
                disk::remove(&self.directory.join(name))?;
            }
        }
        Ok(())
    }

    pub(crate) fn ids(&self) -> &[OffsetAndEpoch] {
        &self.ids
    }

    pub(crate) fn size(&self, id: OffsetAndEpoch) -> Option<u64> {
        fs::metadata(self.path(id)).ok().map(|metadata| metadata.len())
    }

    pub(crate) fn read(&self, id: OffsetAndEpoch) -> io::Result<Bytes> {
        read(&self.path(id)).map(Bytes::from)
    }

    /// Validates a whole snapshot, and returns its control records.
    pub(crate) fn control_records(&self, id: OffsetAndEpoch) -> io::Result<Vec<ControlRecord>> {
        control_records(&self.path(id))
    }

    /// Reads a chunk of a snapshot file, for `FetchSnapshot`.
    pub(crate) fn read_chunk(
        &self,
        id: OffsetAndEpoch,
        position: u64,
        length: usize,
    ) -> io::Result<Bytes> {
        let file = File::open(self.path(id))?;
        disk::read_at(&file, position, length, ReadMode::Blocking).map(Bytes::from)
    }

    /// Writes a snapshot as a whole.
    pub(crate) fn write(&mut self, id: OffsetAndEpoch, bytes: &[u8]) -> io::Result<()> {
        let path = self.partial_path(id);
        let file = disk::create(&path)?;
        disk::write_all(&file, [bytes]).map_err(disk::with_path(&path))?;
        self.complete(id, &file)
    }

    /// Starts receiving a snapshot, and discards any other partial snapshot.
    pub(crate) fn begin_receiving(&mut self, id: OffsetAndEpoch) -> io::Result<()> {
        self.discard_partial()?;
        let file = disk::create(&self.partial_path(id))?;
        self.receiving = Some(PartialSnapshot { id, file });
        Ok(())
    }

    pub(crate) fn write_chunk(&mut self, bytes: &[u8]) -> io::Result<()> {
        let receiving = self.receiving.as_mut().ok_or(io::ErrorKind::NotFound)?;
        disk::write_all(&receiving.file, [bytes])
    }

    /// Completes a received snapshot. Returns its control records.
    ///
    /// # Errors
    /// The snapshot is invalid, which changes nothing; or the disk fails.
    pub(crate) fn finish_receiving(&mut self) -> io::Result<Vec<ControlRecord>> {
        let PartialSnapshot { id, file } = self.receiving.take().ok_or(io::ErrorKind::NotFound)?;
        let records = control_records(&self.partial_path(id))?;
        self.complete(id, &file)?;
        Ok(records)
    }

    pub(crate) fn discard_partial(&mut self) -> io::Result<()> {
        match self.receiving.take() {
            Some(PartialSnapshot { id, .. }) => disk::remove(&self.partial_path(id)),
            None => Ok(()),
        }
    }

    fn complete(&mut self, id: OffsetAndEpoch, file: &File) -> io::Result<()> {
        disk::sync_file(file, &self.partial_path(id))?;
        disk::rename(&self.partial_path(id), &self.path(id))?;
        disk::sync(&self.directory)?;
        if let Err(index) = self.ids.binary_search(&id) {
            self.ids.insert(index, id);
        }
        Ok(())
    }

    /// Deletes the snapshots before this one.
    pub(crate) fn delete_before(&mut self, id: OffsetAndEpoch) -> io::Result<()> {
        let old_count = self.ids.partition_point(|known| *known < id);
        for old in self.ids.drain(..old_count).collect::<Vec<_>>() {
            disk::remove(&self.path(old))?;
        }
        Ok(())
    }

    fn path(&self, id: OffsetAndEpoch) -> PathBuf {
        self.directory.join(file_name(id))
    }

    fn partial_path(&self, id: OffsetAndEpoch) -> PathBuf {
        self.directory.join(format!("{}.part", file_name(id)))
    }
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    disk::read(path)?.ok_or_else(|| disk::with_path(path)(io::ErrorKind::NotFound.into()))
}

/// The control records of a file, which must be a complete snapshot.
fn control_records(path: &Path) -> io::Result<Vec<ControlRecord>> {
    let bytes = read(path)?;
    let records = SnapshotReader::open(&bytes).and_then(SnapshotReader::control_records);
    records.map_err(|error| disk::corrupt_file_error(path, error))
}

pub(super) fn file_name(id: OffsetAndEpoch) -> String {
    format!("{:020}-{:010}.checkpoint", id.offset, id.epoch)
}

/// Parses the snapshot id from a file name.
fn snapshot_id(name: &str) -> Option<OffsetAndEpoch> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    let id = OffsetAndEpoch::new(offset.parse().ok()?, epoch.parse().ok()?);
    (id.offset >= 0 && id.epoch >= 0 && name == file_name(id)).then_some(id)
}
