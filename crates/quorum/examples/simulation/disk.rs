//! A disk in memory, which can lose its power between any two steps of a call, and whose syncs
//! can fail as those of Linux do.

use super::super::host::snapshot::{MemoryFile, SnapshotFile};
use super::super::host::storage::{Disk, Draft, Identity};
use bytes::Bytes;
use kafka_coordination::kraft::log::OffsetAndEpoch;
use kafka_coordination::kraft::message::LogBatch;
use kafka_coordination::kraft::{ElectionState, Persist};
use kafka_coordination::{Random, SeededRandom};
use std::cell::{RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::mem::take;
use std::num::NonZeroU32;
use std::rc::Rc;
use std::sync::Arc;

/// Each clone is the same disk, so that it outlives its host.
#[derive(Clone)]
pub(crate) struct MemoryDisk(pub(crate) Rc<RefCell<Content>>);

#[allow(clippy::struct_excessive_bools, reason = "they are independent")]
pub(crate) struct Content {
    /// The power fails at the next step for which this is true, given the step's name. At a step
    /// that writes back, only that sync fails: its data stays readable, and no later sync writes it.
    pub(crate) fails_at: Box<dyn FnMut(&'static str) -> bool>,
    /// Whether a flush waits for [`MemoryDisk::advance_flush`], unless the host finishes it.
    pub(crate) is_slow: bool,
    /// The log begins a segment at each offset that is a multiple of this.
    pub(crate) segment_records: i64,
    /// Makes the file of each draft.
    pub(crate) new_draft: fn() -> Arc<dyn SnapshotFile>,
    flush: Option<Flush>,
    has_failed: bool,
    has_failed_sync: bool,
    random: SeededRandom,
    identity: Option<Identity>,
    election: Option<ElectionState>,
    is_diverged: bool,
    synced_end_offset: i64,
    /// The synced end offset after a power failure.
    durable_synced_end_offset: i64,
    /// The last offset and the bytes of each batch, in the order of their appends.
    pub(crate) batches: Vec<(i64, Bytes)>,
    /// The number of batches at the end of the log that a power failure may lose.
    unsynced_count: usize,
    /// The last offset of each batch whose sync has failed.
    unwritten: BTreeSet<i64>,
    pub(crate) snapshots: BTreeMap<OffsetAndEpoch, Arc<dyn SnapshotFile>>,
}

/// What a flush does next.
enum Flush {
    /// It covers none of the batches that were appended after its start.
    SyncLog {
        end_offset: i64,
        later_count: usize,
    },
    StoreOffset(i64),
    Report(io::Result<()>),
}

impl Content {
    /// A random number from 0 to `max`.
    fn up_to(&mut self, max: usize) -> usize {
        let bound = NonZeroU32::MIN.saturating_add(max.try_into().unwrap_or(u32::MAX));
        self.random.below(bound) as usize
    }

    fn remove_batch(&mut self, index: usize) {
        if index >= self.batches.len() - self.unsynced_count {
            self.unsynced_count -= 1;
        }
        let (last_offset, _) = self.batches.remove(index);
        self.unwritten.remove(&last_offset);
    }

    fn write_back(&mut self, step: &'static str) -> io::Result<()> {
        if (self.fails_at)(step) {
            self.has_failed_sync = true;
            return Err(io::Error::other("the sync has failed"));
        }
        Ok(())
    }
}

impl MemoryDisk {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Rc::new(RefCell::new(Content {
            fails_at: Box::new(|_| false),
            is_slow: false,
            segment_records: i64::MAX,
            new_draft: || Arc::new(MemoryFile::default()),
            flush: None,
            has_failed: false,
            has_failed_sync: false,
            random: SeededRandom::new(seed),
            identity: None,
            election: None,
            is_diverged: false,
            synced_end_offset: 0,
            durable_synced_end_offset: 0,
            batches: Vec::new(),
            unsynced_count: 0,
            unwritten: BTreeSet::new(),
            snapshots: BTreeMap::new(),
        })))
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.0.borrow().has_failed
    }

    /// Whether a sync has failed since the last call.
    pub(crate) fn take_failed_sync(&self) -> bool {
        take(&mut self.0.borrow_mut().has_failed_sync)
    }

    /// Loses some of the batches that are not synced, and the log ends at the first one whose sync
    /// has failed. The disk works again afterwards.
    pub(crate) fn lose_power(&self) {
        let content = &mut *self.0.borrow_mut();
        let lost_count = content.up_to(content.unsynced_count);
        content.batches.truncate(content.batches.len() - lost_count);
        let unwritten = take(&mut content.unwritten);
        if let Some(hole) = content.batches.iter().position(|(last, _)| unwritten.contains(last)) {
            content.batches.truncate(hole);
        }
        content.synced_end_offset = content.durable_synced_end_offset;
        content.unsynced_count = 0;
        content.flush = None;
        content.has_failed = false;
        content.has_failed_sync = false;
    }

    pub(crate) fn is_flushing(&self) -> bool {
        matches!(self.0.borrow().flush, Some(Flush::SyncLog { .. } | Flush::StoreOffset(_)))
    }

    /// Takes one of the two steps of a flush.
    pub(crate) fn advance_flush(&self) {
        let flush = self.0.borrow_mut().flush.take();
        let next = flush.map(|flush| match flush {
            Flush::SyncLog { end_offset, later_count } => match self.sync_all_but(later_count) {
                Ok(()) => Flush::StoreOffset(end_offset),
                failure => Flush::Report(failure),
            },
            Flush::StoreOffset(offset) => {
                Flush::Report(self.clone().store_synced_end_offset(offset))
            }
            report @ Flush::Report(_) => report,
        });
        self.0.borrow_mut().flush = next;
    }

    fn sync_all_but(&self, later_count: usize) -> io::Result<()> {
        let content = &mut *self.step("sync")?;
        let count = content.unsynced_count;
        content.unsynced_count = count.min(later_count);
        content.write_back("write back the log").inspect_err(|_| {
            let unsynced = content.batches.iter().rev().take(count);
            content.unwritten.extend(unsynced.map(|(last_offset, _)| last_offset));
        })
    }

    /// A step that would race with a flush.
    fn check_no_flush(&self, name: &str) -> io::Result<()> {
        match self.0.borrow().flush {
            Some(_) => Err(io::Error::other(format!("{name} before the last flush is reported"))),
            None => Ok(()),
        }
    }

    fn step(&self, name: &'static str) -> io::Result<RefMut<'_, Content>> {
        let mut content = self.0.borrow_mut();
        if content.has_failed || (content.fails_at)(name) {
            content.has_failed = true;
            return Err(io::Error::other("the power has failed"));
        }
        Ok(content)
    }
}

impl Disk for MemoryDisk {
    fn identity(&self) -> io::Result<Option<Identity>> {
        Ok(self.0.borrow().identity.clone())
    }

    fn store_identity(&mut self, identity: &Identity) -> io::Result<()> {
        self.step("store the identity")?.identity = Some(identity.clone());
        Ok(())
    }

    fn election(&self) -> io::Result<Option<ElectionState>> {
        Ok(self.0.borrow().election.clone())
    }

    fn store_election(&mut self, persist: &Persist) -> io::Result<()> {
        self.step("store the election state")?.election = Some(persist.election.clone());
        Ok(())
    }

    fn is_diverged(&self) -> io::Result<bool> {
        Ok(self.0.borrow().is_diverged)
    }

    fn mark_diverged(&mut self) {
        self.0.borrow_mut().is_diverged = true;
    }

    fn synced_end_offset(&self) -> io::Result<i64> {
        Ok(self.0.borrow().synced_end_offset)
    }

    fn store_synced_end_offset(&mut self, offset: i64) -> io::Result<()> {
        self.check_no_flush("a synced end offset")?;
        let mut content = self.step("store the synced end offset")?;
        content.synced_end_offset = offset;
        content.write_back("write back the synced end offset")?;
        content.durable_synced_end_offset = offset;
        Ok(())
    }

    fn read_log(&self, from: i64) -> io::Result<Bytes> {
        let content = self.step("read the log")?;
        let batches = content.batches.iter().skip_while(|(last_offset, _)| *last_offset < from);
        let batches: Vec<&[u8]> = batches.take(3).map(|(_, bytes)| &**bytes).collect();
        Ok(batches.concat().into())
    }

    fn is_segment_full(&self) -> bool {
        let content = self.0.borrow();
        content.batches.last().is_some_and(|(last, _)| (last + 1) % content.segment_records == 0)
    }

    fn append(&mut self, batch: &LogBatch, bytes: &[u8]) -> io::Result<()> {
        if self.is_segment_full() {
            self.sync_log()?;
        }
        let mut content = self.step("append")?;
        content.batches.push((batch.last_offset, Bytes::copy_from_slice(bytes)));
        content.unsynced_count += 1;
        if let Some(Flush::SyncLog { later_count, .. }) = &mut content.flush {
            *later_count += 1;
        }
        Ok(())
    }

    fn sync_log(&mut self) -> io::Result<()> {
        self.check_no_flush("a sync")?;
        self.sync_all_but(0)
    }

    fn start_flush(&mut self, end_offset: i64) -> io::Result<()> {
        self.check_no_flush("a flush")?;
        self.0.borrow_mut().flush = Some(Flush::SyncLog { end_offset, later_count: 0 });
        if self.0.borrow().is_slow { Ok(()) } else { self.finish_flush() }
    }

    fn poll_flush(&mut self) -> io::Result<bool> {
        if self.is_flushing() { Ok(false) } else { self.finish_flush().map(|()| true) }
    }

    fn finish_flush(&mut self) -> io::Result<()> {
        while self.is_flushing() {
            self.advance_flush();
        }
        match self.0.borrow_mut().flush.take() {
            Some(Flush::Report(result)) => result,
            _ => Ok(()),
        }
    }

    fn truncate_log(&mut self, end_offset: i64) -> io::Result<()> {
        self.check_no_flush("a truncation")?;
        // Each start calls this, and has no torn batch to delete here.
        if self.0.borrow().batches.last().is_none_or(|(last_offset, _)| *last_offset < end_offset) {
            return Ok(());
        }
        loop {
            let mut content = self.step("truncate")?;
            let last_offset = content.batches.last().map(|(last_offset, _)| *last_offset);
            if last_offset < Some(end_offset) {
                return Ok(());
            }
            let index = content.batches.len() - 1;
            content.remove_batch(index);
        }
    }

    /// Each batch is a segment here, and they go in any order.
    fn delete_segment_before(&mut self, offset: i64) -> io::Result<bool> {
        let mut content = self.step("delete a batch")?;
        let count = content.batches.partition_point(|(last_offset, _)| *last_offset < offset);
        let Some(last_index) = count.checked_sub(1) else { return Ok(false) };
        let index = content.up_to(last_index);
        content.remove_batch(index);
        Ok(true)
    }

    fn snapshots(&self) -> BTreeMap<OffsetAndEpoch, u64> {
        let content = self.0.borrow();
        content.snapshots.iter().map(|(id, file)| (*id, file.size().unwrap_or_default())).collect()
    }

    fn snapshot(&self, id: OffsetAndEpoch) -> io::Result<Arc<dyn SnapshotFile>> {
        let content = self.step("read a snapshot")?;
        Ok(Arc::clone(content.snapshots.get(&id).ok_or(io::ErrorKind::NotFound)?))
    }

    fn create_draft(&mut self, _: Draft) -> io::Result<Arc<dyn SnapshotFile>> {
        self.step("create a draft")?;
        Ok((self.0.borrow().new_draft)())
    }

    fn store_snapshot(
        &mut self,
        id: OffsetAndEpoch,
        _: Draft,
        file: Arc<dyn SnapshotFile>,
    ) -> io::Result<()> {
        self.step("store a snapshot")?.snapshots.insert(id, file);
        Ok(())
    }

    fn delete_download(&mut self) -> io::Result<()> {
        Ok(())
    }

    fn delete_snapshots_before(&mut self, id: OffsetAndEpoch) -> io::Result<()> {
        self.step("delete snapshots")?.snapshots.retain(|stored, _| *stored >= id);
        Ok(())
    }
}
