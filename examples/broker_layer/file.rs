//! A file whose writes are atomic, and durable when they return.
//!
//! Its header has the length and the checksum of the content. An append syncs its bytes first, and
//! the header then. So whatever follows that length is a torn write that was never acknowledged,
//! and anything else that is wrong is damage. This assumes that the disk writes a sector atomically.

use crate::Result;
use crate::disk::Disk;
use kafka_coordination::wire::bytes::{Buf, Bytes};
use std::io;

/// The length of the file, and the checksum of its content.
const HEADER_BYTES: u64 = 8 + 4;

pub(crate) struct DurableFile<D> {
    disk: D,
    name: String,
    length: u64,
    checksum: u32,
}

impl<D: Disk> DurableFile<D> {
    /// A crash leaves either the new file, or what had its name before.
    pub(crate) fn create(disk: &D, name: &str, content: &[u8]) -> Result<Self> {
        let (length, checksum) = (HEADER_BYTES + content.len() as u64, crc32c::crc32c(content));
        let created = Self { disk: disk.clone(), name: name.into(), length, checksum };
        let write = || {
            let temporary = format!("{name}.new");
            let mut file = disk.create_file(&temporary)?;
            disk.write_at(&mut file, 0, &[&created.header(), content].concat())?;
            disk.sync(&file)?;
            disk.rename(&temporary, name)?;
            disk.sync_directory()
        };
        write().map_err(|error| format!("the file {name} cannot be written: {error}"))?;
        Ok(created)
    }

    /// Returns the file and its content. A missing file is an error, since its data is lost.
    pub(crate) fn open(disk: &D, name: &str) -> Result<(Self, Bytes)> {
        let file = disk.read(name).map_err(|it| format!("the file {name} cannot be read: {it}"))?;
        let content = content(file.into()).ok_or_else(|| format!("the file {name} is damaged"))?;
        // After a kill or a failed sync, a read can return bytes that are not on the disk, and that
        // no further sync would write. So they are written again, without a torn tail.
        Ok((Self::create(disk, name, &content)?, content))
    }

    pub(crate) const fn length(&self) -> u64 {
        self.length
    }

    /// Stops the broker if it fails.
    pub(crate) fn append(&mut self, bytes: &[u8]) {
        if let Err(error) = self.try_append(bytes) {
            D::stop(format_args!("the file {} cannot be written: {error}", self.name));
        }
    }

    pub(crate) fn replace(&mut self, content: &[u8]) -> Result {
        *self = Self::create(&self.disk, &self.name, content)?;
        Ok(())
    }

    fn try_append(&mut self, bytes: &[u8]) -> io::Result<()> {
        let mut file = self.disk.open_file(&self.name)?;
        self.disk.write_at(&mut file, self.length, bytes)?;
        self.disk.sync(&file)?;
        self.length += bytes.len() as u64;
        self.checksum = crc32c::crc32c_append(self.checksum, bytes);
        self.disk.write_at(&mut file, 0, &self.header())?;
        self.disk.sync(&file)
    }

    fn header(&self) -> Vec<u8> {
        [&self.length.to_be_bytes()[..], &self.checksum.to_be_bytes()].concat()
    }
}

/// Returns `None` if the file is damaged. A header of zeros is, since its length is too small.
fn content(mut file: Bytes) -> Option<Bytes> {
    let length = usize::try_from(file.try_get_u64().ok()?.checked_sub(HEADER_BYTES)?).ok()?;
    let checksum = file.try_get_u32().ok()?;
    (crc32c::crc32c(file.get(..length)?) == checksum).then(|| file.slice(..length))
}
