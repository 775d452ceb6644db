//! A [`Store`] in one file. Its layout belongs to this example, and is no promised format.
//!
//! The file is a header and a list of changes. The header has the length and the checksum of the
//! changes that count. A write syncs its changes first, and the header then. So a crash leaves all
//! of a write or nothing, and damage is never mistaken for a torn write. This assumes that the disk
//! writes a sector atomically.

use super::store::{Changes, Record, Rows, Store, WriteError};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

const MAGIC: &[u8; 8] = b"KEYROWS1";
/// The magic bytes, the length of the file, and the checksum of the changes.
const HEADER_SIZE: u64 = 8 + 8 + 4;
/// The length of a value that deletes its key.
const DELETED: u64 = u64::MAX;

/// The operations on the file, so that a test can fail each of them.
pub(crate) trait Disk {
    type File;
    /// Returns `None` if the file does not exist.
    fn read(&mut self) -> io::Result<Option<Vec<u8>>>;
    /// Creates an empty temporary file.
    fn create(&mut self) -> io::Result<Self::File>;
    fn write_at(&mut self, file: &mut Self::File, position: u64, bytes: &[u8]) -> io::Result<()>;
    fn sync(&mut self, file: &mut Self::File) -> io::Result<()>;
    /// Replaces the file with the temporary one.
    fn rename(&mut self) -> io::Result<()>;
    fn sync_directory(&mut self) -> io::Result<()>;
}

pub(crate) struct FileStore<D: Disk> {
    disk: D,
    /// A file is compacted when it has doubled, and has grown by this many more bytes.
    slack: u64,
    /// Whether a missing file is an empty store, and no error. It ends with the first load.
    may_create: bool,
    /// `None` until a load has succeeded, and after any failure that leaves the header in doubt.
    open: Option<OpenFile<D::File>>,
}

struct OpenFile<F> {
    file: F,
    length: u64,
    checksum: u32,
    compact_at: u64,
}

impl<D: Disk> FileStore<D> {
    /// Pass `may_create` only at the broker's first start. With it, a file that is lost, or whose
    /// volume is not mounted, loads as an empty store, and all consumers lose their offsets.
    pub(crate) const fn new(disk: D, slack: u64, may_create: bool) -> Self {
        Self { disk, slack, may_create, open: None }
    }

    /// Replaces the file with one that has only the last value of each key. A load does that too:
    /// after a failed sync or a kill, the system can return bytes that are not on the disk.
    fn compact(&mut self) -> io::Result<(Rows, OpenFile<D::File>)> {
        self.open = None;
        let rows = match self.disk.read()? {
            Some(bytes) => decode(&bytes)?,
            None if self.may_create => Rows::new(),
            None => return Err(io::Error::new(ErrorKind::NotFound, "the file is missing")),
        };
        let bytes = encode(rows.iter().map(|(key, value)| (&**key, Some(&**value))));
        let length = HEADER_SIZE + bytes.len() as u64;
        let checksum = crc32c::crc32c(&bytes);
        let mut file = self.disk.create()?;
        self.disk.write_at(&mut file, 0, &[header(length, checksum), bytes].concat())?;
        self.disk.sync(&mut file)?;
        self.disk.rename()?;
        self.disk.sync_directory()?;
        self.may_create = false;
        Ok((rows, OpenFile { file, length, checksum, compact_at: 2 * length + self.slack }))
    }
}

impl<D: Disk> Store for FileStore<D> {
    fn load(&mut self) -> io::Result<Rows> {
        let (rows, open) = self.compact()?;
        self.open = Some(open);
        Ok(rows)
    }

    fn write(&mut self, changes: &Changes) -> Result<(), WriteError> {
        let mut open = match self.open.take() {
            Some(open) if open.length < open.compact_at => open,
            // The old file and the new one have the same rows, whichever a failure leaves.
            _ => self.compact().map_err(WriteError::NotStored)?.1,
        };
        let mut write_and_sync = |position, bytes: &[u8]| {
            self.disk.write_at(&mut open.file, position, bytes)?;
            self.disk.sync(&mut open.file)
        };
        let bytes = encode(changes.iter().map(|(key, value)| (&**key, value.as_deref())));
        if let Err(error) = write_and_sync(open.length, &bytes) {
            // No load reads beyond the header's length, and the next write overwrites these bytes.
            self.open = Some(open);
            return Err(WriteError::NotStored(error));
        }
        open.length += bytes.len() as u64;
        open.checksum = crc32c::crc32c_append(open.checksum, &bytes);
        write_and_sync(0, &header(open.length, open.checksum)).map_err(WriteError::Unknown)?;
        self.open = Some(open);
        Ok(())
    }
}

