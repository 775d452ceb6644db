//! The load of a broker's state, and the fence against the brokers before it.
//!
//! Nothing is created before the fence, so a damaged store and a running broker stay as they are.

use alloc::collections::VecDeque;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use bytes::Bytes;

use super::admin::PlannedTopics;
use super::checkpoint::{self, Checkpoints, Restored};
use super::coordinators::Coordinators;
use super::format::{self, Damage, Kind, Object, Opened, WriteContent, WriteHeader, ensure};
use super::journal::Journal;
use super::logs::Logs;
use super::rebuild::Rebuild;
use super::restore::IndexLoad;
use super::storage::{Purpose, Storage, StorageId, StorageRequest, StorageResponse};
use super::{Broker, BrokerError, Output, random_id, version_1};
use crate::events::{info, warn};
use crate::topic::TopicId;

const CONCURRENT_READS: usize = 16;
/// How often a load doubts that there is no checkpoint, before it reports damage. A slow list can miss all.
const MAX_EMPTY_LISTS: u8 = 4;
/// Small writes are read this many at a time, as far as the largest so far fits into `READ_AHEAD_BYTES`.
const MAX_CONCURRENT_READS: usize = 128;
const READ_AHEAD_BYTES: usize = 8 << 20;
const MISSING: &str = "it is missing";

/// What the load waits for, in the order of a load.
#[derive(Clone, Debug)]
enum Step {
    ListCheckpoints,
    /// Reads the checkpoint `Load::loaded`.
    ReadCheckpoint,
    ReadIndex,
    /// These two follow only if an object of the index is damaged or missing.
    ListForRebuild,
    Rebuild,
    ListIndex,
    ListJournal,
    ReadJournal,
    /// Reads a write that a later one says was stored, though the list lacks it. A list need not have
    /// what is created while it runs.
    ReadUnlisted,
    /// Lists the checkpoints again, to see that a running broker has deleted nothing under the load. The
    /// replay could otherwise have another load's stray fence, and put its own beyond the journal's end.
    VerifyReplay,
    Fence {
        epoch: i32,
        cluster_id: String,
        time: i64,
        compacts: bool,
        /// If the name of the first fence is taken, the load replays that object even if it has the same
        /// bytes: a broker with the same random numbers may have stored it. Later fences are compared,
        /// or a storage that reports a conflict with its own retry could keep the load from ending.
        is_first: bool,
    },
    /// The same, since the fence may have taken the name of a write that was deleted meanwhile.
    VerifyFence,
    /// Creates the fence again, and then lists it. A storage that does either wrongly would lose records
    /// only at a later takeover.
    ProbeCreate,
    ProbeList,
    /// Lists the checkpoints for a new load, since the journal goes on after the fence.
    Restart,
    /// Lists the checkpoints after this error, which such a deletion can explain.
    Explain(BrokerError),
}

#[derive(Debug)]
struct Request {
    id: StorageId,
    /// The number of the object that it reads, or else 0.
    number: u64,
    response: Option<StorageResponse>,
}

#[derive(Debug)]
pub(super) struct Load {
    step: Step,
    /// The requests of this step. Their responses are handled in order.
    requests: VecDeque<Request>,
    /// The objects that this step has yet to ask for.
    unread: VecDeque<u64>,
    /// How many writes the replay has read, and the size of the largest.
    read_writes: usize,
    largest_write: usize,
    /// The checkpoints at the start.
    checkpoints: Vec<u64>,
    /// The checkpoint that the load starts from, or 0.
    loaded: u64,
    restored: Restored,
    index: IndexLoad,
    rebuild: Rebuild,
    /// Why a newer checkpoint was passed over, and its number.
    skipped: Option<(BrokerError, u64)>,
    unlisted_parts: Vec<u64>,
    pub(super) restarts: u32,
    empty_lists: u8,
    /// The number and the bytes of the fence.
    fence: (u64, Bytes),
}

