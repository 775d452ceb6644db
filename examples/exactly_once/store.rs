//! The broker's objects: all in memory, and with a data directory also in one file. It reads the files of
//! earlier releases too.

use crate::{Result, log};
use kafka_coordination::wire::bytes::{Buf, Bytes};
use kafka_coordination::wire::standalone::{Import, StorageRequest, StorageResponse};
use kafka_coordination::{Clock, SystemClock, TopicPartition};
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io::{BufWriter, Write};
use std::iter;
use std::path::{Path, PathBuf};

/// How the file `objects` begins. To earlier releases this is a name that is not UTF-8, so they refuse the file.
const MAGIC: &[u8] = b"\0\0\0\x02\xff\xfc\0\0\0\0";
const MAGIC_OF_0_2: &[u8] = b"\0\0\0\x02\xff\xff\0\0\0\0";

/// The name of an object, and its bytes. No bytes mean a deletion.
type Change = (Bytes, Bytes);

/// The broker's objects. The file `objects` has a *write* for each sync: the file's marker, the length of the
/// changes, their checksum, one of those three fields, and the changes. In a change, the name and the bytes each
/// follow their length.
#[derive(Default)]
pub(crate) struct Store {
    objects: BTreeMap<String, Bytes>,
    file: Option<(File, PathBuf)>,
    /// It is random, so that no client's record looks like the start of a write.
    marker: u64,
    /// The changes that the file lacks.
    unsynced: Vec<(String, Bytes)>,
    /// The size of all objects in the file, and of those among them that are deleted.
    written_bytes: usize,
    deleted_bytes: usize,
}

impl Store {
    pub(crate) fn open(directory: &Path, clock: SystemClock) -> Result<Self> {
        let mut store = Self::default();
        if !directory.join("objects").try_exists()? {
            store.objects.extend(import_partition_files(directory, clock)?);
        }
        let file = Bytes::from(read_file(&directory.join("objects"))?);
        let mut rest = file.clone();
        let changes = take_file(&mut rest).map_err(|Damaged| {
            format!("`objects` is damaged at byte {}", file.len() - rest.len())
        })?;
        for (name, bytes) in changes {
            store.put(String::from_utf8(name.into())?, Bytes::copy_from_slice(&bytes));
        }
        // The first file has the checkpoint of the import, and a broker never deletes its last object. So
        // this file was cut short, and a start would serve an empty broker in place of the lost one.
        if store.objects.is_empty() {
            return Err("`objects` is damaged: it has no object".into());
        }
        keep_torn(directory, "objects", &rest)?;
        store.rewrite(directory)?;
        // This keeps 0.1.2 from serving the files that are out of date now.
        fs::write(directory.join("producer-ids"), "see the file `objects`")?;
        Ok(store)
    }

    fn put(&mut self, name: String, bytes: Bytes) {
        if self.file.is_some() {
            self.unsynced.push((name.clone(), bytes.clone()));
        }
        self.written_bytes += bytes.len();
        if bytes.is_empty() {
            self.deleted_bytes += self.objects.remove(&name).map_or(0, |it| it.len());
        } else {
            self.objects.insert(name, bytes);
        }
    }

    /// Whether all changes are durable.
    pub(crate) const fn is_synced(&self) -> bool {
        self.unsynced.is_empty()
    }

    /// Makes all changes durable.
    pub(crate) fn sync(&mut self) -> Result<()> {
        let changes = std::mem::take(&mut self.unsynced);
        let Some((file, directory)) = self.file.as_ref().filter(|_| !changes.is_empty()) else {
            return Ok(());
        };
        if self.deleted_bytes > self.written_bytes / 2 {
            return self.rewrite(&directory.clone());
        }
        append_write(file, self.marker, changes.iter().map(|(name, bytes)| (name, bytes)))?;
        Ok(file.sync_data()?)
    }

