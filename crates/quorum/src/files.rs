//! A [`Disk`] in a directory of a Unix file system. Its files are a promised format, which
//! `docs/modules/kraft-formats.md` describes.

use super::host::{Disk, Identity};
use bytes::Bytes;
use kafka_coordination::kraft::log::{MetadataBatches, OffsetAndEpoch};
use kafka_coordination::kraft::message::LogBatch;
use kafka_coordination::kraft::{ElectionState, Persist};
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

const IDENTITY: &str = "identity";
const ELECTION: &str = "quorum-state";
const DIVERGED: &str = "diverged";
const SYNCED_END_OFFSET: &str = "synced-end-offset";
const TEMPORARY: &str = "temporary";
/// The next batch starts a new segment once the last one has this size.
const SEGMENT_BYTES: u64 = 8 << 20;
/// Only a snapshot can be larger. The rest of any other file is not read.
const MAX_FILE_BYTES: u64 = 64 << 20;

pub(crate) struct FileDisk {
    path: PathBuf,
    /// It is locked while it is open.
    directory: File,
    /// It stays open, so that a commit needs no descriptor, of which the host may have left none.
    synced_end_offset: Option<File>,
    /// By the base offset in their names.
    segments: BTreeMap<i64, Segment>,
    snapshots: BTreeMap<OffsetAndEpoch, u64>,
}

struct Segment {
    file: File,
    /// The last offset of each batch of the log, and the position after it.
    batches: Vec<(i64, u64)>,
}

impl Segment {
    /// The number of batches that end below `offset`, and their size.
    fn before(&self, offset: i64) -> (usize, u64) {
        let count = self.batches.partition_point(|&(last_offset, _)| last_offset < offset);
        let last = count.checked_sub(1).and_then(|index| self.batches.get(index));
        (count, last.map_or(0, |&(_, end)| end))
    }

    fn size(&self) -> u64 {
        self.batches.last().map_or(0, |&(_, end)| end)
    }
}

impl FileDisk {
    /// Opens a directory that exists, and changes nothing in it.
    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let directory = File::open(path)?;
        directory
            .try_lock()
            .map_err(|error| invalid("another node or another process may use it", error))?;
        // The last process may have been killed between a rename and its sync.
        directory.sync_all()?;
        let mut disk = Self {
            path: path.into(),
            directory,
            synced_end_offset: None,
            segments: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        };
        for entry in fs::read_dir(path)? {
            let entry = entry?;
            let name = entry.file_name().into_string().unwrap_or_default();
            if let Some(base_offset) = parse_segment_name(&name) {
                let file = disk.open_file(&name, File::options().read(true).append(true))?;
                disk.segments.insert(base_offset, Segment { file, batches: Vec::new() });
            } else if let Some(id) = parse_snapshot_name(&name) {
                disk.snapshots.insert(id, entry.metadata()?.len());
            }
        }
        disk.index_log()?;
        Ok(disk)
    }

    /// Finds the batches up to the first torn or damaged one. Only the host can tell these apart.
    fn index_log(&mut self) -> io::Result<()> {
        for (&base_offset, segment) in &mut self.segments {
            let bytes = read(&segment.file, 0, MAX_FILE_BYTES)?;
            let mut next_offset = base_offset;
            for batch in MetadataBatches::new(&bytes).map_while(Result::ok) {
                // The checksum does not cover the base offset.
                if batch.base_offset != next_offset {
                    break;
                }
                segment
                    .batches
                    .push((batch.last_offset, segment.size() + batch.bytes.len() as u64));
                next_offset = batch.last_offset.saturating_add(1);
            }
            if segment.size() < bytes.len() as u64 {
                break;
            }
        }
        Ok(())
    }

    fn open_file(&self, name: &str, options: &OpenOptions) -> io::Result<File> {
        let path = self.path.join(name);
        options.open(&path).map_err(|error| {
            io::Error::new(error.kind(), format!("{} cannot be opened: {error}", path.display()))
        })
    }

    fn read_file(&self, name: &str) -> io::Result<Option<Vec<u8>>> {
        match self.open_file(name, File::options().read(true)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => read(&file?, 0, MAX_FILE_BYTES).map(Some),
        }
    }

    /// After a crash, the file has all of its old content, or all of the new one.
    fn replace_file(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let mut file =
            self.open_file(TEMPORARY, File::options().write(true).create(true).truncate(true))?;
        file.write_all(bytes)?;
        file.sync_all()?;
        fs::rename(self.path.join(TEMPORARY), self.path.join(name))?;
        self.directory.sync_all()
    }

    fn delete_file(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path.join(name))?;
        self.directory.sync_all()
    }
}

