//! The names and the bytes of the stored objects.
//!
//! Numbers are zigzag varlongs, strings and bytes are compact, a topic id has 16 bytes, and `[..]` is a
//! compact array.
//!
//! ```text
//! object:     "KCDL", version: uint16, CRC-32C of the next two: uint32, length: uint32,
//!             header, body
//! header:     kind: int8, number, and one of:
//! write:      epoch, first write that was not stored, 0, [log, base offset, batches],
//!             [change]; time
//! fence:      epoch, its own number, 1, cluster id, nonce: 16 bytes; time; compacts: int8
//! copy:       epoch, first write that was not stored, 2, rows, times, [range], time
//! index:      rows; details
//! checkpoint: epoch, cluster id, [change], [log, bytes of a PendingCheckpoint],
//!             [index, write after its last], rows, least end of a replay,
//!             [gap to an obsolete write]; time of the upgrade, details, [cleaned], [fence];
//!             compacts: int8
//! log:        0 for groups | 1 for transactions | 2, topic id, partition
//! change:     0, topic id, name, partitions, [config, value] | 1, topic id, partitions
//!             | 2, topic id | 3, topic id, partition, start offset
//!             | 4, topic id, [config, value]
//! rows:       [new topic: int8, topic id if new, and partition, write, position, size,
//!             base offset, offsets and time, each less that of the row before]
//! times:      the write time of each of the rows, less that of the row before
//! details:    times, [gap to a write of the rows, its size]
//! range:      topic id, partition, start, end, first dirty offset,
//!             [entry of Kafka's transaction index, for each abort marker that it keeps there]
//! cleaned:    topic id, partition, first dirty offset,
//!             [end of a range, its last compaction's write]
//! ```
//!
//! Only a write and a copy have a body: their record batches, as Kafka stores them. The header has what
//! their own checksums do not cover. The rows of a copy are in the order of its body, and have 0 for the write
//! and the position. A row with the size 0 has no batch: compaction has removed its offsets.
//!
//! This is version 4. Version 3 lacks `compacts`, which then counts as 0. Version 2 also lacks copies, the
//! change 4 and all that follows a semicolon. So the same code reads all three.
//! [`version_1`](super::version_1) reads the format before these. A broker gives its own version to each
//! object, also to its fence. A broker of an earlier release can therefore replay nothing beyond that fence.

use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;
use core::fmt::{self, Write as _};
use core::ops::Range;

use super::BrokerError;
use super::copy::Copied;
use super::index::NO_WRITE_TIME;
use crate::broker::{CheckpointError, LogError};
use crate::codec::{
    Malformed, Reader, RecordBatch, RecordBatchError, crc32c, put_compact_count,
    put_compact_string, put_varlong,
};
use crate::log::{CleanerError, ConfigError};
use crate::metadata::ImageError;
use crate::topic::{TopicId, TopicIdPartition, TopicName};

const MAGIC: &[u8; 4] = b"KCDL";
const VERSION: u16 = 4;
const CHECKSUM_POSITION: usize = 6;
const LENGTH_POSITION: usize = 10;

/// A broker starts a write only once the write this far before it is stored. So the first write after a
/// fence has a number this much higher, and the names in between belong to the fenced broker.
pub(super) const MAX_WRITES_IN_FLIGHT: u8 = 16;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Numbered from 1.
    Write = 0,
    /// Numbered by the first write that it does not replace.
    Checkpoint = 1,
    /// Numbered by the epoch of its writer in the high half, and a counter in the low one.
    Index = 2,
}