impl Load {
    pub(super) fn begin(storage: &mut Storage) -> Self {
        let mut load = Self {
            step: Step::ListCheckpoints,
            requests: VecDeque::new(),
            unread: VecDeque::new(),
            read_writes: 0,
            largest_write: 0,
            checkpoints: Vec::new(),
            loaded: 0,
            restored: Restored::default(),
            index: IndexLoad::default(),
            rebuild: Rebuild::default(),
            skipped: None,
            unlisted_parts: Vec::new(),
            restarts: 0,
            empty_lists: 0,
            fence: (0, Bytes::new()),
        };
        load.request(Step::ListCheckpoints, StorageRequest::list(Kind::Checkpoint, 0), storage);
        load
    }

    /// Begins a step with one request. The responses to earlier steps are ignored from now on.
    fn request(&mut self, step: Step, request: StorageRequest, storage: &mut Storage) {
        let purpose = match step {
            Step::ProbeCreate | Step::Fence { is_first: true, .. } => Purpose::Probe,
            _ => Purpose::Load,
        };
        self.begin_reads(step, []);
        let id = storage.submit(request, purpose);
        self.requests.push_back(Request { id, number: 0, response: None });
    }

    fn begin_reads(&mut self, step: Step, numbers: impl IntoIterator<Item = u64>) {
        self.step = step;
        self.requests.clear();
        self.unread = numbers.into_iter().collect();
    }

    fn read_ahead(&mut self, next_write: u64, storage: &mut Storage) {
        let kind = match self.step {
            Step::ReadCheckpoint => Kind::Checkpoint,
            Step::ReadIndex => Kind::Index,
            _ => Kind::Write,
        };
        // The first writes, such as a fence, say little about the size of the others.
        let fitting = (READ_AHEAD_BYTES / self.largest_write.max(1)).min(self.read_writes);
        let wanted = if kind == Kind::Write { fitting } else { 0 };
        while self.requests.len() < wanted.clamp(CONCURRENT_READS, MAX_CONCURRENT_READS)
            && let Some(number) = self.unread.pop_front()
        {
            if kind != Kind::Write || number >= next_write || matches!(self.step, Step::Rebuild) {
                let id = storage.submit(StorageRequest::read(Object(kind, number)), Purpose::Load);
                self.requests.push_back(Request { id, number, response: None });
            }
        }
    }

    fn fence_request(&self) -> StorageRequest {
        let (number, bytes) = self.fence.clone();
        StorageRequest::create(Object(Kind::Write, number), [bytes].into())
    }

    fn next_response(&mut self) -> Option<(u64, StorageResponse)> {
        let response = self.requests.front_mut()?.response.take()?;
        Some((self.requests.pop_front()?.number, response))
    }
}

impl Broker {
    pub(super) fn continue_load(
        &mut self,
        id: StorageId,
        response: StorageResponse,
    ) -> Result<(), BrokerError> {
        let Some(mut load) = self.load.take() else { return Ok(()) };
        if let Some(request) = load.requests.iter_mut().find(|it| it.id == id) {
            request.response = Some(response);
        }
        loop {
            load.read_ahead(self.logs.next_write, &mut self.storage);
            let result = match load.next_response() {
                Some((_, StorageResponse::Failed)) => Err(BrokerError::StorageFailed),
                Some((_, StorageResponse::Names(names)))
                    if matches!(load.step, Step::ProbeList)
                        && self.ends_with_fence(&load, &Kind::Write.numbers(&names)) =>
                {
                    return self.open(&load);
                }
                Some((number, response)) => self.handle_load_response(&mut load, number, response),
                None if load.requests.is_empty() => self.end_reads(&mut load),
                None => break,
            };
            match result {
                Err(error @ (BrokerError::Damaged { .. } | BrokerError::StorageUnfit { .. }))
                    if !matches!(load.step, Step::Explain(_)) =>
                {
                    let request = StorageRequest::list(Kind::Checkpoint, 0);
                    load.request(Step::Explain(error), request, &mut self.storage);
                }
                result => result?,
            }
        }
        self.load = Some(load);
        Ok(())
    }

