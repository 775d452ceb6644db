//! The rebuilding of damaged or missing parts of the index, from the writes that they list.
//!
//! The journal also has objects whose batches must not return:
//!
//! | batches | why they are not listed |
//! | --- | --- |
//! | of a fenced broker | their write has one of the names after a [fence](Logs::fences) |
//! | deleted | they are below the start offset of their log, or their topic's id is gone |
//! | moved | their write is gone or obsolete, or [the later write counts](super::restore) |
//! | compacted | the checkpoint [says so](super::cleaned::Cleaned::has_replaced) |
//!
//! A write that cannot be read leaves offsets without a row, unless the replay deletes or replaces them. They
//! get [unlisted](StoredBatch::is_unlisted) rows, which no read gets past. Such a write has no live row whose
//! removal could make it obsolete, so it is never deleted. For as long as such rows exist, the damaged parts
//! stay in the checkpoints, so that each load tries again. So do the intact parts that have lost a row as
//! moved. The writes that were obsolete at the load stay too, since the lost write may be their copy.
//!
//! A store of an earlier release or of an import does not list its earlier fences. There, a write whose
//! header is damaged may be a fence, so the writes with the next fifteen names are left out with it.

use alloc::vec::Vec;
use core::ops::Range;

use super::format::{
    self, Damage, Kind, LogKey, MAX_WRITES_IN_FLIGHT, Object, Opened, WriteContent, WriteHeader,
};
use super::index::{NO_WRITE_TIME, StoredBatch};
use super::logs::Logs;
use super::rows::{Listing, Row};
use crate::events::warn;
use crate::topic::TopicIdPartition;

/// How many names a fence takes, with its own.
const FENCED_NAMES: u64 = MAX_WRITES_IN_FLIGHT as u64;

#[derive(Debug, Default)]
pub(super) struct Rebuild {
    /// The damaged parts in the order of their writes, each with these and with what is wrong.
    parts: Vec<(Object, Range<u64>, Damage)>,
    /// The writes that exist, and are not obsolete. `None` until the journal is listed.
    writes: Option<Vec<u64>>,
    /// The end of the names after the last object that may be a fence which the checkpoint does not know.
    fenced_end: u64,
    /// The first write that exists and cannot be used.
    unreadable: Option<(Object, Damage)>,
}

impl Rebuild {
    pub(super) fn add_part(&mut self, logs: &mut Logs, object: Object, damage: Damage) {
        let writes = logs.objects.parts.set_damaged(object.1);
        self.parts.push((object, writes, damage));
    }

    pub(super) const fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    pub(super) const fn needs_list(&self) -> bool {
        self.has_parts() && self.writes.is_none()
    }

    /// Takes the numbers of the whole journal. Returns those to read, in order.
    pub(super) fn listed(&mut self, logs: &Logs, mut writes: Vec<u64>) -> Vec<u64> {
        let obsolete = logs.objects.obsolete_writes();
        writes.retain(|write| obsolete.binary_search(write).is_err());
        // A fence just before a part takes names of that part.
        let is_needed =
            |write: &u64| self.next_part(*write).is_some_and(|it| it.start < write + FENCED_NAMES);
        let needed = writes.iter().copied().filter(is_needed).collect();
        self.writes = Some(writes);
        needed
    }

    /// The writes of the first damaged part that ends after `write`.
    fn next_part(&self, write: u64) -> Option<&Range<u64>> {
        let index = self.parts.partition_point(|(_, writes, _)| writes.end <= write);
        self.parts.get(index).map(|(_, writes, _)| writes)
    }

    /// Whether a row that a copy may have replaced is known to be dead. Usually the row of the copy shows that,
    /// but it may be lost.
    pub(super) fn is_moved(&self, batch: &StoredBatch) -> bool {
        let is_gone = |writes: &Vec<u64>| writes.binary_search(&batch.write).is_err();
        self.next_part(batch.write).is_some() && self.writes.as_ref().is_some_and(is_gone)
    }