    /// Replaces the file with one that has no deleted object. A crash leaves either of the two.
    fn rewrite(&mut self, directory: &Path) -> Result<()> {
        let mut file = File::create(directory.join("new"))?;
        file.write_all(MAGIC)?;
        self.marker = RandomState::new().hash_one(MAGIC);
        append_write(&file, self.marker, self.objects.iter())?;
        file.sync_all()?;
        fs::rename(directory.join("new"), directory.join("objects"))?;
        sync_directory(directory)?;
        self.file = Some((file, directory.to_owned()));
        self.written_bytes = self.objects.values().map(Bytes::len).sum();
        self.deleted_bytes = 0;
        Ok(())
    }

    /// The response holds only after the next [`sync`](Self::sync).
    pub(crate) fn execute(&mut self, request: StorageRequest) -> StorageResponse {
        let found =
            |it: Option<Bytes>| it.map_or(StorageResponse::NotFound, StorageResponse::Bytes);
        match request {
            StorageRequest::Create { name, .. } if self.objects.contains_key(&name) => {
                StorageResponse::AlreadyExists
            }
            StorageRequest::Create { name, buffers, .. } => {
                self.put(name, buffers.concat().into());
                StorageResponse::Done
            }
            StorageRequest::Delete { name, .. } => {
                self.put(name, Bytes::new());
                StorageResponse::Done
            }
            StorageRequest::Read { name, .. } => found(self.objects.get(&name).cloned()),
            StorageRequest::ReadRange { name, range, .. } => {
                found(self.objects.get(&name).and_then(|it| Some(it.slice_ref(it.get(range)?))))
            }
            StorageRequest::List { prefix, .. } => {
                let names = self.objects.keys().filter(|name| name.starts_with(&prefix));
                StorageResponse::Names(names.cloned().collect())
            }
        }
    }
}

/// FNV-1a of these parts in a row.
fn checksum(parts: &[impl AsRef<[u8]>]) -> u32 {
    let mut hash = 0x811c_9dc5_u32;
    for part in parts {
        for byte in part.as_ref() {
            hash = (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193);
        }
    }
    hash
}

fn append_write<'a>(
    file: &File,
    marker: u64,
    changes: impl Iterator<Item = (&'a String, &'a Bytes)>,
) -> Result<()> {
    let mut parts = Vec::<Bytes>::new();
    for (name, bytes) in changes {
        let [name_len, len] =
            [name.len().try_into()?, bytes.len().try_into()?].map(u32::to_be_bytes);
        parts.extend([[&name_len, name.as_bytes(), &len].concat().into(), bytes.clone()]);
    }
    let len: u64 = parts.iter().map(|it| it.len() as u64).sum();
    let mut header = [marker, len].map(u64::to_be_bytes).concat();
    header.extend(checksum(&parts).to_be_bytes());
    header.extend(checksum(&[&header]).to_be_bytes());
    let mut out = BufWriter::new(file);
    out.write_all(&header)?;
    parts.iter().try_for_each(|part| out.write_all(part))?;
    Ok(out.flush()?)
}

/// Taking this for a torn write would drop all later changes.
struct Damaged;

/// Splits off all changes of a file of any release. What stays is a torn write.
fn take_file(bytes: &mut Bytes) -> Result<Vec<Change>, Damaged> {
    if bytes.starts_with(MAGIC_OF_0_2) {
        bytes.advance(MAGIC_OF_0_2.len());
        return iter::from_fn(|| take_change_of_0_2(bytes).transpose()).collect();
    } else if bytes.starts_with(&[0; 4]) {
        // No name is empty. Zeros would pass for deletions in a file of 0.1.3, and leave an empty store.
        return Err(Damaged);
    } else if !bytes.starts_with(MAGIC) {
        return iter::from_fn(|| take_change(bytes).transpose()).collect();
    }
    bytes.advance(MAGIC.len());
    let marker = *bytes.first_chunk().ok_or(Damaged)?;
    // The first write cannot be torn: it was synced before the file got its name.
    let mut changes = take_write(bytes, marker)?.ok_or(Damaged)?;
    while let Some(more) = take_write(bytes, marker)? {
        changes.extend(more);
    }
    Ok(changes)
}