fn header(length: u64, checksum: u32) -> Vec<u8> {
    [&MAGIC[..], &length.to_be_bytes(), &checksum.to_be_bytes()].concat()
}

fn encode<'a>(changes: impl Iterator<Item = Record<'a>>) -> Vec<u8> {
    let mut bytes = Vec::new();
    for field in changes.flat_map(|(key, value)| [Some(key), value]) {
        bytes.extend(field.map_or(DELETED, |it| it.len() as u64).to_be_bytes());
        bytes.extend(field.unwrap_or_default());
    }
    bytes
}

fn decode(file: &[u8]) -> io::Result<Rows> {
    let mut rest = file.strip_prefix(MAGIC).ok_or_else(|| damaged("it has no header"))?;
    let length = u64::from_be_bytes(take_array(&mut rest)?);
    let checksum = u32::from_be_bytes(take_array(&mut rest)?);
    let mut rest = take(&mut rest, length.wrapping_sub(HEADER_SIZE))?;
    if crc32c::crc32c(rest) != checksum {
        return Err(damaged("its checksum is wrong"));
    }
    let mut rows = Rows::new();
    while !rest.is_empty() {
        let length = u64::from_be_bytes(take_array(&mut rest)?);
        let key = take(&mut rest, length)?;
        match u64::from_be_bytes(take_array(&mut rest)?) {
            DELETED => rows.remove(key),
            length => rows.insert(key.to_vec(), take(&mut rest, length)?.to_vec()),
        };
    }
    Ok(rows)
}

fn take<'a>(rest: &mut &'a [u8], length: u64) -> io::Result<&'a [u8]> {
    let taken = usize::try_from(length).ok().and_then(|length| rest.split_off(..length));
    taken.ok_or_else(|| damaged("it is too short"))
}

fn take_array<const N: usize>(rest: &mut &[u8]) -> io::Result<[u8; N]> {
    take(rest, N as u64)?.try_into().map_err(io::Error::other)
}

fn damaged(reason: &str) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, format!("the file is damaged: {reason}"))
}

/// A file of the operating system, which only one process at a time can use.
pub(crate) struct SystemDisk {
    path: PathBuf,
    directory: File,
    _lock: File,
}

impl SystemDisk {
    /// Creates the directory if it is missing. Its parent must exist.
    pub(crate) fn open(directory: &Path, name: &str) -> io::Result<Self> {
        if !cfg!(unix) {
            return Err(io::Error::other("this store needs Unix or WSL, to sync its directory"));
        }
        if !directory.is_dir() {
            fs::create_dir(directory)?;
        }
        // A power failure must not take the new directory with it.
        File::open(directory.join(".."))?.sync_all()?;
        let path = directory.join(name);
        let lock = File::create(path.with_extension("lock"))?;
        lock.try_lock().map_err(|error| match error {
            fs::TryLockError::WouldBlock => io::Error::other("another process uses it"),
            fs::TryLockError::Error(error) => error,
        })?;
        Ok(Self { path, directory: File::open(directory)?, _lock: lock })
    }
}

impl Disk for SystemDisk {
    type File = File;

    fn read(&mut self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            other => other.map(Some),
        }
    }

    fn create(&mut self) -> io::Result<File> {
        File::create(self.path.with_extension("new"))
    }

    fn write_at(&mut self, file: &mut File, position: u64, bytes: &[u8]) -> io::Result<()> {
        file.seek(SeekFrom::Start(position))?;
        file.write_all(bytes)
    }

    fn sync(&mut self, file: &mut File) -> io::Result<()> {
        file.sync_data()
    }

    fn rename(&mut self) -> io::Result<()> {
        fs::rename(self.path.with_extension("new"), &self.path)
    }

    fn sync_directory(&mut self) -> io::Result<()> {
        self.directory.sync_all()
    }
}
