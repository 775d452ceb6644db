//! The object store, and the partition logs that are stored in it.
//!
//! The bracket comments enclose the lines that add idempotent producers: see `main.rs`.

// [
use kafka_coordination::producer::{
    FirstSequence, Origin, ProducerAppendError, ProducerConfig, ProducerEntry, ProducerStates,
    ProducerVerdict, RecordBatch,
};
use kafka_coordination::{ErrorCode, Timestamp};
// ]
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use tokio::sync::watch;

const CORRUPT_MESSAGE: i16 = 2;
pub(crate) const UNKNOWN_TOPIC_OR_PARTITION: i16 = 3;

/// A client's connection. It closes when this value becomes `true`.
pub(crate) type Connection = watch::Sender<bool>;

/// An object store in a directory. A put is atomic, and fails if the name exists. Its calls block,
/// so the broker makes them in `block_in_place`.
pub(crate) struct Store(pub(crate) PathBuf);

impl Store {
    pub(crate) fn put_if_absent(&self, name: &str, object: &[u8]) -> io::Result<()> {
        // A crash can leave this name as a link to a stored object, so it must never be used again.
        let temporary = self.0.join(format!("draft-{:032x}", rand::random::<u128>()));
        let result = std::fs::write(&temporary, object)
            .and_then(|()| std::fs::hard_link(&temporary, self.0.join(name)));
        // A file that stays does no harm, and must not make a stored object look like a failure.
        _ = std::fs::remove_file(&temporary);
        result
    }

    pub(crate) fn get(&self, name: &str) -> io::Result<Vec<u8>> {
        std::fs::read(self.0.join(name))
    }

    pub(crate) fn list(&self, prefix: &str) -> io::Result<Vec<String>> {
        let names = std::fs::read_dir(&self.0)?.map(|entry| Ok(entry?.file_name()));
        let mut names = names.collect::<io::Result<Vec<_>>>()?;
        names.sort();
        let names = names.into_iter().filter_map(|name| name.into_string().ok());
        Ok(names.filter(|name| name.starts_with(prefix)).collect())
    }
}

/// The log of a partition.
pub(crate) struct Log {
    topic: String,
    partition: i32,
    prefix: String,
    pub(crate) end: i64,
    /// Object names, keyed by the last offset of their batch plus one.
    objects: BTreeMap<i64, String>,
    // [
    producers: ProducerStates,
    /// The connections that have sent a batch, whether it was stored or not.
    connections: Vec<Connection>,
    // ]
}

/// Returns the name of a batch's object. The names of a log sort by offset.
fn object_name(prefix: &str, base_offset: i64) -> String {
    format!("{prefix}{base_offset:020}")
}

impl Log {
    pub(crate) fn open(store: &Store, topic: &str, partition: i32) -> io::Result<Self> {
        let prefix = format!("{topic}-{partition}-");
        let (mut end, mut objects) = (0, BTreeMap::new());
        // [
        let mut producers = BTreeMap::new();
        // ]
        // The prefix of partition 1 of topic `a` also matches the objects of a topic `a-1`.
        let name_length = object_name(&prefix, 0).len();
        for name in store.list(&prefix)?.into_iter().filter(|it| it.len() == name_length) {
            let object = store.get(&name)?;
            end += record_count(&object).ok_or(ErrorKind::InvalidData)?;
            objects.insert(end, name);
            // [
            if let Some((id, entry)) =
                object.get(batch_size(&object)..).and_then(<[u8]>::split_first_chunk)
            {
                let entry = ProducerEntry::from_bytes(entry).map_err(io::Error::other)?;
                producers.insert(i64::from_be_bytes(*id), entry);
            }
            // ]
        }
        // [
        // `Any` is safe because `reject_for_missing_partition` closes the connection.
        let config = ProducerConfig::recommended().with_first_sequence(FirstSequence::Any);
        let config = config.with_hash_seed(rand::random());
        let mut producers =
            ProducerStates::with_producers(config, producers).map_err(io::Error::other)?;
        producers.set_map_end_offset(end);
        let connections = Vec::new();
        // ]
        Ok(Self {
            topic: topic.to_owned(),
            partition,
            prefix,
            end,
            objects,
            producers,
            connections,
        })
    }