    fn handle_load_response(
        &mut self,
        load: &mut Load,
        number: u64,
        response: StorageResponse,
    ) -> Result<(), BrokerError> {
        let is_done = response == StorageResponse::Done;
        let (names, bytes) = match response {
            StorageResponse::Names(names) => (names, None),
            StorageResponse::Bytes(bytes) => (Vec::new(), Some(bytes)),
            _ => (Vec::new(), None),
        };
        let write = Object(Kind::Write, number);
        match load.step.clone() {
            Step::ListCheckpoints | Step::Restart => {
                self.load_checkpoint(load, Kind::Checkpoint.numbers(&names));
            }
            Step::ReadCheckpoint => self.restore_checkpoint(load, bytes)?,
            Step::ReadIndex => {
                let object = Object(Kind::Index, number);
                let bytes = bytes.ok_or_else(|| MISSING.into());
                let added = bytes.and_then(|it| load.index.add_part(&mut self.logs, object, &it));
                // No part is of a later release than its checkpoint, so a higher version is damage too.
                if let Err(damage) = added {
                    load.rebuild.add_part(&mut self.logs, object, damage);
                }
            }
            Step::ListForRebuild => {
                let writes = load.rebuild.listed(&self.logs, Kind::Write.numbers(&names));
                load.begin_reads(Step::Rebuild, writes);
            }
            // A running broker may have deleted the write, after one that the replay will find.
            Step::Rebuild => {
                if let Some(listing) =
                    bytes.and_then(|it| load.rebuild.add_write(&self.logs, number, &it))
                {
                    load.index.add(&self.logs, listing);
                }
            }
            Step::ListIndex => {
                let mut listed = self.logs.objects.parts.numbers();
                listed.sort_unstable();
                load.unlisted_parts = Kind::Index.numbers(&names);
                load.unlisted_parts.retain(|part| listed.binary_search(part).is_err());
                self.list_journal(load);
            }
            Step::ListJournal => load.begin_reads(Step::ReadJournal, Kind::Write.numbers(&names)),
            // Such a write was in flight when its broker was fenced.
            Step::ReadJournal if number < self.logs.next_write => {}
            Step::ReadJournal => {
                let bytes = bytes.ok_or_else(|| Damage::from(MISSING).of(&write))?;
                load.read_writes += 1;
                load.largest_write = load.largest_write.max(bytes.len());
                if number == self.logs.next_write {
                    self.replay(&bytes).map_err(|damage| damage.of(&write))?;
                } else if WriteHeader::open(write, &bytes)
                    .map_err(|it| it.of(&write))?
                    .map_or(number, |it| it.first_unstored)
                    > self.logs.next_write
                {
                    load.begin_reads(Step::ReadUnlisted, [self.logs.next_write]);
                }
            }
            Step::ReadUnlisted => {
                let replayed = bytes.ok_or_else(|| MISSING.into()).and_then(|it| self.replay(&it));
                replayed.map_err(|damage| damage.of(&write))?;
                self.list_journal(load);
            }
            Step::Fence { epoch, cluster_id, time, compacts, .. } if is_done => {
                if self.logs.cluster_id.is_empty() {
                    info!(%cluster_id, "the storage is empty, so the broker creates a new cluster");
                }
                self.logs.add_fence(epoch, cluster_id, time, compacts);
                let request = StorageRequest::list(Kind::Checkpoint, 0);
                load.request(Step::VerifyFence, request, &mut self.storage);
            }
            // The conflict may be with an attempt that then fails, so the object need not exist.
            Step::Fence { is_first: true, .. } => self.list_journal(load),
            // Another broker has won the race for the name.
            Step::Fence { .. } => load.begin_reads(Step::ReadUnlisted, [self.logs.next_write]),
            Step::VerifyReplay | Step::VerifyFence => {
                self.verify(load, Kind::Checkpoint.numbers(&names))?;
            }
            Step::ProbeCreate if is_done => {
                return Err(BrokerError::StorageUnfit { reason: "it overwrites objects" });
            }
            Step::ProbeCreate => {
                let request = StorageRequest::list(Kind::Write, load.fence.0 - 1);
                load.request(Step::ProbeList, request, &mut self.storage);
            }
            Step::ProbeList if Kind::Write.numbers(&names).contains(&load.fence.0) => {
                let request = StorageRequest::list(Kind::Checkpoint, 0);
                load.request(Step::Restart, request, &mut self.storage);
            }
            Step::ProbeList => {
                return Err(BrokerError::StorageUnfit { reason: "its list lacks an object" });
            }
            Step::Explain(error) => {
                let checkpoints = Kind::Checkpoint.numbers(&names);
                if checkpoints != load.checkpoints {
                    self.load_checkpoint(load, checkpoints);
                } else if checkpoints.is_empty() && load.empty_lists < MAX_EMPTY_LISTS {
                    load.empty_lists += 1;
                    let request = StorageRequest::list(Kind::Checkpoint, 0);
                    load.request(Step::Explain(error), request, &mut self.storage);
                } else {
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    /// Goes on after the last read of a step.
    fn end_reads(&mut self, load: &mut Load) -> Result<(), BrokerError> {
        if matches!(load.step, Step::ReadJournal) {
            let request = StorageRequest::list(Kind::Checkpoint, 0);
            load.request(Step::VerifyReplay, request, &mut self.storage);
            return Ok(());
        }
        if load.rebuild.needs_list() {
            load.request(
                Step::ListForRebuild,
                StorageRequest::list(Kind::Write, 0),
                &mut self.storage,
            );
            return Ok(());
        }
        let object = Object(Kind::Checkpoint, load.loaded);
        let mut index = core::mem::take(&mut load.index);
        index.add(&self.logs, core::mem::take(&mut load.restored.tail));
        index.finish(&mut self.logs, &load.rebuild).map_err(|damage| damage.of(&object))?;
        load.request(Step::ListIndex, StorageRequest::list(Kind::Index, 0), &mut self.storage);
        Ok(())
    }

    fn verify(&mut self, load: &mut Load, checkpoints: Vec<u64>) -> Result<(), BrokerError> {
        if !is_complete(load.loaded, &checkpoints) {
            self.load_checkpoint(load, checkpoints);
        } else if matches!(load.step, Step::VerifyReplay) {
            self.create_fence(load)?;
        } else {
            load.checkpoints = checkpoints;
            load.request(Step::ProbeCreate, load.fence_request(), &mut self.storage);
        }
        Ok(())
    }

    /// A later write shows that the fence has stopped no broker, even if the lists of the checkpoints have
    /// missed that. The next name may have the fence of a concurrent load, which this broker meets later.
    fn ends_with_fence(&self, load: &Load, writes: &[u64]) -> bool {
        writes.contains(&load.fence.0) && writes.iter().all(|it| *it <= self.logs.next_write)
    }

    fn list_journal(&mut self, load: &mut Load) {
        let request = StorageRequest::list(Kind::Write, self.logs.next_write - 1);
        load.request(Step::ListJournal, request, &mut self.storage);
    }

    /// Starts anew, from the newest of these checkpoints.
    fn load_checkpoint(&mut self, load: &mut Load, checkpoints: Vec<u64>) {
        if !matches!(load.step, Step::ListCheckpoints) {
            info!("the load begins again: a running broker has taken newer checkpoints");
            load.restarts = load.restarts.saturating_add(1);
        }
        load.skipped = None;
        let newest = checkpoints.last().copied();
        load.checkpoints = checkpoints;
        self.start_from(load, newest);
    }

    fn start_from(&mut self, load: &mut Load, checkpoint: Option<u64>) {
        self.logs = Logs::new(&self.config);
        self.checkpoints = Checkpoints::default();
        load.loaded = checkpoint.unwrap_or(0);
        load.restored = Restored::default();
        load.index = IndexLoad::default();
        load.rebuild = Rebuild::default();
        load.begin_reads(Step::ReadCheckpoint, checkpoint);
    }

    fn restore_checkpoint(
        &mut self,
        load: &mut Load,
        bytes: Option<Bytes>,
    ) -> Result<(), BrokerError> {
        let object = Object(Kind::Checkpoint, load.loaded);
        let bytes = bytes.ok_or_else(|| Damage::from(MISSING).of(&object))?;
        self.logs.next_write = load.loaded;
        self.logs.objects.newest_checkpoint = load.loaded;
        self.checkpoints.last_size = bytes.len() as u64;
        let restored = format::open(object, &bytes).and_then(|opened| match opened {
            Opened::Version1(mut reader) => {
                // The next load is then spared the whole index in one object.
                self.checkpoints.is_requested = true;
                version_1::restore(&mut self.logs, &mut reader)
            }
            Opened::Version2 { mut header, .. } => checkpoint::restore(&mut self.logs, &mut header),
        });
        match restored {
            Ok(restored) => {
                load.restored = restored;
                load.begin_reads(Step::ReadIndex, self.logs.objects.parts.numbers());
            }
            Err(damage) => return self.skip_checkpoint(load, object, damage),
        }
        Ok(())
    }

    /// Starts from the second newest checkpoint, since the newest is damaged.
    fn skip_checkpoint(
        &mut self,
        load: &mut Load,
        object: Object,
        damage: Damage,
    ) -> Result<(), BrokerError> {
        // The writes before the second newest may be deleted.
        if damage.is_newer || load.skipped.is_some() {
            return Err(damage.of(&object));
        }
        warn!(%object, reason = damage.reason.as_str(), "the load passes over a checkpoint");
        load.skipped = Some((damage.of(&object), load.loaded));
        let older = load.checkpoints.iter().rev().nth(1).copied();
        self.start_from(load, older);
        self.checkpoints.is_requested = true;
        Ok(())
    }

    fn replay(&mut self, bytes: &[u8]) -> Result<(), Damage> {
        self.checkpoints.add_write(bytes.len());
        match format::open(Object(Kind::Write, self.logs.next_write), bytes)? {
            Opened::Version1(mut reader) => {
                version_1::replay_write(&mut self.logs, &mut reader, bytes.len(), self.time)
            }
            Opened::Version2 { mut header, body } => {
                let header = WriteHeader::decode(&mut header)?;
                self.logs.replay_write(header, body, bytes.len(), self.time)
            }
        }
    }

    fn create_fence(&mut self, load: &mut Load) -> Result<(), BrokerError> {
        let number = self.logs.next_write;
        let object = Object(Kind::Write, number);
        // A checkpoint is stored after the writes that it has, so these are lost.
        if let Some((error, _)) = load.skipped.as_ref().filter(|(_, skipped)| number < *skipped) {
            return Err(error.clone());
        } else if number < load.restored.least_next_write {
            return Err(Damage::from(MISSING).of(&object));
        }
        self.check_indexes(load.rebuild.has_parts())
            .map_err(|damage| damage.of(&Object(Kind::Checkpoint, load.loaded)))?;
        let epoch = self.logs.epoch.checked_add(1).filter(|epoch| *epoch > 0);
        let epoch = epoch.ok_or_else(|| Damage::from("no epoch is left").of(&object))?;
        let mut cluster_id = self.logs.cluster_id.clone();
        if cluster_id.is_empty() {
            cluster_id = TopicId::from_u128(random_id(&mut *self.random)).to_string();
        }
        // The clocks tell two brokers apart whose hosts have passed the same seed.
        let clocks = u128::from(self.time.as_millis().cast_unsigned()) << 64
            | u128::from(self.now.as_millis().cast_unsigned());
        let nonce = random_id(&mut *self.random) ^ clocks;
        // Releases with an earlier format have promised to keep all records, unless their host asked otherwise.
        let is_new = self.logs.cluster_id.is_empty();
        let compacts = is_new || self.logs.compacts || self.config.compacts_topics;
        let content = WriteContent::Fence { cluster_id: cluster_id.clone(), nonce, compacts };
        let time = self.time.as_millis();
        let fence = WriteHeader { epoch, first_unstored: number, time, content }.encode(number, 0);
        let step =
            Step::Fence { epoch, cluster_id, time, compacts, is_first: load.fence.1.is_empty() };
        load.fence = (number, fence.into());
        load.request(step, load.fence_request(), &mut self.storage);
        Ok(())
    }

    /// Only a rebuild explains offsets without a row.
    fn check_indexes(&self, is_rebuilt: bool) -> Result<(), Damage> {
        for partition in self.logs.topics.0.values().flat_map(|topic| &topic.partitions) {
            let offsets = partition.log.start_offset()..partition.log.end_offset();
            let is_within = partition.index.offsets().is_none_or(|it| it.end <= offsets.end);
            let is_whole =
                is_within && (is_rebuilt || partition.index.holes(offsets).next().is_none());
            ensure(is_whole, "its index lacks batches")?;
        }
        Ok(())
    }

    /// Makes the logs lead in the new epoch, and loads the coordinators.
    fn open(&mut self, load: &Load) -> Result<(), BrokerError> {
        for &checkpoint in &load.checkpoints {
            self.logs.objects.add_obsolete_checkpoint(checkpoint);
        }
        for &part in &load.unlisted_parts {
            self.logs.objects.add_unlisted_part(part);
        }
        self.logs.objects.spare_live_writes();
        load.rebuild.finish(&mut self.logs);
        self.checkpoints.is_requested |= load.rebuild.has_parts();
        self.planned = PlannedTopics::new(&self.logs);
        self.journal = Journal::new(&self.config, self.logs.next_write);
        self.coordinators = Coordinators::new(&self.config, self.logs.epoch);
        self.open_logs().map_err(|damage| damage.of(&Object(Kind::Checkpoint, load.loaded)))?;
        info!(
            leader_epoch = self.logs.epoch,
            checkpoint = load.loaded,
            "the broker has loaded its state"
        );
        self.warn_if_not_compacting();
        self.outputs.push_back(Output::Ready);
        Ok(())
    }

    fn open_logs(&mut self) -> Result<(), Damage> {
        let topics: Vec<_> = self.logs.topics.0.keys().copied().collect();
        for id in topics {
            self.open_partitions(id, 0)?;
        }
        self.journal.queue.open(&mut self.logs.groups, self.logs.epoch)?;
        self.journal.queue.open(&mut self.logs.transactions, self.logs.epoch)?;
        self.coordinators.load_from(&self.logs)?;
        self.with_groups(|shard, _, env, _| shard.coordinator().delete_missing_topics(env));
        Ok(())
    }
}

/// Whether no write from the checkpoint `loaded` on can have been deleted. Otherwise the fence may have
/// taken the name of a deleted write, and the load lacks all that followed.
///
/// A slow list can miss all newer checkpoints, while a running broker replaces them. That broker deletes the
/// loaded checkpoint together with the writes that follow it, so the list must still have that one.
fn is_complete(loaded: u64, checkpoints: &[u64]) -> bool {
    let has_loaded = loaded == 0 || checkpoints.contains(&loaded);
    has_loaded && checkpoints.iter().filter(|it| **it > loaded).count() < 2
}
