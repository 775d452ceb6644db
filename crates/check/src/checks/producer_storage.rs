//! Idempotent producers through restarts and failed writes.

use super::producers::{require_duplicates, require_unknown_producer, store_and_retry};
use super::{Check, Need, hold_time, writes_did_not_fail};
use crate::client::{Batch, Connection, Log, Produced, Producer};
use crate::context::{Command, Context};
use crate::error::{Blame, Error, Result, require};
use kafka_protocol::messages::ApiKey;
use std::time::Duration;

/// Producers expire after a day, and Kafka's default retention is a week.
const TWO_DAYS: Duration = Duration::from_hours(2 * 24);

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "producer-restart-ids",
        needs: &[Need::Restart],
        sent: "InitProducerId before, between and after two restarts",
        expected: "no id to repeat",
        harm: "The second producer's batches count as duplicates, and are lost",
        repair: "step 1",
        run: |context| {
            let mut ids = Vec::new();
            require_new_ids(context, &mut ids)?;
            for _ in 0..2 {
                context.run(Command::Restart)?;
                require_new_ids(context, &mut ids)?;
            }
            Ok(())
        },
    },
    Check {
        name: "producer-restart-last-batch",
        needs: &[Need::Restart],
        sent: "two batches, and after a restart the second again and a third",
        expected: "each to be stored once, and the retry to get the same offset",
        harm: "A client that misses a response in a crash stores its records twice, or fails",
        repair: "steps 3 and 5",
        run: |context| retry_after_restart::<3>(context, Duration::ZERO, 1),
    },
    Check {
        name: "producer-restart-five-batches",
        needs: &[Need::Restart, Need::Strict("a snapshot has only a producer's last batch")],
        sent: "five batches, and after a restart all five again and a sixth",
        expected: "each to be stored once, and its retry to get the same offset",
        harm: "A client with several batches in flight in a crash stores them twice, or fails",
        repair: "steps 3 and 5",
        run: |context| retry_after_restart::<6>(context, Duration::ZERO, 5),
    },
    Check {
        name: "producer-restart-old-records",
        needs: &[Need::Restart, Need::Strict("a producer expires by its records' timestamps")],
        sent: "two batches of two days ago, and after a restart the second again and a third",
        expected: "each to be stored once, and the retry to get the same offset",
        harm: "A producer of old records, such as a mirror, stores its retries twice",
        repair: "step 3: pass the current time",
        run: |context| retry_after_restart::<3>(context, TWO_DAYS, 1),
    },
    Check {
        name: "producer-write-order",
        needs: &[Need::FailedWrites],
        sent: "the first batches of two producers while writes fail, and then their second ones",
        expected: "closed connections or retriable errors, and no batch to overtake another",
        harm: "The first batch fails or is lost, and librdkafka reports a lost one as delivered",
        repair: "steps 2, 4 and 5",
        run: |context| {
            let mut log = Log::new(context)?;
            let [a0, a2] = Producer::new(context, 'a')?.batches();
            let [b0, b2] = Producer::new(context, 'b')?.batches();
            // The failure of the second must not make the broker forget that of the first.
            let mut writes = fail_writes(&mut log, &[&a0, &b0])?;
            for (Write { connection, produced, .. }, next) in writes.iter_mut().zip([&a2, &b2]) {
                if !produced.is_acknowledged() {
                    require(produced.is_retriable(), &produced)?;
                    connection.produce(&log.partition, next)?;
                }
            }
            log.find_again()?;
            let stored = log.read()?;
            stored.require_order(&a0, &a2)?;
            stored.require_order(&b0, &b2)?;
            skip_unless_failed(&writes)
        },
    },
    Check {
        name: "producer-write-retry",
        needs: &[Need::FailedWrites],
        sent: "a producer's second batch while writes fail, its retry, and a third batch",
        expected: "each to be stored once",
        harm: "Records are acknowledged and lost, or are stored twice",
        repair: "steps 3 and 5: report the outcome, and load whenever `needs_load` says so",
        run: |context| {
            let mut log = Log::new(context)?;
            let batches = Producer::new(context, 'a')?.batches();
            let [first, second, third] = &batches;
            log.store(first)?;
            let writes = fail_writes(&mut log, &[second])?;
            log.find_again()?;
            if !writes.iter().any(|it| it.produced.is_acknowledged()) {
                log.store(second).blamed()?;
            }
            log.store(third).blamed()?;
            log.read()?.require(&batches)?;
            skip_unless_failed(&writes)
        },
    },
    Check {
        name: "producer-write-lost",
        needs: &[Need::FailedWrites, Need::Restart],
        sent: "a batch while writes fail, its retry if it fails, and a fetch after a restart",
        expected: "that batch",
        harm: "A crash loses acknowledged records",
        repair: "step 5: report the outcome to `finish_write`, and respond with its result",
        run: |context| {
            let mut log = Log::new(context)?;
            let (first, second) = (Batch::plain(0), Batch::plain(1));
            log.store(&first)?;
            let writes = fail_writes(&mut log, &[&second])?;
            log.find_again()?;
            if !writes.iter().any(|it| it.produced.is_acknowledged()) {
                log.store(&second)?;
            }
            context.run(Command::Restart)?;
            log.find_again()?;
            let stored = log.read()?;
            if stored.offset_of(&first).is_none() {
                return Err(Error::Unexpected("a log without the batch from before".into()));
            }
            stored.require([&first, &second])?;
            skip_unless_failed(&writes)
        },
    },
    Check {
        name: "producer-write-ids",
        needs: &[Need::FailedWrites, Need::Restart],
        sent: "InitProducerId and a batch while writes fail, and InitProducerId after a restart",
        expected: "no id to repeat",
        harm: "The second producer's batches count as duplicates, and are lost",
        repair: "step 1: respond only once the counter is stored",
        run: |context| {
            let mut log = Log::new(context)?;
            let id_time = hold_time(|| Producer::new(context, 'a'))?;
            let mut connection = context.retry(|| Connection::open(context, &context.address))?;
            let mut pending = None;
            // An id from a reserved block needs no write, so only a batch shows that writes fail.
            let writes = fail_writes_after(&mut log, &[&Batch::plain(0)], || {
                pending = connection.ask_for_id().ok();
                connection.responds_within(id_time).map(drop)
            })?;
            // An error assigns no id.
            let assigned = pending.and_then(|pending| connection.id_and_epoch(&pending).ok());
            let mut ids = assigned.iter().map(|(id, _)| *id).collect();
            context.run(Command::Restart)?;
            require_new_ids(context, &mut ids)?;
            skip_unless_failed(&writes)
        },
    },
    Check {
        name: "producer-emptied-log",
        needs: &[Need::Restart, Need::Api(ApiKey::DeleteRecords, 0)],
        sent: "a batch, DeleteRecords for the whole log, and after a restart the next batch",
        expected: "that batch to be stored",
        harm: "librdkafka fails fatally once retention has emptied a partition",
        repair: "step 3: pass the offsets of the log, also if it is empty",
        run: |context| {
            let mut log = Log::new(context)?;
            let [first, second] = Producer::new(context, 'a')?.batches();
            log.store(&first)?;
            log.delete_records()?;
            context.run(Command::Restart)?;
            log.find_again()?;
            require_unknown_producer(&mut log, &second)
        },
    },
];