impl Kind {
    pub(super) const fn prefix(self) -> &'static str {
        match self {
            Self::Write => "journal/",
            Self::Checkpoint => "checkpoints/",
            Self::Index => "index/",
        }
    }

    /// The numbers of the objects of this kind, in order.
    pub(super) fn numbers(self, names: &[String]) -> Vec<u64> {
        let digits = names.iter().filter_map(|name| name.strip_prefix(self.prefix()));
        let digits = digits.filter(|it| it.len() == 20 && it.bytes().all(|it| it.is_ascii_digit()));
        // A higher number could not be encoded, nor have a successor.
        let numbers = digits.filter_map(|it| it.parse::<i64>().ok()).filter(|it| *it > 0);
        let mut numbers: Vec<_> = numbers.map(i64::cast_unsigned).collect();
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Object(pub(super) Kind, pub(super) u64);

impl Object {
    /// Like `to_string`, with one allocation.
    pub(super) fn name(self) -> String {
        let mut name = String::with_capacity(self.0.prefix().len() + 20);
        _ = write!(name, "{self}");
        name
    }
}

impl fmt::Display for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The formatter would pad one character at a time.
        const ZEROS: &str = "0000000000000000000";
        let zeros = ZEROS.get(self.1.checked_ilog10().unwrap_or(0) as usize..).unwrap_or_default();
        write!(f, "{}{zeros}{}", self.0.prefix(), self.1)
    }
}

/// What is wrong with an object.
#[derive(Clone, Debug)]
pub(super) struct Damage {
    pub(super) reason: String,
    /// Whether a later release has written it. No older object may then take its place.
    pub(super) is_newer: bool,
}

impl Damage {
    pub(super) fn of(self, name: &impl fmt::Display) -> BrokerError {
        BrokerError::Damaged { name: name.to_string(), reason: self.reason }
    }
}

macro_rules! damage_from {
    ($($error:ty),*) => {$(
        impl From<$error> for Damage {
            fn from(error: $error) -> Self {
                Self { reason: error.to_string(), is_newer: false }
            }
        }
    )*};
}

damage_from!(&str, CleanerError, ConfigError, ImageError, LogError, RecordBatchError);

impl From<CheckpointError> for Damage {
    fn from(error: CheckpointError) -> Self {
        let is_newer = matches!(error, CheckpointError::Version { .. });
        Self { reason: error.to_string(), is_newer }
    }
}

impl From<Malformed> for Damage {
    fn from(error: Malformed) -> Self {
        Self { reason: format!("it is malformed: {error:?}"), is_newer: false }
    }
}

pub(super) fn ensure(condition: bool, reason: &'static str) -> Result<(), Damage> {
    if condition { Ok(()) } else { Err(reason.into()) }
}

/// The start of an object, up to its number, with the place for its checksum. `header_bytes` follow
/// it, and it has room for `capacity` of them.
fn frame(object: Object, header_bytes: usize, capacity: usize) -> Vec<u8> {
    /// The frame, the kind and the longest number.
    const MAX_ADDED_BYTES: usize = 25;
    let mut bytes = Vec::with_capacity(MAX_ADDED_BYTES + capacity);
    bytes.extend(MAGIC);
    bytes.extend(VERSION.to_be_bytes());
    // The places of the checksum and the length.
    bytes.extend([0; 8]);
    let header_position = bytes.len();
    bytes.push(object.0 as u8);
    put_number(object.1, &mut bytes);
    let length = bytes.len() - header_position + header_bytes;
    set_field(&mut bytes, LENGTH_POSITION, u32::try_from(length).unwrap_or(u32::MAX));
    bytes
}

fn set_field(frame: &mut [u8], position: usize, value: u32) {
    if let Some(field) = frame.get_mut(position..).and_then(<[u8]>::first_chunk_mut) {
        *field = value.to_be_bytes();
    }
}

fn checksum_of(object: &[u8]) -> u32 {
    crc32c(&[object.get(LENGTH_POSITION..).unwrap_or_default()])
}

/// Puts the frame of an object around its header, without the body. There is room for `spare_bytes` more.
pub(super) fn seal(object: Object, header: &[u8], spare_bytes: usize) -> Vec<u8> {
    let mut bytes = frame(object, header.len(), header.len() + spare_bytes);
    bytes.extend_from_slice(header);
    let checksum = checksum_of(&bytes);
    set_field(&mut bytes, CHECKSUM_POSITION, checksum);
    bytes
}

/// Does what [`seal`] does, in steps and without a copy.
#[derive(Debug)]
pub(super) struct Sealer {
    frame: Vec<u8>,
    header: Vec<Bytes>,
    /// How many buffers of the header the checksum has.
    checked: usize,
    checksum: u32,
}

impl Sealer {
    pub(super) fn new(object: Object, header: Vec<Bytes>) -> Self {
        let frame = frame(object, header.iter().map(Bytes::len).sum(), 0);
        Self { checksum: checksum_of(&frame), frame, header, checked: 0 }
    }

