//! Producer state as rows of an SQL database. It validates a batch against one producer's entry
//! with [`judge`], and updates the entry with [`ProducerEntry::apply`], without `ProducerStates`.
//!
//! A broker that keeps its log in tables needs no snapshots and no replay: the batch and its
//! producer's entry are written in one database transaction, so a crash keeps both or neither.
//!
//! `cargo run --example sql_rows`

use kafka_coordination::Timestamp;
use kafka_coordination::producer::{
    Circumstances, Content, Origin, ProducerAppendError, ProducerBatch, ProducerEntry,
    ProducerVerdict, judge,
};
use rusqlite::Error::FromSqlConversionFailure;
use rusqlite::types::Type;
use rusqlite::{Connection, OptionalExtension, Transaction, params};
use std::path::{Path, PathBuf};

/// The tables of the log and its producer state. An entry's last timestamp and the first offset of
/// its open transaction also have their own columns, which [`expire`] queries.
const SCHEMA: &str = "
    CREATE TABLE IF NOT EXISTS batch (
        log INTEGER, base_offset INTEGER, last_offset INTEGER, records BLOB,
        PRIMARY KEY (log, base_offset)
    );
    CREATE TABLE IF NOT EXISTS producer (
        log INTEGER, id INTEGER, entry BLOB, last_timestamp INTEGER, transaction_offset INTEGER,
        PRIMARY KEY (log, id)
    );
";

/// A produced batch: the header fields, and records that are never parsed.
#[derive(Clone, Copy, Debug)]
struct ProduceRequest {
    producer_id: i64,
    producer_epoch: i16,
    base_sequence: i32,
    count: i32,
    timestamp: i64,
    records: &'static str,
}

/// The response to the client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProduceResult {
    Written { base_offset: i64 },
    WrittenBefore { base_offset: i64 },
    Refused(ProducerAppendError),
}

/// Appends a batch in its own database transaction.
fn append(
    database: &mut Connection,
    log: i64,
    batch: &ProduceRequest,
) -> rusqlite::Result<ProduceResult> {
    let transaction = database.transaction()?;
    let response = append_within(&transaction, log, batch)?;
    transaction.commit()?;
    Ok(response)
}

/// Reads the producer's row, validates the batch, and writes the batch and the row.
fn append_within(
    transaction: &Transaction<'_>,
    log: i64,
    produce: &ProduceRequest,
) -> rusqlite::Result<ProduceResult> {
    let base_offset = log_end_offset(transaction, log)?;
    let batch = ProducerBatch {
        producer_id: produce.producer_id,
        producer_epoch: produce.producer_epoch,
        base_offset,
        last_offset: base_offset + i64::from(produce.count) - 1,
        content: Content::Data {
            base_sequence: produce.base_sequence,
            max_timestamp: Timestamp::from_millis(produce.timestamp),
            is_transactional: false,
        },
        position: None,
    };
    let mut entry = read_producer(transaction, log, batch.producer_id)?;
    let verdict = match judge(&entry, &batch, &Circumstances::new(Origin::Client)) {
        Ok(verdict) => verdict,
        Err(error) => return Ok(ProduceResult::Refused(error)),
    };
    match verdict {
        ProducerVerdict::Duplicate(original) => {
            return Ok(ProduceResult::WrittenBefore { base_offset: original.first_offset() });
        }
        ProducerVerdict::NoProducer => {}
        ProducerVerdict::New => {
            // `apply` returns whether the batch starts or ends a Kafka transaction. This example
            // has no transactional producers.
            let _ = entry.apply(&batch);
            write_producer(transaction, log, batch.producer_id, &entry)?;
        }
    }
    transaction.prepare_cached("INSERT INTO batch VALUES (?, ?, ?, ?)")?.execute(params![
        log,
        batch.base_offset,
        batch.last_offset,
        produce.records
    ])?;
    Ok(ProduceResult::Written { base_offset })
}