/// Splits off the first write, unless it is torn. A power failure can lose any parts of the last write, and
/// each other was synced before the next began. Damage within the last one looks the same, and so does damage
/// to the header of an earlier one and to all later headers.
fn take_write(bytes: &mut Bytes, marker: [u8; 8]) -> Result<Option<Vec<Change>>, Damaged> {
    let torn_if = |is_last| if is_last { Ok(None) } else { Err(Damaged) };
    let is_intact = |header: &&[u8; 24]| {
        header.starts_with(&marker) && header[20..] == checksum(&[&header[..20]]).to_be_bytes()
    };
    let Some(header) = bytes.first_chunk().filter(is_intact) else {
        return torn_if(!bytes.windows(marker.len()).skip(1).any(|it| it == marker));
    };
    let (mut fields, mut rest) = (&header[8..], bytes.slice(header.len()..));
    let len = usize::try_from(fields.get_u64()).unwrap_or(usize::MAX);
    let mut changes = rest.split_to(len.min(rest.len()));
    if changes.len() < len || checksum(&[&changes]) != fields.get_u32() {
        return torn_if(rest.is_empty());
    }
    *bytes = rest;
    iter::from_fn(|| take_change(&mut changes).transpose()).collect::<Result<_, _>>().map(Some)
}

/// Splits off the first change of a file of 0.2, unless it is incomplete. It has the lengths of the name and of
/// the bytes, a checksum of the name, one of those three fields, the name, and the bytes.
fn take_change_of_0_2(bytes: &mut Bytes) -> Result<Option<Change>, Damaged> {
    let Some(fields) = bytes.first_chunk::<12>().filter(|_| bytes.len() >= 16) else {
        return Ok(None);
    };
    let mut rest = bytes.clone();
    let [name_len, len, name_checksum, fields_checksum] = [(); 4].map(|()| rest.get_u32());
    if checksum(&[fields]) != fields_checksum {
        return Err(Damaged);
    } else if rest.len() < name_len as usize + len as usize {
        return Ok(None);
    }
    let change = (rest.split_to(name_len as usize), rest.split_to(len as usize));
    if checksum(&[&change.0]) != name_checksum {
        return Err(Damaged);
    }
    *bytes = rest;
    Ok(Some(change))
}

/// The same for a change of a write, or of a file of 0.1.3.
///
/// In that file the lengths have no checksum. So a damaged one near the last object can look like a torn write,
/// and a torn write whose records contain `KCDL` is refused as damaged.
fn take_change(bytes: &mut Bytes) -> Result<Option<Change>, Damaged> {
    let mut rest = bytes.clone();
    let mut field = || {
        let length = rest.try_get_u32().ok()? as usize;
        (length <= rest.len()).then(|| rest.split_to(length))
    };
    let Some(change) = field().and_then(|name| Some((name, field()?))) else {
        // Each object begins with these bytes, and a crash tears only one.
        let objects = bytes.windows(4).filter(|it| it == b"KCDL").count();
        return if objects > 1 { Err(Damaged) } else { Ok(None) };
    };
    *bytes = rest;
    Ok(Some(change))
}

/// A missing file is empty.
fn read_file(path: &Path) -> Result<Vec<u8>> {
    Ok(if path.try_exists()? { fs::read(path)? } else { Vec::new() })
}

/// Keeps the bytes of a write that a crash has torn, since a corrupt length in an older file looks the same.
fn keep_torn(directory: &Path, file: &str, bytes: &[u8]) -> Result<()> {
    if !bytes.is_empty() {
        log(format_args!("{file}: {} bytes of a torn write are moved to `torn`", bytes.len()));
        File::options().create(true).append(true).open(directory.join("torn"))?.write_all(bytes)?;
    }
    Ok(())
}