    /// Reads buffers until they have `bytes`. After the last, it returns those of the object.
    pub(super) fn step(&mut self, mut bytes: usize) -> Option<Vec<Bytes>> {
        while let Some(buffer) = self.header.get(self.checked) {
            if bytes == 0 {
                return None;
            }
            bytes = bytes.saturating_sub(buffer.len());
            self.checksum = crate::codec::crc32c_append(self.checksum, buffer);
            self.checked += 1;
        }
        set_field(&mut self.frame, CHECKSUM_POSITION, self.checksum);
        self.header.insert(0, core::mem::take(&mut self.frame).into());
        Some(core::mem::take(&mut self.header))
    }
}

/// The header and the body of an object whose checksum is right.
pub(super) enum Opened<'a> {
    /// The body follows the header, which has no length.
    Version1(Reader<'a>),
    /// Version 2 or later.
    Version2 { header: Reader<'a>, body: &'a [u8] },
}

pub(super) fn open(object: Object, bytes: &[u8]) -> Result<Opened<'_>, Damage> {
    let reader =
        &mut Reader::new(bytes.strip_prefix(MAGIC).ok_or("no such broker has written it")?);
    let version = reader.int16("version")?.cast_unsigned();
    let checksum = reader.int32("checksum")?.cast_unsigned();
    let checked = reader.rest();
    if version == 1 {
        ensure(checksum == crc32c(&[checked]), "its checksum is wrong")?;
        return Ok(Opened::Version1(*reader));
    } else if !(2..=VERSION).contains(&version) {
        let reason =
            format!("it has the format version {version}, and this broker reads 1 to {VERSION}");
        return Err(Damage { reason, is_newer: version > VERSION });
    }
    let length = reader.array("length")?;
    let header = reader.take(u32::from_be_bytes(length) as usize, "header")?;
    ensure(checksum == crc32c(&[&length, header]), "its checksum is wrong")?;
    let mut header = Reader::new(header);
    let is_right =
        header.array("kind")? == [object.0 as u8] && number::<u64>(&mut header)? == object.1;
    ensure(is_right, "it is the copy of another object")?;
    Ok(Opened::Version2 { header, body: reader.rest() })
}

pub(super) fn put_number(number: u64, out: &mut Vec<u8>) {
    put_varlong(number.cast_signed(), out);
}

pub(super) fn number<T: TryFrom<i64>>(reader: &mut Reader<'_>) -> Result<T, Damage> {
    reader.varlong("number")?.try_into().or(Err("a number is out of range".into()))
}

/// Reads an array. No count is trusted: each element consumes bytes.
pub(super) fn array<'a, T>(
    reader: &mut Reader<'a>,
    mut element: impl FnMut(&mut Reader<'a>) -> Result<T, Damage>,
) -> Result<Vec<T>, Damage> {
    let count = reader.compact_count(1, "array")?.unwrap_or(0);
    let mut elements = Vec::new();
    for _ in 0..count {
        elements.push(element(reader)?);
    }
    Ok(elements)
}

pub(super) fn topic_id(reader: &mut Reader<'_>) -> Result<TopicId, Damage> {
    Ok(TopicId::from_bytes(reader.array("topic id")?))
}

pub(super) fn partition(reader: &mut Reader<'_>) -> Result<TopicIdPartition, Damage> {
    Ok(TopicIdPartition::new(topic_id(reader)?, number(reader)?))
}

pub(super) fn put_partition(partition: TopicIdPartition, out: &mut Vec<u8>) {
    out.extend(partition.topic_id.as_bytes());
    put_varlong(partition.partition.into(), out);
}

/// Identifies a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogKey {
    Groups,
    Transactions,
    Partition(TopicIdPartition),
}

impl LogKey {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Groups => out.push(0),
            Self::Transactions => out.push(1),
            Self::Partition(partition) => {
                out.push(2);
                put_partition(partition, out);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        match reader.int8("log")? {
            0 => Ok(Self::Groups),
            1 => Ok(Self::Transactions),
            2 => partition(reader).map(Self::Partition),
            _ => Err("it has an unknown kind of log".into()),
        }
    }
}