/// Returns the log end offset.
fn log_end_offset(database: &Connection, log: i64) -> rusqlite::Result<i64> {
    database
        .prepare_cached("SELECT coalesce(max(last_offset) + 1, 0) FROM batch WHERE log = ?")?
        .query_one([log], |row| row.get(0))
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

fn write_producer(
    transaction: &Transaction<'_>,
    log: i64,
    id: i64,
    entry: &ProducerEntry,
) -> rusqlite::Result<()> {
    let last_timestamp = entry.last_timestamp().as_millis();
    transaction
        .prepare_cached("REPLACE INTO producer VALUES (?, ?, ?, ?, ?)")?
        .execute(params![log, id, entry.to_bytes(), last_timestamp, entry.current_transaction()])?;
    Ok(())
}

/// Removes producers that have no open transaction and have not written after the time `cutoff`.
fn expire(database: &Connection, cutoff: Timestamp) -> rusqlite::Result<usize> {
    database.execute(
        "DELETE FROM producer WHERE last_timestamp <= ? AND transaction_offset IS NULL",
        [cutoff.as_millis()],
    )
}

/// Returns the base offset, last offset and records of each batch of a log.
fn read_log(database: &Connection, log: i64) -> rusqlite::Result<Vec<(i64, i64, String)>> {
    database
        .prepare("SELECT base_offset, last_offset, records FROM batch WHERE log = ? ORDER BY base_offset")?
        .query_map([log], |row| Ok((row.get(0)?, row.get(1)?, row.get(2)?)))?
        .collect()
}

fn open(path: &Path) -> rusqlite::Result<Connection> {
    let database = Connection::open(path)?;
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

fn main() -> rusqlite::Result<()> {
    const LOG: i64 = 1;
    let file = TempDatabase::new("sql-rows");
    let mut database = open(&file.0)?;
    let batch = |base_sequence, records| ProduceRequest {
        producer_id: 7,
        producer_epoch: 0,
        base_sequence,
        count: 10,
        timestamp: 1_700_000_000_000,
        records,
    };
    let (first, second, fourth) = (batch(0, "first"), batch(10, "second"), batch(30, "fourth"));

    println!("first batch                  {:?}", append(&mut database, LOG, &first)?);
    println!("the same, sent again         {:?}", append(&mut database, LOG, &first)?);

    let transaction = database.transaction()?;
    println!("second batch, not committed  {:?}", append_within(&transaction, LOG, &second)?);
    drop(transaction);
    drop(database);
    database = open(&file.0)?;
    println!("crash; the log holds         {:?}", read_log(&database, LOG)?);

    println!("second batch, sent again     {:?}", append(&mut database, LOG, &second)?);
    println!("and again                    {:?}", append(&mut database, LOG, &second)?);
    println!("fourth batch, third missing  {:?}", append(&mut database, LOG, &fourth)?);
    println!("the log holds                {:?}", read_log(&database, LOG)?);

    let expired = expire(&database, Timestamp::from_millis(first.timestamp))?;
    println!("forgotten after a day        {expired}");
    println!("fourth batch, unknown now    {:?}", append(&mut database, LOG, &fourth)?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: i64 = 1;

    fn produce(producer_epoch: i16, base_sequence: i32, count: i32) -> ProduceRequest {
        let timestamp = i64::from(base_sequence);
        ProduceRequest {
            producer_id: 7,
            producer_epoch,
            base_sequence,
            count,
            timestamp,
            records: "r",
        }
    }

    fn database() -> Connection {
        open(Path::new(":memory:")).unwrap()
    }

    #[test]
    fn the_last_five_batches_are_duplicates_and_an_older_one_is_out_of_order() {
        let mut database = database();
        for batch_index in 0..7 {
            let written = append(&mut database, LOG, &produce(0, 3 * batch_index, 3)).unwrap();
            assert_eq!(written, ProduceResult::Written { base_offset: i64::from(3 * batch_index) });
        }
        for batch_index in 2..7 {
            let retried = append(&mut database, LOG, &produce(0, 3 * batch_index, 3)).unwrap();
            assert_eq!(
                retried,
                ProduceResult::WrittenBefore { base_offset: i64::from(3 * batch_index) }
            );
        }
        let old = append(&mut database, LOG, &produce(0, 3, 3)).unwrap();
        assert!(matches!(
            old,
            ProduceResult::Refused(ProducerAppendError::OutOfOrder { last_sequence: 20, .. })
        ));
        assert_eq!(read_log(&database, LOG).unwrap().len(), 7);
    }

    #[test]
    fn a_higher_epoch_fences_the_lower_one_and_clears_its_batches() {
        let mut database = database();
        append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        append(&mut database, LOG, &produce(1, 0, 1)).unwrap();
        let fenced = append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        assert!(matches!(
            fenced,
            ProduceResult::Refused(ProducerAppendError::StaleEpoch { current: 1, .. })
        ));
        assert_eq!(read_producer(&database, LOG, 7).unwrap().window().len(), 1);
    }

    #[test]
    fn each_log_has_its_own_producer_state() {
        let mut database = database();
        append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        let other = append(&mut database, LOG + 1, &produce(0, 0, 3)).unwrap();
        assert_eq!(other, ProduceResult::Written { base_offset: 0 });
    }

    #[test]
    fn a_batch_lost_in_a_crash_is_appended_on_retry() {
        let file = TempDatabase::new("crash");
        let mut database = open(&file.0).unwrap();
        append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        let transaction = database.transaction().unwrap();
        let lost = append_within(&transaction, LOG, &produce(0, 3, 2)).unwrap();
        assert_eq!(lost, ProduceResult::Written { base_offset: 3 });
        drop(transaction);
        drop(database);

        let mut database = open(&file.0).unwrap();
        assert_eq!(read_log(&database, LOG).unwrap(), [(0, 2, "r".to_owned())]);
        let retried = append(&mut database, LOG, &produce(0, 3, 2)).unwrap();
        assert_eq!(retried, ProduceResult::Written { base_offset: 3 });
        let duplicate = append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        assert_eq!(duplicate, ProduceResult::WrittenBefore { base_offset: 0 });
    }

    #[test]
    fn a_producer_expires_by_its_last_timestamp() {
        let mut database = database();
        append(&mut database, LOG, &produce(0, 0, 3)).unwrap();
        assert_eq!(expire(&database, Timestamp::from_millis(-1)).unwrap(), 0);
        assert_eq!(expire(&database, Timestamp::from_millis(0)).unwrap(), 1);
        assert_eq!(read_producer(&database, LOG, 7).unwrap(), ProducerEntry::UNKNOWN);
    }
}