    /// Takes the next write that was read. Returns its rows, if a damaged part had them.
    pub(super) fn add_write(&mut self, logs: &Logs, number: u64, bytes: &[u8]) -> Option<Listing> {
        let known_fences = logs.fences.partition_point(|fence| *fence <= number);
        let last_fence = logs.fences.get(..known_fences).and_then(<[u64]>::last);
        if number < last_fence.map_or(self.fenced_end, |fence| fence + FENCED_NAMES) {
            return None;
        }
        let object = Object(Kind::Write, number);
        let content = read_write(object, bytes);
        // Earlier releases have not listed their fences. An object whose header cannot be read may be one.
        if last_fence.is_none() && matches!(content, Ok(Content::EarlierFence) | Err(_)) {
            self.fenced_end = number + FENCED_NAMES;
        }
        match content {
            Ok(Content::Rows(listing)) => {
                self.next_part(number)?.contains(&number).then_some(listing)
            }
            Ok(Content::EarlierFence | Content::Nothing) => None,
            Ok(Content::DamagedBody(damage)) | Err(damage) => {
                self.unreadable.get_or_insert((object, damage));
                None
            }
        }
    }

    /// Ends the rebuild, once the replay is complete.
    pub(super) fn finish(&self, logs: &mut Logs) {
        let Some((first_part, ..)) = self.parts.first() else { return };
        for (object, _, damage) in &self.parts {
            warn!(%object, reason = damage.reason.as_str(), "an object of the index is rebuilt from the journal");
        }
        if let Some((object, damage)) = &self.unreadable {
            warn!(%object, reason = damage.reason.as_str(), "a rebuild of the index cannot use a write");
        }
        for (id, topic) in &mut logs.topics.0 {
            for (index, partition) in (0..).zip(&mut topic.partitions) {
                let offsets = partition.log.start_offset()..partition.log.end_offset();
                let holes: Vec<_> = partition.index.holes(offsets).collect();
                let Some(offsets) = holes.first() else { continue };
                let ranges = holes.len();
                warn!(partition = %partition.log.partition(), ?offsets, ranges, "the index cannot be rebuilt for some offsets, whose fetches fail");
                let rows: Vec<_> = holes
                    .into_iter()
                    .map(|hole| StoredBatch::unlisted(hole, first_part.1))
                    .collect();
                partition.index.fill_holes(&rows);
                for row in rows {
                    logs.objects.add_batch(&(TopicIdPartition::new(*id, index), row));
                }
            }
        }
        logs.objects.keep_obsolete_writes();
        logs.objects.release_kept_objects();
    }
}

/// What an object of the journal means for the index.
enum Content {
    Rows(Listing),
    /// A fence with the format version 2.
    EarlierFence,
    /// A write that is no fence, and whose batches cannot be used.
    DamagedBody(Damage),
    Nothing,
}

/// Fails if the header is damaged.
fn read_write(object: Object, bytes: &[u8]) -> Result<Content, Damage> {
    let Opened::Version2 { mut header, body } = format::open(object, bytes)? else {
        // It names its topics, and a topic of that name may be another one by now.
        return Ok(Content::Nothing);
    };
    let WriteHeader { time, content, .. } = WriteHeader::decode(&mut header)?;
    let body_start = bytes.len() - body.len();
    let read = match content {
        WriteContent::Fence { .. } if time == NO_WRITE_TIME => return Ok(Content::EarlierFence),
        // The checkpoint does not know it, so its load was slow, and took the name of a deleted write.
        WriteContent::Fence { .. } => return Ok(Content::Nothing),
        WriteContent::Copy(mut copied) => {
            copied.place(object.1, body_start..bytes.len()).map(|size| (copied.rows, size))
        }
        WriteContent::Batches { runs, .. } => {
            let mut rows = Vec::<Row>::new();
            let checked = format::for_each_batch(&runs, body, bytes.len(), |log, batch, bytes| {
                batch.check_checksum()?;
                if let LogKey::Partition(partition) = log {
                    rows.push((partition, StoredBatch::new(batch.header(), object.1, time, bytes)));
                }
                Ok(())
            });
            checked.map(|()| (rows, bytes.len()))
        }
    };
    Ok(match read {
        Ok((rows, size)) => Content::Rows(Listing { rows, sizes: [(object.1, size)].into() }),
        Err(damage) => Content::DamagedBody(damage),
    })
}
