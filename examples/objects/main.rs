//! A broker over an object store: each batch is an object of its own. It has its own wire types,
//! and an async lock per partition. A checkpoint of each partition's producers keeps its load short.
//!
//! The lines between `// [` and `// ]` add fetch sessions and idempotent producers. The rest takes
//! from the crate only its error codes, and its reader of batches. For a complete broker on an object
//! store, see `crates/diskless`, which is a host of `wire::standalone`.
//!
//! Run one broker for each directory: two would fail each other's producers. It never calls `expire`,
//! so a partition that gets no more batches keeps its producers. It does not decompress, so it refuses
//! to look for a time inside a compressed batch. Only Unix syncs the directory that stands for the
//! object store. Elsewhere a power failure can lose acknowledged records, and producer ids can repeat.
//!
//! `cargo run --example objects -- DIRECTORY PORT [PORT THAT CLIENTS ARE SENT TO]`

#![allow(clippy::std_instead_of_alloc, clippy::std_instead_of_core, reason = "a program")]

mod log;
#[cfg(test)]
mod tests;
mod wire;

// [
use kafka_coordination::fetch::{
    CacheConfig, FetchCache, FetchMetadata, FetchParams, FetchRequest, PartitionRead,
    PartitionRequest, response_topics,
};
use kafka_coordination::producer::{BatchRejection, ProducerConnection};
use kafka_coordination::{Clock, ErrorCode, SystemClock, TopicId};
// ]
use log::{Log, Store};
use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex as SyncMutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Mutex, watch};
use tokio::task::block_in_place;
use tokio::time::{Instant, timeout_at};
use wire::{Reader, Writer};

/// The number of partitions of each topic.
const PARTITIONS: i32 = 3;
/// The API key, minimum version and maximum version of `Produce`, `Fetch`, `ListOffsets`,
/// `Metadata`, `ApiVersions` and `InitProducerId`.
const API_VERSIONS: [[i16; 3]; 6] =
    [[0, 3, 3], [1, 7, 7], [2, 1, 1], [3, 1, 1], [18, 0, 0], [22, 0, 0]];
const INVALID_TOPIC_EXCEPTION: i16 = 17;

/// The logs, by topic and partition.
type Logs = HashMap<(String, i32), Arc<Mutex<Log>>>;

struct Broker {
    port: i32,
    store: Store,
    logs: SyncMutex<Logs>,
    /// Signals each append to the delayed fetches.
    append_signal: watch::Sender<()>,
    // [
    next_producer_id: AtomicI64,
    sessions: SyncMutex<FetchCache>,
    clock: SystemClock,
    // ]
}

/// Each topic exists, unless its name would lead out of the store's directory.
fn is_topic(name: &str) -> bool {
    !name.contains(std::path::is_separator)
}

impl Broker {
    fn log(&self, topic: &str, partition: i32) -> Result<Arc<Mutex<Log>>, ErrorCode> {
        if !is_topic(topic) || !(0..PARTITIONS).contains(&partition) {
            return Err(ErrorCode::UnknownTopicOrPartition);
        }
        let mut logs = self.logs.lock().unwrap_or_else(PoisonError::into_inner);
        let log = logs.entry((topic.to_owned(), partition));
        Ok(Arc::clone(log.or_insert_with(|| Arc::new(Mutex::new(Log::new(topic, partition))))))
    }

    /// Reads from a log, after its load.
    async fn with_log<T>(
        &self,
        topic: &str,
        partition: i32,
        read: impl FnOnce(&mut Log) -> Result<T, ErrorCode>,
    ) -> Result<T, ErrorCode> {
        let mut log = self.log(topic, partition)?.lock_owned().await;
        block_in_place(|| {
            log.ensure_loaded(&self.store, self.clock.timestamp())?;
            read(&mut log)
        })
    }

    /// Returns the base offset.
    async fn append(
        &self,
        connection: &mut ProducerConnection,
        topic: &str,
        partition: i32,
        bytes: Vec<u8>,
    ) -> Result<i64, BatchRejection> {
        // [
        let batch = connection.check(topic, partition, bytes)?;
        // ]
        let mut log = self.log(topic, partition)?.lock_owned().await;
        // No `await` lies inside an append, so nothing can cancel its put.
        let result = block_in_place(|| log.append(&self.store, batch, self.clock.timestamp()));
        // A load can find new batches too.
        self.append_signal.send_replace(());
        Ok(result?)
    }