impl Drop for FileDisk {
    fn drop(&mut self) {
        // Closing would not do while a child process that has not called `exec` yet has a copy.
        let _is_unlocked_by_closing = self.directory.unlock();
    }
}

impl Disk for FileDisk {
    fn identity(&self) -> io::Result<Option<Identity>> {
        let Some(bytes) = self.read_file(IDENTITY)? else { return Ok(None) };
        let text = str::from_utf8(&bytes).map_err(|error| invalid(IDENTITY, error))?;
        text.parse().map(Some).map_err(|error| invalid(IDENTITY, error))
    }

    fn store_identity(&mut self, identity: &Identity) -> io::Result<()> {
        self.replace_file(IDENTITY, identity.to_string().as_bytes())?;
        // The directory itself may be new.
        File::open(self.path.join(".."))?.sync_all()
    }

    fn election(&self) -> io::Result<Option<ElectionState>> {
        let election = self.read_file(ELECTION)?.map(|bytes| ElectionState::from_file(&bytes));
        election.transpose().map_err(|error| invalid(ELECTION, error))
    }

    fn store_election(&mut self, persist: &Persist) -> io::Result<()> {
        self.replace_file(ELECTION, persist.election.to_file(persist.version).as_bytes())
    }

    fn is_diverged(&self) -> io::Result<bool> {
        self.path.join(DIVERGED).try_exists()
    }

    fn mark_diverged(&mut self) {
        // An empty file needs no block of a full disk.
        while let Err(error) = self.replace_file(DIVERGED, &[]) {
            tracing::error!(
                %error,
                "the file `{DIVERGED}` cannot be stored: repair the disk, and do not restart this \
                 node, which would delete committed records"
            );
            std::thread::sleep(Duration::from_secs(1));
        }
    }

    fn synced_end_offset(&self) -> io::Result<i64> {
        let bytes = self.read_file(SYNCED_END_OFFSET)?.unwrap_or_default();
        let offset = bytes.first_chunk().copied().map(i64::from_be_bytes);
        let offset = offset.filter(|&offset| bytes == with_complement(offset));
        offset.ok_or_else(|| invalid(SYNCED_END_OFFSET, "it is damaged or missing"))
    }

    fn store_synced_end_offset(&mut self, offset: i64) -> io::Result<()> {
        let file = match self.synced_end_offset.take() {
            Some(file) => file,
            None => self.open_file(SYNCED_END_OFFSET, File::options().write(true).create(true))?,
        };
        let file = self.synced_end_offset.insert(file);
        // A write within one sector is atomic, and takes one sync less than a rename.
        file.rewind()?;
        file.write_all(&with_complement(offset))?;
        file.sync_data()
    }

    fn read_log(&self, from: i64) -> io::Result<Bytes> {
        for segment in self.segments.values() {
            let (count, start) = segment.before(from);
            let mut lengths = segment.batches.iter().skip(count).map(|&(_, end)| end - start);
            if let Some(first) = lengths.next() {
                let length = lengths.take_while(|&length| length <= 1 << 20).last();
                return Ok(read(&segment.file, start, length.unwrap_or(first))?.into());
            }
        }
        Ok(Bytes::new())
    }

