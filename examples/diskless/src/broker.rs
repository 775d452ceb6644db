//! The broker's I/O: it writes the queue, reads batches, and takes checkpoints. No lock is held
//! across an `await`.

use crate::format::{self, Entry};
use crate::logs::Location;
use crate::state::State;
use crate::store::{Error, Kind, Name, Store};
use crate::takeover::{damaged, take_over};
use bytes::Bytes;
use futures_util::future::try_join_all;
use kafka_coordination::broker::{OwnedBatch, QueuedWrite};
use kafka_coordination::producer::RecordBatch;
use kafka_coordination::{Clock, ErrorCode};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

const MAX_ENTRY_BYTES: usize = 16 << 20;
/// Of all requests together, for as long as the queue shares their buffers.
const REQUEST_BYTES: usize = 256 << 20;
const TICK: Duration = Duration::from_millis(50);
const OWNER_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// For how long the broker takes requests after it has found no successor. A successor waits as long.
const LEASE: Duration = Duration::from_secs(2);
const PRODUCER_EXPIRATION_INTERVAL: Duration = Duration::from_secs(600);

pub(crate) struct Config {
    pub(crate) advertised: (String, u16),
    pub(crate) clock: Arc<dyn Clock + Send + Sync>,
    pub(crate) seed: [u8; 32],
    /// The limit of the write queue.
    pub(crate) queue_bytes: usize,
    /// How much of the newest entries stays in memory, for the consumers at the log end.
    pub(crate) cache_bytes: usize,
    /// After how many entries a checkpoint is taken.
    pub(crate) checkpoint_entries: u64,
}

pub(crate) struct Broker {
    pub(crate) config: Config,
    pub(crate) request_bytes: Arc<Semaphore>,
    store: Store,
    state: Mutex<State>,
    /// The newest entries by number, and their size.
    cache: Mutex<(BTreeMap<u64, Bytes>, usize)>,
    lease_end: Mutex<Instant>,
    lease_renewed: Notify,
    /// Wakes the writer.
    queued: Notify,
    /// Wakes all that waits for an entry to be stored.
    pub(crate) stored: Notify,
}

impl Broker {
    pub(crate) async fn take_over(store: Store, config: Config) -> Result<Self, Error> {
        let mut random = StdRng::from_seed(config.seed);
        let logs = take_over(&store, &*config.clock, random.random(), random.random()).await?;
        if logs.epoch > 1 {
            sleep(LEASE).await;
        }
        let last_entry = Name(Kind::Entry, logs.next_entry - 1);
        let state = Mutex::new(State::new(logs, &config, random).map_err(damaged(last_entry))?);
        let (queued, stored) = (Notify::new(), Notify::new());
        let (lease_end, lease_renewed) = (Mutex::new(Instant::now()), Notify::new());
        let request_bytes = Arc::new(Semaphore::new(REQUEST_BYTES));
        Ok(Self {
            config,
            request_bytes,
            store,
            state,
            cache: Mutex::default(),
            lease_end,
            lease_renewed,
            queued,
            stored,
        })
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Changes the state, polls the coordinators, and wakes the writer if there is work for it.
    pub(crate) fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut state = self.lock();
        let result = change(&mut state);
        state.poll();
        if state.queue.has_write() || !state.new_topics.is_empty() {
            self.queued.notify_one();
        }
        result
    }

    /// Polls now and after each stored entry, until there is a result.
    pub(crate) async fn wait<T>(&self, mut poll: impl FnMut(&mut State) -> Option<T>) -> T {
        loop {
            let stored = self.stored.notified();
            if let Some(result) = poll(&mut self.lock()) {
                return result;
            }
            stored.await;
        }
    }

    /// Waits until no successor can have served a client yet. The conditional puts keep the data
    /// safe without this, but a client that returns from a successor would get errors from an old
    /// state: an offset out of range, a sequence out of order, an unknown transactional id.
    pub(crate) async fn await_lease(&self) {
        loop {
            let renewed = self.lease_renewed.notified();
            if Instant::now() < *self.lease_end.lock().unwrap_or_else(PoisonError::into_inner) {
                return;
            }
            renewed.await;
        }
    }

    /// Does the work that no request waits for. Returns why the broker must stop: a new takeover
    /// then finds out what was stored.
    pub(crate) async fn run(&self) -> Error {
        let Err(error) = tokio::select! {
            biased;
            result = self.write_entries() => result,
            result = self.watch_owner() => result,
            never = self.take_checkpoints() => Ok(never),
            never = self.handle_timeouts() => Ok(never),
            never = self.expire_producers() => Ok(never),
        };
        error
    }