    /// Returns whether the client expects the response, or `None` if the connection is to be closed.
    async fn produce(
        &self,
        connection: &mut ProducerConnection,
        request: &mut Reader<'_>,
        response: &mut Writer,
    ) -> Option<bool> {
        request.string()?;
        let (acks, _timeout_ms) = (request.i16()?, request.i32()?);
        let batches = request.topics(|it| {
            let (index, size) = (it.i32()?, it.i32()?);
            Some((index, it.bytes(size.try_into().ok()?)?.to_vec()))
        })?;
        let (mut topic_results, mut has_error) = (Vec::new(), false);
        for (topic, partitions) in batches {
            let mut results = Vec::new();
            for (index, batch) in partitions {
                let (error, offset) = match self.append(connection, &topic, index, batch).await {
                    Ok(offset) => (ErrorCode::None, offset),
                    // This is Kafka's code for a storage error in `Produce` v3.
                    Err(BatchRejection::Respond(ErrorCode::KafkaStorageError)) => {
                        (ErrorCode::NotLeaderOrFollower, -1)
                    }
                    Err(BatchRejection::Respond(error)) => (error, -1),
                    Err(BatchRejection::Close) => return None,
                };
                has_error |= error != ErrorCode::None;
                results.push((index, error, offset));
            }
            topic_results.push((topic, results));
        }
        response.topics(&topic_results, |it, &(index, error, offset)| {
            it.i32(index).i16(error.code()).i64(offset).i64(-1);
        });
        response.i32(0);
        // Without a response, only a closed connection tells the client of an error.
        (acks != 0 || !has_error).then_some(acks != 0)
    }

    async fn fetch(&self, request: &mut Reader<'_>, response: &mut Writer) -> Option<()> {
        request.i32()?;
        let deadline = Instant::now() + Duration::from_millis(request.i32()?.try_into().ok()?);
        let min_bytes: usize = request.i32()?.try_into().ok()?;
        let max_bytes: usize = request.i32()?.try_into().unwrap_or(0);
        request.bytes(1)?;
        // [
        let session = FetchMetadata { session_id: request.i32()?, epoch: request.i32()? };
        let requested = request.topics(|it| {
            let (partition, offset, _) = (it.i32()?, it.i64()?, it.i64()?);
            Some(PartitionRequest { partition, params: FetchParams::new(offset, it.i32()?) })
        })?;
        let forgotten = request.topics(Reader::i32)?;
        let template = FetchRequest::new(7, session);
        let (context, partitions) =
            template.with_lists(by_name(&requested), by_name(&forgotten), |request| {
                let mut cache = self.sessions();
                let context = cache.begin(request, &(), self.clock.monotonic());
                let visit = cache.visit(&context);
                let partitions = visit
                    .filter_map(|it| Some((it.slot, it.topic?.clone(), it.partition, it.params)));
                let partitions: Vec<_> = partitions.collect();
                (context, partitions)
            });
        // ]
        let mut append_signal = self.append_signal.subscribe();
        let (reads, fetched) = loop {
            append_signal.mark_unchanged();
            // [
            let (mut reads, mut fetched, mut size) = (Vec::new(), Vec::new(), 0);
            let mut has_backlog = false;
            for (slot, topic, partition, params) in &partitions {
                let (offset, now) = (params.fetch_offset, self.clock.timestamp());
                let room =
                    max_bytes.saturating_sub(size).min(params.max_bytes.try_into().unwrap_or(0));
                let result = self.with_log(topic, *partition, |log| {
                    Ok((log.read(&self.store, offset, room, size == 0, now)?, log.end))
                });
                let (read, (records, is_limited)) = match result.await {
                    Ok((found, end)) => (PartitionRead::new(*slot, end, 0), found),
                    Err(error) => (PartitionRead::failed(*slot, error), (Vec::new(), false)),
                };
                size += records.len();
                has_backlog |= is_limited;
                let (error, end) = (read.error(), read.high_watermark());
                reads.push(if records.is_empty() && is_limited {
                    // A byte limit has withheld the records.
                    read.with_revisit()
                } else {
                    read.with_records(records.len().try_into().ok()?)
                });
                let data = (*partition, error.code(), end, records);
                fetched.push((TopicId::ZERO, Some(topic.clone()), data));
            }
            // An error goes out at once. A context with an error has no partitions.
            let may_wait =
                context.partition_count() > 0 && reads.iter().all(|it| it.error().is_none());
            // ]
            // With a backlog, a limit could keep each response below `min_bytes`.
            if !may_wait
                || has_backlog
                || size >= min_bytes
                || timeout_at(deadline, append_signal.changed()).await.is_err()
            {
                break (reads, fetched);
            }
        };
        // [
        let mut reads = reads;
        let now = self.clock.monotonic();
        let result = self.sessions().finish(context, &mut reads, &mut rand::rng(), now);
        response.i32(0).i16(result.error as i16).i32(result.session_id);
        let topics = response_topics(7, &reads, fetched).into_iter();
        let topics = topics.filter_map(|it| Some((it.name?.to_string(), it.partitions)));
        // ]
        response.topics(&topics.collect(), |it, (index, error, end, records)| {
            it.i32(*index).i16(*error).i64(*end).i64(*end).i64(0).i32(-1).bytes(records);
        });
        Some(())
    }

    // [
    fn sessions(&self) -> std::sync::MutexGuard<'_, FetchCache> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
    // ]

