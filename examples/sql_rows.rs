//! Producer state as rows of an SQL database that several nodes share. It validates a batch against
//! one producer's entry with [`judge`], and updates the entry with [`ProducerEntry::apply`], without
//! `ProducerStates`. Its guide is `docs/shared-storage.md`.
//!
//! It follows the steps of `docs/modules/producer.md`, with these differences:
//!
//! - Of step 2, only the `ProducerConnection` remains, and step 3 falls away: no node has state
//!   to load, and every node may write to every partition.
//! - In step 5, `judge` takes the place of `begin_write`. A batch and its producer's entry are written
//!   in one database transaction, so a crash keeps both or neither. After its commit, this host
//!   confirms the batch's receipt itself.
//!
//! It has no sockets and no timer. Your broker begins each request on its `ProducerConnection`, and passes
//! its batches to [`produce`] in their order, and calls [`expire`] every ten minutes. Transactional batches are rejected.
//!
//! `cargo run --example sql_rows --features codecs`

use core::error::Error;
use kafka_coordination::codecs::Codecs;
use kafka_coordination::producer::{
    Attempt, BatchHeader, BatchWindow, CachedBatch, Circumstances, ClientRequest, LogError,
    LogValidator, Origin, ProducerAppendError, ProducerBatch, ProducerConnection, ProducerEntry,
    ProducerVerdict, RecordBatch, RecordBatchError, compare, decrement, encode_records, judge,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicId, TopicPartition};
use rusqlite::Error::FromSqlConversionFailure;
use rusqlite::TransactionBehavior::Immediate;
use rusqlite::types::Type;
use rusqlite::{Connection, OptionalExtension, Transaction, params};
use std::path::{Path, PathBuf};

/// A partition is a row of `log`, which has its end offset also after retention has deleted all its
/// batches. A topic that is created again needs new log ids, or it would get the old producers.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS log (id BIGINT PRIMARY KEY, end_offset BIGINT);
    CREATE TABLE IF NOT EXISTS batch (
        log BIGINT, base_offset BIGINT, last_offset BIGINT, bytes BYTEA,
        PRIMARY KEY (log, base_offset)
    );
    CREATE TABLE IF NOT EXISTS producer (
        log BIGINT, id BIGINT, entry BYTEA, append_time BIGINT, transaction_offset BIGINT,
        PRIMARY KEY (log, id)
    );
    CREATE TABLE IF NOT EXISTS next_id (name TEXT PRIMARY KEY, id BIGINT);
    INSERT INTO next_id VALUES ('producer', 0) ON CONFLICT DO NOTHING;
";

/// How long an idle producer is kept: a day, as in Kafka.
const EXPIRATION_MS: i64 = 86_400_000;

/// A batch that is in the log. Both variants get a response with success.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stored {
    New { base_offset: i64 },
    Duplicate { base_offset: i64 },
}

/// The error in the response for a batch.
#[derive(Debug, PartialEq, Eq)]
struct Failure(ErrorCode);

impl From<RecordBatchError> for Failure {
    fn from(error: RecordBatchError) -> Self {
        Self(error.code())
    }
}

impl From<LogError> for Failure {
    fn from(error: LogError) -> Self {
        Self(error.code())
    }
}

impl From<rusqlite::Error> for Failure {
    /// The transaction is rolled back, so the batch is not stored. Clients retry after this code.
    fn from(error: rusqlite::Error) -> Self {
        eprintln!("a batch cannot be written: {error}");
        Self(ErrorCode::KafkaStorageError)
    }
}

/// Handles `InitProducerId`, whose epoch is 0. The counter is stored before the id is returned.
fn new_producer_id(database: &mut Connection) -> rusqlite::Result<i64> {
    let transaction = database.transaction_with_behavior(Immediate)?;
    let update = "UPDATE next_id SET id = id + 1 WHERE name = 'producer' RETURNING id - 1";
    let id = transaction.query_one(update, [], |row| row.get(0))?;
    transaction.commit()?;
    Ok(id)
}