/// A change of the topics. It takes effect after the batches of its write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum TopicChange {
    Create {
        id: TopicId,
        name: TopicName,
        partitions: i32,
        configs: BTreeMap<String, String>,
    },
    /// `partitions` is the new count.
    AddPartitions {
        id: TopicId,
        partitions: i32,
    },
    Delete {
        id: TopicId,
    },
    StartOffset {
        partition: TopicIdPartition,
        offset: i64,
    },
    /// Replaces all configs. A replay may repeat it, since a checkpoint can have those of a later write.
    Configs {
        id: TopicId,
        configs: BTreeMap<String, String>,
    },
}

fn put_configs(configs: &BTreeMap<String, String>, out: &mut Vec<u8>) {
    put_compact_count(Some(configs.len()), out);
    for (name, value) in configs {
        put_compact_string(Some(name), out);
        put_compact_string(Some(value), out);
    }
}

fn configs(reader: &mut Reader<'_>) -> Result<BTreeMap<String, String>, Damage> {
    let config = |reader: &mut Reader<'_>| {
        Ok((reader.compact_string("config")?.into(), reader.compact_string("value")?.into()))
    };
    let mut configs = BTreeMap::new();
    configs.extend(array(reader, config)?);
    Ok(configs)
}

impl TopicChange {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::Create { id, name, partitions, configs } => {
                out.push(0);
                out.extend(id.as_bytes());
                put_compact_string(Some(name), out);
                put_varlong((*partitions).into(), out);
                put_configs(configs, out);
            }
            Self::AddPartitions { id, partitions } => {
                out.push(1);
                out.extend(id.as_bytes());
                put_varlong((*partitions).into(), out);
            }
            Self::Delete { id } => {
                out.push(2);
                out.extend(id.as_bytes());
            }
            Self::StartOffset { partition, offset } => {
                out.push(3);
                put_partition(*partition, out);
                put_varlong(*offset, out);
            }
            Self::Configs { id, configs } => {
                out.push(4);
                out.extend(id.as_bytes());
                put_configs(configs, out);
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        Ok(match reader.int8("change")? {
            0 => Self::Create {
                id: topic_id(reader)?,
                name: reader.compact_string("topic")?.into(),
                partitions: number(reader)?,
                configs: configs(reader)?,
            },
            1 => Self::AddPartitions { id: topic_id(reader)?, partitions: number(reader)? },
            2 => Self::Delete { id: topic_id(reader)? },
            3 => Self::StartOffset { partition: partition(reader)?, offset: number(reader)? },
            4 => Self::Configs { id: topic_id(reader)?, configs: configs(reader)? },
            _ => return Err("it has an unknown kind of change".into()),
        })
    }
}

/// Consecutive batches of one log in a write.
#[derive(Clone, Copy, Debug)]
pub(super) struct Run {
    pub(super) log: LogKey,
    pub(super) base_offset: i64,
    pub(super) batches: usize,
}