    async fn list_offsets(&self, request: &mut Reader<'_>, response: &mut Writer) -> Option<()> {
        request.i32()?;
        let requested = request.topics(|it| Some((it.i32()?, it.i64()?)))?;
        let mut topic_offsets = Vec::new();
        for (topic, partitions) in requested {
            let mut offsets = Vec::new();
            for (index, time) in partitions {
                let found = self.with_log(&topic, index, |log| log.list_offset(&self.store, time));
                offsets.push((index, found.await));
            }
            topic_offsets.push((topic, offsets));
        }
        response.topics(&topic_offsets, |it, &(index, found)| {
            let (offset, time) = found.unwrap_or((-1, -1));
            it.i32(index).i16(found.err().map_or(0, ErrorCode::code)).i64(time).i64(offset);
        });
        Some(())
    }

    fn metadata(&self, request: &mut Reader<'_>, response: &mut Writer) -> Option<()> {
        response.i32(1).i32(1).string("127.0.0.1").i32(self.port).i16(-1).i32(1);
        let topics = if request.0.starts_with(&[0xff]) {
            Vec::new()
        } else {
            request.list(Reader::string)?
        };
        response.count(topics.len());
        for topic in topics {
            if !is_topic(&topic) {
                response.i16(INVALID_TOPIC_EXCEPTION).string(&topic).put([0]).count(0);
                continue;
            }
            response.i16(0).string(&topic).put([0]).i32(PARTITIONS);
            for partition in 0..PARTITIONS {
                response.i16(0).i32(partition).i32(1).i32(1).i32(1).i32(1).i32(1);
            }
        }
        Some(())
    }

    /// Handles one request after the other, until the client disconnects or sends an invalid one.
    async fn serve(&self, mut client: TcpStream) -> Option<()> {
        // [
        let mut connection = ProducerConnection::new();
        // ]
        loop {
            let length =
                client.read_u32().await.ok().filter(|it| *it <= 100 << 20)?.try_into().ok()?;
            let mut bytes = vec![0; length];
            client.read_exact(&mut bytes).await.ok()?;
            let mut request = Reader(&bytes);
            let (api, version) = (request.i16()?, request.i16()?);
            let mut response = Writer::default();
            response.i32(request.i32()?);
            request.string()?;
            match api {
                0 => {
                    // A client takes a response that it does not expect for an error.
                    if !self.produce(&mut connection, &mut request, &mut response).await? {
                        continue;
                    }
                }
                1 => self.fetch(&mut request, &mut response).await?,
                2 => self.list_offsets(&mut request, &mut response).await?,
                3 => self.metadata(&mut request, &mut response)?,
                18 => {
                    // A client that sent a newer version gets `UNSUPPORTED_VERSION`, and retries.
                    response.i16(if version == 0 { 0 } else { 35 }).count(API_VERSIONS.len());
                    API_VERSIONS.iter().flatten().for_each(|&value| {
                        response.i16(value);
                    });
                }
                // [
                22 => {
                    let id = self.next_producer_id.fetch_add(1, Ordering::Relaxed);
                    response.i32(0).i16(0).i64(id).i16(0);
                }
                // ]
                _ => return None,
            }
            let length = response.0.len().try_into().ok()?;
            client.write_i32(length).await.ok()?;
            client.write_all(&response.0).await.ok()?;
        }
    }
}

// [
/// Pairs each partition with its topic name. These versions have no topic ids.
fn by_name<T: Copy>(topics: &wire::Topics<T>) -> impl Iterator<Item = (TopicId, &str, T)> {
    topics.iter().flat_map(|(name, items)| items.iter().map(|&it| (TopicId::ZERO, &**name, it)))
}
// ]

#[tokio::main]
async fn main() -> io::Result<()> {
    // [
    // The crate reports the mistakes of a host only in this log.
    tracing_subscriber::fmt().with_writer(io::stderr).log_internal_errors(false).init();
    // ]
    let mut arguments = std::env::args().skip(1);
    let directory = arguments.next().unwrap_or_default();
    let ports: Vec<u16> = arguments.filter_map(|port| port.parse().ok()).collect();
    let Some((&port, &advertised)) = ports.first().zip(ports.last()) else {
        return Err(io::Error::new(ErrorKind::InvalidInput, "objects DIRECTORY PORT"));
    };
    let store = Store(directory.into());
    std::fs::create_dir_all(&store.0)?;
    run(TcpListener::bind(("127.0.0.1", port)).await?, store, advertised).await
}

async fn run(listener: TcpListener, store: Store, advertised: u16) -> io::Result<()> {
    // [
    // Each broker start claims a block of producer ids, so that none is assigned twice.
    let previous_starts = store.list("start-")?.len();
    store.put_if_absent(&format!("start-{previous_starts}"), &[])?;
    let first_id = i64::try_from(previous_starts).unwrap_or(i64::MAX) << 32;
    // ]
    let broker = Arc::new(Broker {
        port: advertised.into(),
        store,
        logs: SyncMutex::default(),
        append_signal: watch::Sender::new(()),
        // [
        next_producer_id: AtomicI64::new(first_id),
        sessions: FetchCache::new(CacheConfig::default()).into(),
        clock: SystemClock::new(),
        // ]
    });
    println!("listening on {}", listener.local_addr()?);
    loop {
        let (client, _) = listener.accept().await?;
        let broker = Arc::clone(&broker);
        tokio::spawn(async move { broker.serve(client).await });
    }
}