/// Handles one partition of a `Produce` request. `log` is its id, or `None` for an unknown partition.
/// `now` is the wall clock. **The connection of `request` lives as long as its socket**: with a new one for
/// each request, a batch overtakes a failed one, whose records are lost.
fn produce(
    database: &mut Connection,
    request: &mut ClientRequest<'_>,
    partition: &TopicPartition,
    log: Option<i64>,
    bytes: Vec<u8>,
    now: Timestamp,
) -> Result<Stored, Failure> {
    let batch = request.check(TopicId::ZERO, Some(&partition.topic), partition.partition, bytes)?;
    let log = log.ok_or(Failure(ErrorCode::UnknownTopicOrPartition))?;
    // Each topic has Kafka's default config.
    let mut batch = batch.validate_with(&LogValidator::default(), now, &mut Codecs::default())?;
    // An immediate transaction waits for other writers before it reads, and so sees their entries.
    let transaction = database.transaction_with_behavior(Immediate)?;
    let stored = append(&transaction, log, &batch.records(), batch.attempt(), now)?;
    if let Err(error) = transaction.commit() {
        // From this code clients learn that the batch may be stored.
        eprintln!("the outcome of a commit is unknown: {error}");
        return Err(Failure(ErrorCode::RequestTimedOut));
    }
    batch.take_receipt().confirm();
    Ok(stored)
}

/// Validates a batch, and writes it with its producer's entry. `transaction` holds the log's lock.
fn append(
    transaction: &Transaction<'_>,
    log: i64,
    records: &RecordBatch<'_>,
    attempt: Attempt,
    now: Timestamp,
) -> Result<Stored, Failure> {
    let Some(base_offset) = log_end_offset(transaction, log)? else {
        return Err(Failure(ErrorCode::UnknownTopicOrPartition));
    };
    let batch = records.producer_batch_at(base_offset)?;
    let mut entry = read_producer(transaction, log, batch.producer_id)?;
    match judge(&entry, &batch, &Circumstances::new(Origin::Client(attempt))) {
        Err(error) => return Err(Failure(error_code(error, &entry, &batch))),
        Ok(ProducerVerdict::Duplicate(original)) => {
            return Ok(Stored::Duplicate { base_offset: original.first_offset() });
        }
        Ok(ProducerVerdict::NoProducer) => {}
        Ok(ProducerVerdict::New) => {
            // The result matters only for transactions.
            _ = entry.apply(&batch);
            write_producer(transaction, log, batch.producer_id, &entry, now)?;
        }
    }
    write_batch(transaction, log, &batch, records.bytes())?;
    Ok(Stored::New { base_offset })
}

/// Returns `None` if the log is missing.
fn log_end_offset(database: &Connection, log: i64) -> rusqlite::Result<Option<i64>> {
    let mut select = database.prepare_cached("SELECT end_offset FROM log WHERE id = ?")?;
    select.query_one([log], |row| row.get(0)).optional()
}

fn read_producer(database: &Connection, log: i64, id: i64) -> rusqlite::Result<ProducerEntry> {
    let entry = database
        .prepare_cached("SELECT entry FROM producer WHERE log = ? AND id = ?")?
        .query_one([log, id], |row| {
            let bytes = row.get_ref(0)?.as_blob()?;
            ProducerEntry::from_bytes(bytes)
                .map_err(|error| FromSqlConversionFailure(0, Type::Blob, Box::new(error)))
        })
        .optional()?;
    Ok(entry.unwrap_or(ProducerEntry::UNKNOWN))
}

/// Where locks are per row, [`expire`] can delete the row after it was read, so this is an upsert.
fn write_producer(
    transaction: &Transaction<'_>,
    log: i64,
    id: i64,
    entry: &ProducerEntry,
    now: Timestamp,
) -> rusqlite::Result<()> {
    let row = params![log, id, entry.to_bytes(), now.as_millis(), entry.current_transaction()];
    transaction.prepare_cached("REPLACE INTO producer VALUES (?, ?, ?, ?, ?)")?.execute(row)?;
    Ok(())
}

/// Stores the client's bytes at the offsets of `batch`, and moves the end of the log.
fn write_batch(
    transaction: &Transaction<'_>,
    log: i64,
    batch: &ProducerBatch,
    bytes: &[u8],
) -> rusqlite::Result<()> {
    // A batch begins with its base offset, which the checksum does not cover.
    let mut stored = batch.base_offset.to_be_bytes().to_vec();
    stored.extend(bytes.iter().skip(stored.len()));
    let row = params![log, batch.base_offset, batch.last_offset, stored];
    transaction.prepare_cached("INSERT INTO batch VALUES (?, ?, ?, ?)")?.execute(row)?;
    let mut update = transaction.prepare_cached("UPDATE log SET end_offset = ? WHERE id = ?")?;
    update.execute([batch.last_offset + 1, log])?;
    Ok(())
}

