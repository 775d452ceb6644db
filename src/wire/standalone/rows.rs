//! The stored form of the index, whose bytes [`format`](super::format) describes.

use alloc::vec::Vec;

use super::format::{Damage, array, ensure, number, put_number, topic_id};
use super::index::{NO_WRITE_TIME, StoredBatch};
use crate::codec::{Reader, put_compact_count, put_varlong};
use crate::topic::{TopicId, TopicIdPartition};

/// A batch in the stored index.
pub(super) type Row = (TopicIdPartition, StoredBatch);

fn row_fields((partition, batch): &Row) -> [i64; 7] {
    [
        partition.partition.into(),
        batch.write.cast_signed(),
        batch.position.into(),
        batch.size.into(),
        batch.base_offset,
        batch.offset_count.cast_signed(),
        batch.max_timestamp,
    ]
}

pub(super) fn put_rows(rows: &[Row], out: &mut Vec<u8>) {
    let mut last_topic = None;
    let mut last_fields = [0_i64; 7];
    put_compact_count(Some(rows.len()), out);
    for row in rows {
        let topic = row.0.topic_id;
        let is_new_topic = last_topic.replace(topic) != Some(topic);
        out.push(is_new_topic.into());
        if is_new_topic {
            out.extend(topic.as_bytes());
        }
        let fields = row_fields(row);
        for (field, last) in fields.into_iter().zip(last_fields) {
            put_varlong(field.wrapping_sub(last), out);
        }
        last_fields = fields;
    }
}

pub(super) fn rows(reader: &mut Reader<'_>) -> Result<Vec<Row>, Damage> {
    fn convert<T: TryFrom<i64>>(field: i64) -> Result<T, Damage> {
        field.try_into().or(Err("a row of the index is out of range".into()))
    }
    let mut topic = TopicId::ZERO;
    let mut fields = [0_i64; 7];
    array(reader, |reader| {
        if reader.int8("new topic")? != 0 {
            topic = topic_id(reader)?;
        }
        for field in &mut fields {
            *field = field.wrapping_add(reader.varlong("row")?);
        }
        let [partition, write, position, size, base_offset, offset_count, max_timestamp] = fields;
        let batch = StoredBatch {
            base_offset,
            offset_count: convert(offset_count)?,
            max_timestamp,
            write_time: NO_WRITE_TIME,
            write: convert(write)?,
            position: convert(position)?,
            size: convert(size)?,
        };
        ensure(!batch.is_unlisted(), "a row of the index is too small")?;
        Ok((TopicIdPartition::new(topic, convert(partition)?), batch))
    })
}

pub(super) fn put_write_times(rows: &[Row], out: &mut Vec<u8>) {
    let mut last_time = 0;
    for (_, batch) in rows {
        put_varlong(batch.write_time.wrapping_sub(last_time), out);
        last_time = batch.write_time;
    }
}

pub(super) fn read_write_times(rows: &mut [Row], reader: &mut Reader<'_>) -> Result<(), Damage> {
    let mut time = 0_i64;
    for (_, batch) in rows {
        time = time.wrapping_add(reader.varlong("write time")?);
        batch.write_time = time;
    }
    Ok(())
}

/// The size of a write's object. That of a copy is without its header, so a new copy has no dead bytes.
pub(super) type WriteSize = usize;

/// The rows of some writes.
#[derive(Debug, Default)]
pub(super) struct Listing {
    pub(super) rows: Vec<Row>,
    /// In the order of the writes. Format version 2 has none.
    pub(super) sizes: Vec<(u64, WriteSize)>,
}

impl Listing {
    /// Has only what format version 2 has.
    pub(super) const fn of(rows: Vec<Row>) -> Self {
        Self { rows, sizes: Vec::new() }
    }

    pub(super) fn put_details(&self, out: &mut Vec<u8>) {
        put_write_times(&self.rows, out);
        put_compact_count(Some(self.sizes.len()), out);
        let mut previous = 0;
        for &(write, size) in &self.sizes {
            put_number(write - previous, out);
            put_number(size as u64, out);
            previous = write;
        }
    }

    pub(super) fn read_details(&mut self, reader: &mut Reader<'_>) -> Result<(), Damage> {
        read_write_times(&mut self.rows, reader)?;
        let mut write = 0_u64;
        self.sizes = array(reader, |reader| {
            write = write.saturating_add(number(reader)?);
            Ok((write, number::<u32>(reader)? as usize))
        })?;
        Ok(())
    }
}