    /// Appends a batch. Returns its base offset, or an error code. If it fails, the caller closes
    /// the connection.
    pub(crate) fn append(
        &mut self,
        store: &Store,
        connection: &Connection,
        mut batch: Vec<u8>,
        now: Timestamp,
    ) -> io::Result<Result<i64, i16>> {
        // [
        // A reload has closed the connection while this batch waited for the log's lock.
        if *connection.borrow() {
            return Err(ErrorKind::ConnectionAborted.into());
        }
        self.connections.retain(|it| !it.is_closed() && !it.same_channel(connection));
        self.connections.push(connection.clone());
        // ]
        let base_offset = self.end;
        let Some(count) = record_count(&batch) else { return Ok(Err(CORRUPT_MESSAGE)) };
        // [
        let header = RecordBatch::read(&batch).and_then(|batch| {
            batch.check_checksum()?;
            batch.check_from_client()?;
            Ok((batch.producer_batch_at(base_offset)?, batch.header().is_control))
        });
        let header = match header {
            // Consumers would take it for a marker. `push` rejects it only if it has a producer id.
            Ok((_, true)) => return Ok(Err(ErrorCode::InvalidRecord.code())),
            Ok((header, false)) => header,
            Err(error) => return Ok(Err(error.code().code())),
        };
        if let Err(error) = self.producers.check_order(&header, now) {
            return reject(error);
        }
        let mut append = self.producers.append(Origin::Client);
        match append.push(&header) {
            Ok(ProducerVerdict::Duplicate(original)) => return Ok(Ok(original.first_offset())),
            Ok(_) => {}
            Err(error) => return reject(error),
        }
        // ]
        batch.splice(..8, base_offset.to_be_bytes());
        // [
        for (id, entry) in append.staged() {
            batch.extend(id.to_be_bytes());
            batch.extend(entry.to_bytes());
        }
        // ]
        let name = object_name(&self.prefix, base_offset);
        if let Err(error) = store.put_if_absent(&name, &batch) {
            // [
            if error.kind() == ErrorKind::StorageFull {
                // Nothing was written. This is Kafka's code for a storage error in `Produce` v3.
                return reject(self.producers.refuse(&header, ErrorCode::NotLeaderOrFollower, now));
            }
            // ]
            // Another broker has written the object, or this put has, despite its error. Should the
            // reload fail too, the next put finds the name taken.
            // [
            drop(append);
            // The new state does not know the refusals of this one, so a producer's later batch
            // could overtake its refused one. On a new connection it sends them all, in order.
            for connection in self.connections.drain(..) {
                connection.send_replace(true);
            }
            // ]
            *self = Self::open(store, &self.topic, self.partition)?;
            return Err(error);
        }
        // [
        append.commit(now);
        // ]
        self.end += count;
        self.objects.insert(self.end, name);
        Ok(Ok(base_offset))
    }

    /// Reads the batch that contains `offset`. Returns no bytes if there is none.
    pub(crate) fn read(&self, store: &Store, offset: i64) -> io::Result<Vec<u8>> {
        let Some((_, name)) = self.objects.range(offset + 1..).next() else {
            return Ok(Vec::new());
        };
        let mut object = store.get(name)?;
        // [
        object.truncate(batch_size(&object));
        // ]
        Ok(object)
    }
}

fn record_count(batch: &[u8]) -> Option<i64> {
    let last_offset_delta: [u8; 4] = batch.get(23..27)?.try_into().ok()?;
    Some(i64::from(i32::from_be_bytes(last_offset_delta)) + 1)
}

/// The result of a batch for a partition that the broker does not have, as in [`Log::append`].
pub(crate) fn reject_for_missing_partition(batch: &[u8]) -> io::Result<Result<i64, i16>> {
    // [
    // No state could keep the producer's next batch from overtaking this one.
    if RecordBatch::read(batch).is_ok_and(|it| it.header().producer_id >= 0) {
        return Err(ErrorKind::NotFound.into());
    }
    // ]
    Ok(Err(UNKNOWN_TOPIC_OR_PARTITION))
}

// [
/// The result of a batch that is not stored.
fn reject(error: ProducerAppendError) -> io::Result<Result<i64, i16>> {
    match error {
        // The log has no room to remember the refusal, so the next batch could overtake this one.
        ProducerAppendError::TooManyRefusals { .. } => Err(io::Error::other(error)),
        _ => Ok(Err(error.code().code())),
    }
}

/// The size of an object's batch, without the producer's entry that may follow it.
fn batch_size(object: &[u8]) -> usize {
    RecordBatch::read_first(object).map_or(0, |(batch, _)| batch.bytes().len())
}
// ]