    /// One put is in flight, and the next carries all that was queued meanwhile.
    async fn write_entries(&self) -> Result<Infallible, Error> {
        loop {
            let (name, mut entry, write) = {
                let State { logs, queue, new_topics, .. } = &mut *self.lock();
                let new_topics = new_topics.values().cloned().collect();
                let entry = Entry { epoch: logs.epoch, new_topics, batches: Vec::new() };
                (Name(Kind::Entry, logs.next_entry), entry, queue.next_write(MAX_ENTRY_BYTES))
            };
            let batches = write.as_ref().map_or(&[][..], QueuedWrite::batches);
            if batches.is_empty() && entry.new_topics.is_empty() {
                self.queued.notified().await;
                continue;
            }
            let partitions = batches.iter().map(OwnedBatch::partition);
            entry.batches.extend(partitions.map(|it| (it.topic.to_string(), it.partition)));
            let body: Vec<_> = batches.iter().flat_map(OwnedBatch::parts).collect();
            let object = format::encode(&entry, &body)?;

            let is_stored = self.store.create(name, &object).await;
            let result = self.update(|state| {
                let added = match is_stored {
                    Ok(true) => self.add_entry(state, name, &entry, object),
                    Ok(false) => Err(Error::Fenced),
                    Err(error) => Err(error),
                };
                let updates = match write {
                    Some(write) if added.is_ok() => state.queue.stored(write),
                    Some(write) => state.queue.failed(write),
                    None => Vec::new(),
                };
                state.apply(updates);
                added
            });
            self.stored.notify_waiters();
            result?;
        }
    }

    /// Makes the batches and the topics of a stored entry readable.
    fn add_entry(
        &self,
        state: &mut State,
        name: Name,
        entry: &Entry,
        object: Bytes,
    ) -> Result<(), Error> {
        let now = self.config.clock.timestamp();
        if let Some(changes) = state.logs.add_entry(&object, now).map_err(damaged(name))? {
            state.open_topics(&entry.new_topics, &changes).map_err(damaged(name))?;
        }
        let (entries, bytes) = &mut *self.cache.lock().unwrap_or_else(PoisonError::into_inner);
        *bytes += object.len();
        entries.insert(name.1, object);
        while *bytes > self.config.cache_bytes
            && let Some((_, oldest)) = entries.pop_first()
        {
            *bytes -= oldest.len();
        }
        Ok(())
    }

    /// Reads batches, with one get for each entry that is not cached.
    pub(crate) async fn read(&self, locations: Vec<Location>) -> Result<Vec<Bytes>, ErrorCode> {
        try_join_all(locations.into_iter().map(|it| self.read_one(it))).await.map_err(|error| {
            warn!(error = error.to_string(), "a fetch cannot read its batches");
            ErrorCode::KafkaStorageError
        })
    }

    async fn read_one(&self, location: Location) -> Result<Bytes, Error> {
        let Location { entry, position, len, mut base_offset } = location;
        let (name, end) = (Name(Kind::Entry, entry), position.saturating_add(len));
        if let Some(object) =
            self.cache.lock().unwrap_or_else(PoisonError::into_inner).0.get(&entry)
        {
            return Ok(object.slice(position..end));
        }
        let bytes = self.store.get(name, Some(position as u64..end as u64)).await?;
        let bytes = bytes.ok_or("it is missing").map_err(damaged(name))?;
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            let (batch, after) = RecordBatch::read_first(rest).map_err(damaged(name))?;
            batch.check_checksum().map_err(damaged(name))?;
            if batch.header().base_offset != base_offset {
                return Err(damaged(name)("a batch has the wrong offset"));
            }
            (rest, base_offset) = (after, batch.header().last_offset().saturating_add(1));
        }
        Ok(bytes)
    }

    /// Renews the lease until there is a successor. A conditional put fences this broker only at
    /// its next write, and a busy one could win each race for the next entry.
    async fn watch_owner(&self) -> Result<Infallible, Error> {
        let successor = Name(Kind::Owner, u64::from(self.lock().logs.epoch.unsigned_abs()) + 1);
        loop {
            let start = Instant::now();
            if self.store.get(successor, None).await?.is_some() {
                return Err(Error::Fenced);
            }
            *self.lease_end.lock().unwrap_or_else(PoisonError::into_inner) = start + LEASE;
            self.lease_renewed.notify_waiters();
            sleep(OWNER_CHECK_INTERVAL.saturating_sub(start.elapsed())).await;
        }
    }

    /// A checkpoint that fails only makes the next takeover slower.
    async fn take_checkpoints(&self) -> Infallible {
        // The first comes soon, so that a series of short runs does not leave a long replay.
        let mut due = self.lock().logs.next_entry + 1;
        loop {
            self.wait(|state| (state.logs.next_entry >= due).then_some(())).await;
            due = self.lock().logs.next_entry + self.config.checkpoint_entries;
            if let Err(error) = self.take_checkpoint().await {
                warn!(error = error.to_string(), "a checkpoint has failed");
            }
        }
    }

    async fn take_checkpoint(&self) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        let mut next = self.lock().logs.begin_checkpoint()?;
        self.wait(|state| state.logs.poll_checkpoint(&mut next))
            .await
            .map_err(|code| code.to_string())?;
        let (name, object) =
            (Name(Kind::Checkpoint, next.number), format::encode(&next.header, &[])?);
        // Whichever owner has stored it, a checkpoint has only entries that are in the journal.
        self.store.create(name, &object).await?;
        self.lock().logs.checkpoint_stored(&next);
        info!(%name, bytes = object.len(), "stored a checkpoint");
        Ok(self.store.delete_checkpoints_before(next.number).await?)
    }

    async fn handle_timeouts(&self) -> Infallible {
        loop {
            sleep(TICK).await;
            self.update(State::handle_timeouts);
        }
    }

    async fn expire_producers(&self) -> Infallible {
        loop {
            sleep(PRODUCER_EXPIRATION_INTERVAL).await;
            for log in self.lock().logs.partitions.values_mut() {
                log.state.expire_producers(self.config.clock.timestamp());
            }
        }
    }
}