/// Passes on each batch of a write with its place in the object, whose last bytes are `body`.
pub(super) fn for_each_batch(
    runs: &[Run],
    mut body: &[u8],
    object_len: usize,
    mut visit: impl FnMut(LogKey, &RecordBatch<'_>, Range<usize>) -> Result<(), Damage>,
) -> Result<(), Damage> {
    for run in runs {
        let mut offset = run.base_offset;
        for _ in 0..run.batches {
            let (batch, rest) = RecordBatch::read_first(body)?;
            ensure(batch.header().base_offset == offset, "a batch has the wrong offset")?;
            visit(run.log, &batch, object_len - body.len()..object_len - rest.len())?;
            offset = batch.header().last_offset().saturating_add(1);
            body = rest;
        }
    }
    ensure(body.is_empty(), "bytes follow its last batch")
}

/// The header of an object of the journal.
#[derive(Debug)]
pub(super) struct WriteHeader {
    pub(super) epoch: i32,
    /// The first write that was not known to be stored when this one began. If an earlier one is
    /// missing, it was lost.
    pub(super) first_unstored: u64,
    /// The wall time at which it began, or [`NO_WRITE_TIME`].
    pub(super) time: i64,
    pub(super) content: WriteContent,
}

#[derive(Debug)]
pub(super) enum WriteContent {
    Batches {
        runs: Vec<Run>,
        changes: Vec<TopicChange>,
    },
    /// The nonce tells apart two brokers that want the same name and epoch.
    Fence {
        cluster_id: String,
        nonce: u128,
        /// Whether the store compacts from here on.
        compacts: bool,
    },
    Copy(Copied),
}

impl WriteHeader {
    pub(super) fn runs(&self) -> &[Run] {
        if let WriteContent::Batches { runs, .. } = &self.content { runs } else { &[] }
    }

    /// There is room for `spare_bytes` more.
    pub(super) fn encode(&self, number: u64, spare_bytes: usize) -> Vec<u8> {
        /// Enough for a few runs.
        const CAPACITY: usize = 128;
        let out = &mut Vec::with_capacity(CAPACITY);
        put_varlong(self.epoch.into(), out);
        put_number(self.first_unstored, out);
        match &self.content {
            WriteContent::Batches { runs, changes } => {
                out.push(0);
                put_compact_count(Some(runs.len()), out);
                for run in runs {
                    run.log.encode(out);
                    put_varlong(run.base_offset, out);
                    put_number(run.batches as u64, out);
                }
                put_compact_count(Some(changes.len()), out);
                for change in changes {
                    change.encode(out);
                }
            }
            WriteContent::Fence { cluster_id, nonce, .. } => {
                out.push(1);
                put_compact_string(Some(cluster_id), out);
                out.extend(nonce.to_be_bytes());
            }
            WriteContent::Copy(copied) => {
                out.push(2);
                copied.encode(out);
            }
        }
        put_varlong(self.time, out);
        if let WriteContent::Fence { compacts, .. } = self.content {
            out.push(compacts.into());
        }
        seal(Object(Kind::Write, number), out, spare_bytes)
    }

    /// The header of an object. `None` if it has the format version 1.
    pub(super) fn open(object: Object, bytes: &[u8]) -> Result<Option<Self>, Damage> {
        let Opened::Version2 { mut header, .. } = open(object, bytes)? else { return Ok(None) };
        Self::decode(&mut header).map(Some)
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Result<Self, Damage> {
        let run = |reader: &mut Reader<'_>| {
            let log = LogKey::decode(reader)?;
            Ok(Run { log, base_offset: number(reader)?, batches: number(reader)? })
        };
        let epoch = number(reader)?;
        let first_unstored = number(reader)?;
        let mut content = match reader.int8("content")? {
            0 => WriteContent::Batches {
                runs: array(reader, run)?,
                changes: array(reader, TopicChange::decode)?,
            },
            1 => WriteContent::Fence {
                cluster_id: reader.compact_string("cluster id")?.into(),
                nonce: u128::from_be_bytes(reader.array("nonce")?),
                compacts: false,
            },
            2 => WriteContent::Copy(Copied::decode(reader)?),
            _ => return Err("it is an unknown kind of write".into()),
        };
        let time = if reader.len() == 0 { NO_WRITE_TIME } else { number(reader)? };
        if let WriteContent::Fence { compacts, .. } = &mut content {
            *compacts = read_compacts(reader)?;
        }
        Ok(Self { epoch, first_unstored, time, content })
    }
}

/// Reads the last field of a fence or a checkpoint. A store without it may have been promised all its records.
pub(super) fn read_compacts(reader: &mut Reader<'_>) -> Result<bool, Damage> {
    Ok(reader.len() > 0 && reader.int8("compacts")? != 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_is_sealed_in_steps_as_it_is_at_once() {
        let object = Object(Kind::Checkpoint, 300);
        let header: Vec<_> = (0..5).map(|byte| Bytes::from([byte; 10].to_vec())).collect();
        let mut sealer = Sealer::new(object, header.clone());
        let steps = [(); 3].map(|()| sealer.step(20).map(|it| it.concat()));
        assert_eq!(steps, [None, None, Some(seal(object, &header.concat(), 0))]);
    }

    #[test]
    fn each_name_has_twenty_digits() {
        for number in [0, 1, 9, 10, 12_345, u64::MAX] {
            assert_eq!(Object(Kind::Write, number).name(), format!("journal/{number:020}"));
        }
    }
}