/// Adds new ids to those that the broker has assigned.
fn require_new_ids(context: &Context, assigned: &mut Vec<i64>) -> Result {
    // Other checks take ids too, and a counter that starts again repeats theirs first.
    for id in Producer::ids(context, 10)? {
        require(!assigned.contains(&id), format!("the id {id} twice"))?;
        assigned.push(id);
    }
    Ok(())
}

/// Stores all but the last of `N` batches. After a restart it retries some, and stores the last.
fn retry_after_restart<const N: usize>(context: &Context, age: Duration, retries: usize) -> Result {
    let mut log = Log::new(context)?;
    let batches: [Batch; N] = Producer::new(context, 'a')?.with_records_aged(age).batches();
    let (before, after) = batches.split_at(N - 1);
    let (earlier, last) = before.split_at(before.len() - retries);
    log.store_all(earlier)?;
    let offsets = store_and_retry(&mut log, last)?;
    context.run(Command::Restart)?;
    log.find_again()?;
    log.read()?.require(before).map_err(Error::in_set_up)?;
    require_duplicates(&mut log, last, &offsets)?;
    log.store_all(after).blamed()?;
    log.read()?.require(&batches)
}

/// A batch that was sent while writes failed, on a connection of its own.
struct Write<'a> {
    connection: Connection<'a>,
    produced: Produced,
    /// Whether the broker has held its response back until writes worked again.
    was_held: bool,
}

/// Sends these batches between the two commands, one after the other.
fn fail_writes<'a>(log: &mut Log<'a>, batches: &[&Batch]) -> Result<Vec<Write<'a>>> {
    fail_writes_after(log, batches, || Ok(()))
}

/// `first` runs before the batches are sent, when writes already fail.
fn fail_writes_after<'a>(
    log: &mut Log<'a>,
    batches: &[&Batch],
    first: impl FnOnce() -> Result,
) -> Result<Vec<Write<'a>>> {
    let context = log.context();
    let hold_time = hold_time(|| log.append())?;
    let connections = batches.iter().map(|_| log.connect()).collect::<Result<Vec<_>>>()?;
    context.run(Command::FailWrites)?;
    first()?;
    let mut sent = Vec::new();
    for (mut connection, batch) in connections.into_iter().zip(batches) {
        let in_flight = connection.send_batch(&log.partition, batch)?;
        connection.responds_within(hold_time)?;
        sent.push((connection, in_flight));
    }
    // A response may have come while a later batch was waiting.
    let responded = sent.iter().map(|(connection, _)| connection.responds_within(Duration::ZERO));
    let responded = responded.collect::<Result<Vec<_>>>()?;
    context.run(Command::ResumeWrites)?;
    let writes = sent.into_iter().zip(responded).map(|((mut connection, in_flight), responded)| {
        let produced = connection.produced(in_flight)?;
        Ok(Write { connection, produced, was_held: !responded })
    });
    writes.collect()
}

fn skip_unless_failed(writes: &[Write<'_>]) -> Result {
    let has_failed = writes.iter().all(|it| it.was_held || !it.produced.is_acknowledged());
    if has_failed { Ok(()) } else { Err(writes_did_not_fail()) }
}