/// Converts a directory of 0.1.2. It has a file with the batches of each partition, the file `topics` with
/// a line for each topic, and the file `producer-ids`. These can be deleted afterwards.
fn import_partition_files(directory: &Path, clock: SystemClock) -> Result<Vec<(String, Bytes)>> {
    let read = |name: &str| read_file(&directory.join(name));
    let next_id = String::from_utf8(read("producer-ids")?)?;
    let next_id = if next_id.is_empty() { Ok(0) } else { next_id.parse() };
    let next_id = next_id.or(Err("the file `objects` is missing, or `producer-ids` is corrupt"))?;
    let mut import = Import::new("exactly-once", next_id, clock.timestamp());
    let mut logs = Vec::from(
        ["__consumer_offsets", "__transaction_state"].map(|it| TopicPartition::new(it, 0)),
    );
    for line in String::from_utf8(read("topics")?)?.lines() {
        let [name, id, partitions] = line.split(' ').collect::<Vec<_>>()[..] else {
            return Err(format!("expected NAME ID PARTITIONS: {line}").into());
        };
        import.add_topic(name, id.parse()?, partitions.parse()?, [])?;
        logs.extend((0..partitions.parse()?).map(|index| TopicPartition::new(name, index)));
    }
    for log in logs {
        let file = format!("{}-{}", log.topic, log.partition);
        keep_torn(directory, &file, import.add_batches(&log, &read(&file)?)?)?;
    }
    Ok(import.finish()?)
}

/// Creates what is missing of the path, durably. Only its owner may enter a new data directory.
pub(crate) fn create_directory(path: &Path) -> Result<()> {
    let path = std::path::absolute(path)?;
    let missing = path.ancestors().take_while(|it| !it.exists()).count();
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    let builder = &mut fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(builder, 0o700);
    builder.recursive(true).create(&path)?;
    path.ancestors().skip(1).take(missing).try_for_each(sync_directory)
}

/// Makes the names in a directory durable. Only Unix can open one.
fn sync_directory(path: &Path) -> Result<()> {
    if cfg!(unix) {
        File::open(path)?.sync_all()?;
    }
    Ok(())
}

/// Linux takes writes to `/dev/null`, and fails its sync.
#[cfg(test)]
#[cfg(target_os = "linux")]
pub(crate) mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    pub(crate) fn new_directory(name: &str) -> PathBuf {
        let path = std::env::temp_dir().join(format!("exactly-once-{}-{name}", std::process::id()));
        create_directory(&path).unwrap();
        path
    }

    #[test]
    fn a_new_directory_is_private_and_a_put_needs_its_sync() {
        let path = new_directory("sync");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o700);
        let mut store = Store::open(&path, SystemClock::new()).unwrap();
        store.put("a".into(), "synced".into());
        store.sync().unwrap();
        store.file.as_mut().unwrap().0 = File::create("/dev/null").unwrap();
        store.put("b".into(), "not synced".into());
        store.sync().unwrap_err();
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn a_file_without_objects_is_refused_and_kept() {
        let path = new_directory("emptied");
        for bytes in [&[0; 4_096], &[][..], &MAGIC[..3], &MAGIC[..9], MAGIC, MAGIC_OF_0_2] {
            fs::write(path.join("objects"), bytes).unwrap();
            assert!(Store::open(&path, SystemClock::new()).is_err(), "{} bytes", bytes.len());
            assert_eq!(fs::read(path.join("objects")).unwrap(), bytes);
        }
        fs::remove_dir_all(path).unwrap();
    }

    #[test]
    fn the_file_of_a_broker_that_has_served_no_client_opens_again() {
        let path = new_directory("unused");
        let [first, second] = [(); 2].map(|()| Store::open(&path, SystemClock::new()).unwrap());
        assert_eq!(first.objects, second.objects);
        fs::remove_dir_all(path).unwrap();
    }
}