    fn append(&mut self, batch: &LogBatch, bytes: &[u8]) -> io::Result<()> {
        if self.segments.values().next_back().is_none_or(|last| last.size() >= SEGMENT_BYTES) {
            // A crash must not keep a batch after a lost one.
            self.sync_log()?;
            let name = segment_name(batch.base_offset);
            let file =
                self.open_file(&name, File::options().read(true).append(true).create_new(true))?;
            self.directory.sync_all()?;
            self.segments.insert(batch.base_offset, Segment { file, batches: Vec::new() });
        }
        let last = self.segments.values_mut().next_back().ok_or(io::ErrorKind::NotFound)?;
        last.file.write_all(bytes)?;
        last.batches.push((batch.last_offset, last.size() + bytes.len() as u64));
        Ok(())
    }

    fn sync_log(&mut self) -> io::Result<()> {
        self.segments.values().next_back().map_or(Ok(()), |last| last.file.sync_data())
    }

    fn truncate_log(&mut self, end_offset: i64) -> io::Result<()> {
        while let Some(mut last) = self.segments.last_entry() {
            let (count, size) = last.get().before(end_offset);
            if count > 0 {
                let segment = last.get_mut();
                segment.batches.truncate(count);
                segment.file.set_len(size)?;
                return segment.file.sync_all();
            }
            let (base_offset, _) = last.remove_entry();
            self.delete_file(&segment_name(base_offset))?;
        }
        Ok(())
    }

    fn delete_log_before(&mut self, offset: i64) -> io::Result<()> {
        while let Some(first) = self.segments.first_entry()
            && first.get().batches.last().is_none_or(|&(last_offset, _)| last_offset < offset)
        {
            let (base_offset, _) = first.remove_entry();
            self.delete_file(&segment_name(base_offset))?;
        }
        Ok(())
    }

    fn snapshots(&self) -> BTreeMap<OffsetAndEpoch, u64> {
        self.snapshots.clone()
    }

    fn read_snapshot(&self, id: OffsetAndEpoch, position: u64, length: usize) -> io::Result<Bytes> {
        let file = self.open_file(&snapshot_name(id), File::options().read(true))?;
        Ok(read(&file, position, length as u64)?.into())
    }

    fn store_snapshot(&mut self, id: OffsetAndEpoch, bytes: &[u8]) -> io::Result<()> {
        self.replace_file(&snapshot_name(id), bytes)?;
        self.snapshots.insert(id, bytes.len() as u64);
        Ok(())
    }

    fn delete_snapshots_before(&mut self, id: OffsetAndEpoch) -> io::Result<()> {
        let kept = self.snapshots.split_off(&id);
        let older = std::mem::replace(&mut self.snapshots, kept);
        older.into_keys().try_for_each(|id| self.delete_file(&snapshot_name(id)))
    }
}

fn read(mut file: &File, position: u64, max_length: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    file.seek(SeekFrom::Start(position))?;
    file.take(max_length).read_to_end(&mut bytes)?;
    Ok(bytes)
}

fn invalid(what: &str, error: impl Display) -> io::Error {
    io::Error::other(format!("{what}: {error}"))
}

fn with_complement(offset: i64) -> Vec<u8> {
    [offset, !offset].map(i64::to_be_bytes).concat()
}

fn segment_name(base_offset: i64) -> String {
    format!("{base_offset:020}.log")
}

fn parse_segment_name(name: &str) -> Option<i64> {
    name.strip_suffix(".log")?.parse().ok().filter(|&offset| segment_name(offset) == name)
}

fn snapshot_name(id: OffsetAndEpoch) -> String {
    format!("{:020}-{:010}.checkpoint", id.offset, id.epoch)
}

fn parse_snapshot_name(name: &str) -> Option<OffsetAndEpoch> {
    let (offset, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
    Some(OffsetAndEpoch::new(offset.parse().ok()?, epoch.parse().ok()?))
}
