//! Reads the objects of format version 1, which `crates/diskless` of 0.1.2 has written.
//!
//! Their header is in the format of the crate `postcard`: unsigned numbers and lengths are varints, and
//! signed numbers are zigzag varints.
//!
//! ```text
//! write:      epoch, [topic], [name, partition] of each batch; then the batches
//! checkpoint: epoch, [topic], [name, partition, bytes of a PendingCheckpoint, [batch]]
//! topic:      name, id, partitions
//! batch:      last offset, write, position, size, base offset
//! ```
//!
//! One write was in flight, and a fence was an empty write with a new epoch.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::checkpoint::Restored;
use super::format::{Damage, LogKey, TopicChange, ensure, number};
use super::index::{NO_WRITE_TIME, StoredBatch, UNKNOWN_TIME};
use super::logs::Logs;
use super::rows::Listing;
use crate::codec::{Reader, RecordBatch};
use crate::time::Timestamp;
use crate::topic::{TopicId, TopicPartition};

/// All stores of this version have it.
const CLUSTER_ID: &str = "AAAAAAAAAAAAAAAAAAAAAQ";

fn unsigned<T: TryFrom<u128>>(reader: &mut Reader<'_>) -> Result<T, Damage> {
    let mut value = 0;
    for shift in (0..u128::BITS).step_by(7) {
        let [byte] = reader.array("number")?;
        value |= u128::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return value.try_into().or(Err("a number is out of range".into()));
        }
    }
    Err("a number is too long".into())
}

fn bytes<'a>(reader: &mut Reader<'a>) -> Result<&'a [u8], Damage> {
    let length = unsigned(reader)?;
    Ok(reader.take(length, "bytes")?)
}

fn string<'a>(reader: &mut Reader<'a>) -> Result<&'a str, Damage> {
    core::str::from_utf8(bytes(reader)?).map_err(|_| "a name is not UTF-8".into())
}

fn log_key(logs: &Logs, reader: &mut Reader<'_>) -> Result<LogKey, Damage> {
    let partition = TopicPartition::new(string(reader)?, number(reader)?);
    Ok(logs.key_of(&partition).ok_or("it has a topic that does not exist")?)
}

/// Reads the epoch and the new topics, with which both kinds of object begin.
fn read_start(logs: &mut Logs, reader: &mut Reader<'_>) -> Result<(), Damage> {
    let epoch = number(reader)?;
    ensure(epoch >= logs.epoch, "a fenced broker has written it")?;
    logs.epoch = epoch;
    logs.cluster_id = CLUSTER_ID.into();
    for _ in 0..unsigned::<u32>(reader)? {
        let name = string(reader)?.into();
        let id = TopicId::from_u128(unsigned(reader)?);
        let partitions = number(reader)?;
        logs.apply(TopicChange::Create { id, name, partitions, configs: BTreeMap::new() })?;
    }
    Ok(())
}

/// Replays the write `next_write`, which has `object_len` bytes.
pub(super) fn replay_write(
    logs: &mut Logs,
    reader: &mut Reader<'_>,
    object_len: usize,
    now: Timestamp,
) -> Result<(), Damage> {
    let previous_epoch = logs.epoch;
    read_start(logs, reader)?;
    let keys = (0..unsigned::<u32>(reader)?).map(|_| log_key(logs, reader));
    let keys = keys.collect::<Result<Vec<_>, _>>()?;
    let mut body = reader.rest();
    for key in keys {
        let (batch, rest) = RecordBatch::read_first(body)?;
        let bytes = object_len - body.len()..object_len - rest.len();
        logs.replay_batch(key, &batch, bytes, NO_WRITE_TIME, now)?;
        body = rest;
    }
    if logs.epoch == previous_epoch {
        logs.end_write(object_len);
    } else {
        // A fence stays for good.
        logs.next_write += 1;
    }
    Ok(())
}

/// Fills new `logs`, whose `next_write` is the checkpoint's number. The writes below it that have no batch
/// of a topic are never deleted: any of them may be a fence.
pub(super) fn restore(logs: &mut Logs, reader: &mut Reader<'_>) -> Result<Restored, Damage> {
    read_start(logs, reader)?;
    let mut tail = Vec::new();
    for _ in 0..unsigned::<u32>(reader)? {
        let key = log_key(logs, reader)?;
        logs.restore_log(key, bytes(reader)?)?;
        for _ in 0..unsigned::<u64>(reader)? {
            let last_offset: i64 = number(reader)?;
            let write = unsigned::<i64>(reader)?.cast_unsigned();
            let position = unsigned(reader)?;
            let size = unsigned(reader)?;
            let base_offset: i64 = number(reader)?;
            let count = last_offset.saturating_sub(base_offset).saturating_add(1).try_into();
            let offset_count = count.or(Err("a batch has the wrong offsets"))?;
            let batch = StoredBatch {
                base_offset,
                offset_count,
                max_timestamp: UNKNOWN_TIME,
                write_time: NO_WRITE_TIME,
                write,
                position,
                size,
            };
            let LogKey::Partition(partition) = key else {
                return Err("it indexes a coordinator".into());
            };
            tail.push((partition, batch));
        }
    }
    Ok(Restored { tail: Listing::of(tail), least_next_write: logs.next_write })
}