/// Removes the producers that have appended nothing for a day, and have no open transaction. The
/// entry's own timestamp is that of the records, which may be old though the producer still retries.
fn expire(database: &Connection, now: Timestamp) -> rusqlite::Result<usize> {
    database.execute(
        "DELETE FROM producer WHERE append_time <= ? AND transaction_offset IS NULL",
        [now.as_millis().saturating_sub(EXPIRATION_MS)],
    )
}

/// A producer of one log, as a broker has stored it that kept no batches of its producers.
#[derive(Clone, Copy, Debug)]
struct OldProducer {
    log: i64,
    id: i64,
    epoch: i16,
    next_sequence: i32,
}

/// The offset delta of a cached batch that stands for all batches of the old broker. No batch of a
/// client has that many records, so none is taken for its duplicate.
const PLACEHOLDER_DELTA: i32 = i32::MAX;

/// Takes over the producers of an old broker, all of whose nodes have stopped. `next_producer_id` is
/// above every id that it has assigned. A producer that has a row already keeps it.
fn take_over(
    database: &mut Connection,
    next_producer_id: i64,
    producers: &[OldProducer],
    now: Timestamp,
) -> rusqlite::Result<()> {
    let transaction = database.transaction_with_behavior(Immediate)?;
    let update = "UPDATE next_id SET id = max(id, ?) WHERE name = 'producer'";
    transaction.execute(update, [next_producer_id])?;
    for old in producers {
        // A takeover that runs again must not forget the batches since the first one.
        if !read_producer(&transaction, old.log, old.id)?.is_unknown() {
            continue;
        }
        let placeholder = CachedBatch {
            last_sequence: decrement(old.next_sequence, 1),
            offset_delta: PLACEHOLDER_DELTA,
            last_offset: PLACEHOLDER_DELTA.into(),
            timestamp: now,
        };
        let window = BatchWindow::from_iter([placeholder]);
        let entry = ProducerEntry::new(old.epoch, -1, now, None, window);
        write_producer(&transaction, old.log, old.id, &entry, now)?;
    }
    transaction.commit()
}

/// The code for a rejected batch. Without [`take_over`], it is always `error.code()`.
fn error_code(
    error: ProducerAppendError,
    entry: &ProducerEntry,
    batch: &ProducerBatch,
) -> ErrorCode {
    let placeholder = entry.window().oldest().filter(|it| it.offset_delta == PLACEHOLDER_DELTA);
    let is_old_retry = matches!(error, ProducerAppendError::OutOfOrder { .. })
        && placeholder.is_some_and(|it| compare(batch.last_sequence(), it.last_sequence).is_le());
    // The old broker has stored it. After `OutOfOrder`, a client would fail or store it again.
    if is_old_retry { ErrorCode::DuplicateSequenceNumber } else { error.code() }
}

fn create_log(database: &Connection, log: i64, end_offset: i64) -> rusqlite::Result<()> {
    database.execute("INSERT INTO log VALUES (?, ?)", [log, end_offset])?;
    Ok(())
}

/// Returns the base offset and the last offset of each batch of a log.
fn read_log(database: &Connection, log: i64) -> rusqlite::Result<Vec<(i64, i64)>> {
    database
        .prepare("SELECT base_offset, last_offset FROM batch WHERE log = ? ORDER BY base_offset")?
        .query_map([log], |row| Ok((row.get(0)?, row.get(1)?)))?
        .collect()
}

fn open(path: &Path) -> rusqlite::Result<Connection> {
    let database = Connection::open(path)?;
    // A commit removes the journal. Unless that is synced too, a power failure can undo the commit.
    database.pragma_update(None, "synchronous", "EXTRA")?;
    database.execute_batch(SCHEMA)?;
    Ok(database)
}

/// A temporary database file.
struct TempDatabase(PathBuf);

impl TempDatabase {
    fn new(name: &str) -> Self {
        let name = format!("kafka-coordination-{name}-{}.sqlite", std::process::id());
        let file = Self(std::env::temp_dir().join(name));
        file.remove();
        file
    }

    fn remove(&self) {
        for suffix in ["", "-journal"] {
            let mut name = self.0.clone().into_os_string();
            name.push(suffix);
            // The file may not exist.
            let _ = std::fs::remove_file(name);
        }
    }
}

impl Drop for TempDatabase {
    fn drop(&mut self) {
        self.remove();
    }
}

/// A batch of ten records from 1970, as a client sends it.
fn client_batch(
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
) -> Result<Vec<u8>, RecordBatchError> {
    let header = BatchHeader::new(Timestamp::from_millis(0));
    let header = BatchHeader { producer_id, producer_epoch, base_sequence, ..header };
    encode_records(header, [(&b"key"[..], Some(&b"value"[..])); 10])
}

fn main() -> Result<(), Box<dyn Error>> {
    const LOG: i64 = 1;
    let now = Timestamp::from_millis(1_700_000_000_000);
    let file = TempDatabase::new("sql-rows");
    let (mut node, mut other_node) = (open(&file.0)?, open(&file.0)?);
    // Each node has one connection to a client.
    let (mut client, mut other_client) = (ProducerConnection::new(), ProducerConnection::new());
    let orders = TopicPartition::new("orders", 0);
    let send =
        |what: &str, node: &mut Connection, client: &mut ProducerConnection, id, base_sequence| {
            let bytes = client_batch(id, 0, base_sequence)?;
            let request = &mut client.begin_request(12)?;
            println!("{what:<34}{:?}", produce(node, request, &orders, Some(LOG), bytes, now));
            Ok::<(), Box<dyn Error>>(())
        };

    let id = new_producer_id(&mut node)?;
    send("first batch, before its topic", &mut node, &mut client, id, 0)?;
    create_log(&node, LOG, 0)?;
    send("second batch, must not overtake", &mut node, &mut client, id, 10)?;
    send("first batch, sent again", &mut node, &mut client, id, 0)?;
    println!("producers that expire now         {}", expire(&node, now)?);
    send("the same, sent to another node", &mut other_node, &mut other_client, id, 0)?;
    send("third batch, second missing", &mut other_node, &mut other_client, id, 20)?;

    let old = OldProducer { log: LOG, id: 7, epoch: 0, next_sequence: 50 };
    take_over(&mut node, old.id + 1, &[old], now)?;
    send("taken over: a retry", &mut node, &mut client, old.id, 40)?;
    send("taken over: the next batch", &mut node, &mut client, old.id, 50)?;

    println!("the log has the offsets           {:?}", read_log(&node, LOG)?);
    let later = Timestamp::from_millis(now.as_millis() + EXPIRATION_MS);
    println!("producers that expire after a day {}", expire(&node, later)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use core::sync::atomic::{AtomicBool, Ordering};
    use kafka_coordination::producer::increment;
    use std::thread;

    const LOG: i64 = 1;
    const PRODUCER: i64 = 7;
    const NOW: Timestamp = Timestamp::from_millis(1_700_000_000_000);
    const OUT_OF_ORDER: Outcome = Err(Failure(ErrorCode::OutOfOrderSequenceNumber));
    const OLD_RETRY: Outcome = Err(Failure(ErrorCode::DuplicateSequenceNumber));
    const HELD: Outcome = Err(Failure(ErrorCode::NotEnoughReplicas));

    type Outcome = Result<Stored, Failure>;

    fn database_at(path: &Path) -> Connection {
        let database = open(path).unwrap();
        create_log(&database, LOG, 0).unwrap();
        database
    }

    fn database() -> Connection {
        database_at(Path::new(":memory:"))
    }

    fn send_on(
        database: &mut Connection,
        client: &mut ProducerConnection,
        bytes: Vec<u8>,
    ) -> Outcome {
        let request = &mut client.begin_request(12).unwrap();
        produce(database, request, &TopicPartition::new("orders", 0), Some(LOG), bytes, NOW)
    }

    fn batch(base_sequence: i32) -> Vec<u8> {
        client_batch(PRODUCER, 0, base_sequence).unwrap()
    }

    /// Sends a batch on a new connection.
    fn send_bytes(database: &mut Connection, log: i64, bytes: &[u8]) -> Outcome {
        let partition = TopicPartition::new("orders", 0);
        produce(
            database,
            &mut ProducerConnection::new().begin_request(12).unwrap(),
            &partition,
            Some(log),
            bytes.to_vec(),
            NOW,
        )
    }

    fn send(database: &mut Connection, epoch: i16, base_sequence: i32) -> Outcome {
        send_bytes(database, LOG, &client_batch(PRODUCER, epoch, base_sequence).unwrap())
    }

    /// Appends a batch of epoch 0, and leaves its transaction open.
    fn begin_send(database: &mut Connection, base_sequence: i32) -> Transaction<'_> {
        let mut client = ProducerConnection::new();
        let mut request = client.begin_request(12).unwrap();
        let batch = request.check(TopicId::ZERO, Some("orders"), 0, batch(base_sequence)).unwrap();
        let batch = batch.validate(&LogValidator::default(), NOW, &mut |_, _| None).unwrap();
        let transaction = database.transaction_with_behavior(Immediate).unwrap();
        let stored = append(&transaction, LOG, &batch.records(), batch.attempt(), NOW);
        assert!(matches!(stored, Ok(Stored::New { .. })), "{stored:?}");
        transaction
    }

    fn take_over_at(database: &mut Connection, next_sequence: i32) {
        let old = OldProducer { log: LOG, id: PRODUCER, epoch: 3, next_sequence };
        take_over(database, 100, &[old], NOW).unwrap();
    }

    #[test]
    fn the_last_five_batches_are_duplicates_and_an_older_one_is_out_of_order() {
        let mut database = database();
        for sequence in (0..70).step_by(10) {
            let base_offset = sequence.into();
            assert_eq!(send(&mut database, 0, sequence), Ok(Stored::New { base_offset }));
        }
        let changes = database.total_changes();
        for sequence in (20..70).step_by(10) {
            let base_offset = sequence.into();
            assert_eq!(send(&mut database, 0, sequence), Ok(Stored::Duplicate { base_offset }));
        }
        assert_eq!(send(&mut database, 0, 10), OUT_OF_ORDER);
        assert_eq!(database.total_changes(), changes, "only a new batch writes");
    }

    #[test]
    fn a_higher_epoch_fences_the_lower_one_and_clears_its_batches() {
        let mut database = database();
        send(&mut database, 0, 0).unwrap();
        assert_eq!(send(&mut database, 1, 0), Ok(Stored::New { base_offset: 10 }));
        let fenced = Err(Failure(ErrorCode::InvalidProducerEpoch));
        assert_eq!(send(&mut database, 0, 0), fenced);
    }

    #[test]
    fn each_log_has_its_own_producer_state() {
        let mut database = database();
        send(&mut database, 0, 0).unwrap();
        create_log(&database, LOG + 1, 0).unwrap();
        let other = send_bytes(&mut database, LOG + 1, &client_batch(PRODUCER, 0, 0).unwrap());
        assert_eq!(other, Ok(Stored::New { base_offset: 0 }));
    }

    #[test]
    fn a_batch_is_stored_as_sent_at_the_end_of_a_log_that_retention_has_emptied() {
        let mut database = database();
        let sent = client_batch(-1, -1, -1).unwrap();
        send_bytes(&mut database, LOG, &sent).unwrap();
        database.execute("DELETE FROM batch", []).unwrap();
        assert_eq!(send_bytes(&mut database, LOG, &sent), Ok(Stored::New { base_offset: 10 }));
        let stored: Vec<u8> =
            database.query_one("SELECT bytes FROM batch", [], |row| row.get(0)).unwrap();
        assert_eq!(RecordBatch::read(&stored).unwrap().header().base_offset, 10);
        assert_eq!(stored[8..], sent[8..]);
    }

    #[test]
    fn invalid_batches_and_transactional_ones_are_rejected() {
        let mut database = database();
        let mut corrupt = client_batch(PRODUCER, 0, 0).unwrap();
        let header = *RecordBatch::read(&corrupt).unwrap().header();
        *corrupt.last_mut().unwrap() ^= 1;
        let encode = |header| encode_records(header, [(&b"key"[..], None)]).unwrap();
        let control = BatchHeader { is_control: true, ..BatchHeader::new(NOW) };
        for (bytes, code) in [
            (corrupt, ErrorCode::CorruptMessage),
            (encode(BatchHeader { base_offset: 1, ..header }), ErrorCode::InvalidRecord),
            (encode(control), ErrorCode::InvalidRecord),
            (encode(BatchHeader { is_transactional: true, ..header }), ErrorCode::InvalidTxnState),
        ] {
            assert_eq!(send_bytes(&mut database, LOG, &bytes), Err(Failure(code)));
        }
        assert_eq!(read_log(&database, LOG).unwrap(), []);
    }

    #[test]
    fn a_connection_goes_on_after_a_stored_or_wrong_batch_and_none_overtakes_a_damaged_one() {
        let (mut database, mut client) = (database(), ProducerConnection::new());
        let mut send = |bytes| send_on(&mut database, &mut client, bytes);
        assert_eq!(send(batch(0)), Ok(Stored::New { base_offset: 0 }));
        assert_eq!(send(batch(20)), OUT_OF_ORDER);
        assert_eq!(send(batch(0)), Ok(Stored::Duplicate { base_offset: 0 }));

        let mut damaged = client_batch(PRODUCER + 1, 0, 0).unwrap();
        *damaged.last_mut().unwrap() ^= 1;
        assert_eq!(send(damaged), Err(Failure(ErrorCode::CorruptMessage)));
        assert!(client.begin_request(12).is_err());
    }

    #[test]
    fn a_commit_syncs_the_removal_of_its_journal() {
        const EXTRA: i64 = 3;
        let file = TempDatabase::new("sync");
        let level = open(&file.0).unwrap().query_one("PRAGMA synchronous", [], |row| row.get(0));
        assert_eq!(level, Ok(EXTRA));
    }

    #[test]
    fn no_batch_overtakes_one_for_a_missing_partition() {
        let partition = TopicPartition::new("orders", 0);
        for log in [None, Some(LOG + 1)] {
            let (mut database, mut client) = (database(), ProducerConnection::new());
            let request = &mut client.begin_request(12).unwrap();
            let first = produce(&mut database, request, &partition, log, batch(0), NOW);
            assert_eq!(first, Err(Failure(ErrorCode::UnknownTopicOrPartition)));
            assert_eq!(send_on(&mut database, &mut client, batch(10)), HELD);
        }
    }

    #[test]
    fn a_failed_write_keeps_no_entry_and_no_batch_overtakes_it() {
        let (mut database, mut client) = (database(), ProducerConnection::new());
        let fail =
            "CREATE TRIGGER disk BEFORE INSERT ON batch BEGIN SELECT raise(FAIL, 'full'); END";
        database.execute(fail, []).unwrap();
        let first = send_on(&mut database, &mut client, batch(0));
        assert_eq!(first, Err(Failure(ErrorCode::KafkaStorageError)));
        database.execute("DROP TRIGGER disk", []).unwrap();
        let next = [10, 0].map(|it| send_on(&mut database, &mut client, batch(it)));
        assert_eq!(next, [HELD, Ok(Stored::New { base_offset: 0 })]);
    }

    #[test]
    fn a_failed_commit_times_out_and_no_batch_overtakes_it() {
        let (mut database, mut client) = (database(), ProducerConnection::new());
        let fail_at_commit = "
            PRAGMA foreign_keys = ON;
            CREATE TABLE orphan (log BIGINT REFERENCES log DEFERRABLE INITIALLY DEFERRED);
            CREATE TRIGGER disk AFTER INSERT ON batch BEGIN INSERT INTO orphan VALUES (-1); END;
        ";
        database.execute_batch(fail_at_commit).unwrap();
        let first = send_on(&mut database, &mut client, batch(0));
        assert_eq!(first, Err(Failure(ErrorCode::RequestTimedOut)));
        database.execute("DROP TRIGGER disk", []).unwrap();
        let next = [10, 0].map(|it| send_on(&mut database, &mut client, batch(it)));
        assert_eq!(next, [HELD, Ok(Stored::New { base_offset: 0 })]);
    }

    #[test]
    fn a_crash_repeats_no_producer_id_and_a_batch_that_it_lost_is_appended_on_retry() {
        let file = TempDatabase::new("crash");
        let mut database = database_at(&file.0);
        let first_id = new_producer_id(&mut database).unwrap();
        send(&mut database, 0, 0).unwrap();
        drop(begin_send(&mut database, 10));
        drop(database);

        let mut database = open(&file.0).unwrap();
        assert!(new_producer_id(&mut database).unwrap() > first_id);
        assert_eq!(read_log(&database, LOG).unwrap(), [(0, 9)]);
        assert_eq!(send(&mut database, 0, 10), Ok(Stored::New { base_offset: 10 }));
        assert_eq!(send(&mut database, 0, 0), Ok(Stored::Duplicate { base_offset: 0 }));
    }

    #[test]
    fn a_producer_of_old_records_expires_a_day_after_its_append_and_may_then_go_on() {
        let (mut database, mut client) = (database(), ProducerConnection::new());
        let after = |ms| Timestamp::from_millis(NOW.as_millis() + ms);
        send_on(&mut database, &mut client, batch(0)).unwrap();
        assert_eq!(expire(&database, after(EXPIRATION_MS - 1)), Ok(0));
        assert_eq!(send(&mut database, 0, 0), Ok(Stored::Duplicate { base_offset: 0 }));
        assert_eq!(expire(&database, after(EXPIRATION_MS)), Ok(1));
        let next = send_on(&mut database, &mut client, batch(10));
        assert_eq!(next, Ok(Stored::New { base_offset: 10 }));
    }

    #[test]
    fn of_two_connections_that_race_with_one_batch_the_second_waits_and_finds_the_duplicate() {
        static IS_WAITING: AtomicBool = AtomicBool::new(false);
        fn wait(_attempts: i32) -> bool {
            IS_WAITING.store(true, Ordering::SeqCst);
            thread::yield_now();
            true
        }
        let file = TempDatabase::new("race");
        let mut first = database_at(&file.0);
        // The producer has no row in the first round, and has one in the second.
        for sequence in [0, 10] {
            let mut second = open(&file.0).unwrap();
            second.busy_handler(Some(wait)).unwrap();
            IS_WAITING.store(false, Ordering::SeqCst);
            let transaction = begin_send(&mut first, sequence);
            let retry = thread::spawn(move || send(&mut second, 0, sequence));
            while !IS_WAITING.load(Ordering::SeqCst) && !retry.is_finished() {
                thread::yield_now();
            }
            transaction.commit().unwrap();
            let base_offset = sequence.into();
            assert_eq!(retry.join().unwrap(), Ok(Stored::Duplicate { base_offset }));
        }
        assert_eq!(read_log(&first, LOG).unwrap(), [(0, 9), (10, 19)]);
    }

    #[test]
    fn after_a_takeover_only_the_next_batch_is_stored_and_older_retries_are_duplicates() {
        // The sequences wrap around before, at and after the takeover.
        for next in [50, 5, 0, i32::MAX - 15] {
            let mut database = database();
            take_over_at(&mut database, next);
            let fenced = Err(Failure(ErrorCode::InvalidProducerEpoch));
            assert_eq!(send(&mut database, 2, decrement(next, 10)), fenced);
            assert_eq!(send(&mut database, 3, increment(next, 10)), OUT_OF_ORDER, "a gap");
            assert_eq!(send(&mut database, 3, decrement(next, 9)), OUT_OF_ORDER, "one new record");
            for distance in (0..50).step_by(10) {
                assert_eq!(send(&mut database, 3, decrement(next, 10)), OLD_RETRY);
                assert_eq!(send(&mut database, 3, decrement(next, 50)), OLD_RETRY);
                let stored = send(&mut database, 3, increment(next, distance));
                assert_eq!(stored, Ok(Stored::New { base_offset: distance.into() }));
            }
            // With five later batches stored, no client has this one in flight.
            assert_eq!(send(&mut database, 3, decrement(next, 10)), OUT_OF_ORDER);
        }
    }

    #[test]
    fn a_takeover_repeats_no_producer_id_and_changes_nothing_when_it_runs_again() {
        let mut database = database();
        take_over_at(&mut database, 50);
        assert_eq!(new_producer_id(&mut database), Ok(100));
        send(&mut database, 3, 50).unwrap();
        take_over_at(&mut database, 50);
        assert_eq!(new_producer_id(&mut database), Ok(101));
        assert_eq!(send(&mut database, 3, 50), Ok(Stored::Duplicate { base_offset: 0 }));
    }
}
