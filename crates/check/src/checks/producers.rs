//! Idempotent producers on a broker that works.

use super::{Check, Need};
use crate::client::IsolationLevel::ReadUncommitted;
use crate::client::{self, Batch, Connection, Flaw, Log, Produced, Producer, Topic};
use crate::context::Context;
use crate::error::{Blame, Error, Result, require};
use kafka_protocol::ResponseError::{
    self, InvalidProducerEpoch, OutOfOrderSequenceNumber, ProducerFenced, UnknownProducerId,
};
use kafka_protocol::messages::ApiKey;
use std::thread;
use std::time::Duration;

/// After either, a client starts a new epoch, or reports that the batch has failed.
const OUT_OF_ORDER: [ResponseError; 2] = [OutOfOrderSequenceNumber, UnknownProducerId];

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "producer-new-ids",
        needs: &[],
        sent: "InitProducerId on two connections",
        expected: "two different ids",
        harm: "The second producer's batches count as duplicates, and are lost",
        repair: "step 1",
        run: |context| {
            let first = Producer::new(context, 'a')?;
            let second = Producer::new(context, 'b')?;
            require(first.id != second.id, format!("the id {} twice", first.id))
        },
    },
    Check {
        name: "producer-two-partitions",
        needs: &[],
        sent: "a producer's first batch to each of two partitions",
        expected: "both to be stored",
        harm: "Records for the second partition are lost, or fail",
        repair: "step 2",
        run: |context| {
            let [mut first, mut second] = Log::pair(context)?;
            let batches: [Batch; 1] = Producer::new(context, 'a')?.batches();
            first.store_all(&batches)?;
            first.read()?.require(&batches).map_err(Error::in_set_up)?;
            second.store_all(&batches).blamed()?;
            second.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-retries",
        needs: &[],
        sent: "five batches, and then all five again",
        expected: "each to be stored once, and its retry to get the same offset",
        harm: "A client that misses a response stores its records twice, or fails",
        repair: "step 5",
        run: |context| {
            let mut log = Log::new(context)?;
            let batches: [Batch; 5] = Producer::new(context, 'a')?.batches();
            let offsets = log.store_all(&batches)?;
            require_duplicates(&mut log, &batches, &offsets)?;
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-race",
        needs: &[],
        sent: "each of five batches on two connections at once",
        expected: "each to be stored once",
        harm: "A retry after a timeout is stored beside its original",
        repair: "step 5: pass each batch to `begin_write`, under the lock of its log",
        run: |context| {
            let (mut log, batches) = with_first_batch_retried(context)?;
            for batch in &batches[1..] {
                let (mut first, mut second) = (log.connect()?, log.connect()?);
                let original = first.send_batch(&log.partition, batch)?;
                let retry = second.produce(&log.partition, batch)?;
                if !first.produced(original)?.is_acknowledged() && !retry.is_acknowledged() {
                    log.store(batch)?;
                }
            }
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-disconnect",
        needs: &[],
        sent: "each of five batches on a connection that closes at once, and then again",
        expected: "each to be stored once",
        harm: "A client that loses its connection stores its records twice",
        repair: "\"Failures\": write in a task that is never cancelled",
        run: |context| {
            let (mut log, batches) = with_first_batch_retried(context)?;
            for batch in &batches[1..] {
                _ = log.connect()?.send_batch(&log.partition, batch)?;
                // This lets the original arrive first. If it does not, the check passes.
                thread::sleep(Duration::from_millis(100));
                log.store(batch).blamed()?;
            }
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-in-flight",
        needs: &[],
        sent: "five batches on one connection, without waiting for responses",
        expected: "them to be stored in order",
        harm: "An ordinary producer's records are reordered, or fail",
        repair: "step 4: keep the order of the connection",
        run: |context| {
            let mut log = Log::new(context)?;
            let batches: [Batch; 5] = Producer::new(context, 'a')?.batches();
            let mut connection = log.connect()?;
            let sent = batches.iter().map(|batch| connection.send_batch(&log.partition, batch));
            for (in_flight, acknowledged) in sent.collect::<Result<Vec<_>>>()?.into_iter().zip(0..)
            {
                let produced = connection.produced(in_flight)?;
                if produced.is_retriable() {
                    // The later batches may be refused too, so a client sends all of them again.
                    log.store_all(batches.get(acknowledged..).unwrap_or_default())?;
                    break;
                }
                produced.offset().blamed()?;
            }
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-gap",
        needs: &[],
        sent: "a producer's first batch, and then its third",
        expected: "OUT_OF_ORDER_SEQUENCE_NUMBER (45), or another error after which clients retry",
        harm: "A batch overtakes a lost one, whose records then go missing",
        repair: "step 5",
        run: |context| {
            let [first, _, third] = Producer::new(context, 'a')?.batches();
            require_refusal(context, &[first], &third, &OUT_OF_ORDER)
        },
    },
    Check {
        name: "producer-overlap",
        needs: &[],
        sent: "a batch with the sequence numbers 0 and 1, and then one with 1 and 2",
        expected: "OUT_OF_ORDER_SEQUENCE_NUMBER (45), or another error after which clients retry",
        harm: "Some records of such a batch are stored twice, or lost",
        repair: "step 5",
        run: |context| {
            let producer = Producer::new(context, 'a')?;
            require_refusal(context, &[producer.batch_at(0)], &producer.batch_at(1), &OUT_OF_ORDER)
        },
    },
    Check {
        name: "producer-old-epoch",
        needs: &[],
        sent: "a batch, one of the producer's next epoch, and then the old epoch's second batch",
        expected: "only the third to fail, with an error of fencing (47, 90) or a retriable one",
        harm: "After an error, a client's records are lost, or are stored twice",
        repair: "step 5",
        run: |context| {
            let old = Producer::new(context, 'a')?;
            let stored = [old.batch_at(0), old.with_next_epoch('b').batch_at(0)];
            let errors = [InvalidProducerEpoch, ProducerFenced];
            require_refusal(context, &stored, &old.batch_at(2), &errors)
        },
    },
    Check {
        name: "producer-mixed",
        needs: &[],
        sent: "batches of two producers in turn, and batches without a producer id",
        expected: "all to be stored in order",
        harm: "Records are lost, or fail",
        repair: "step 5",
        run: |context| {
            let mut log = Log::new(context)?;
            let [a0, a2] = Producer::new(context, 'a')?.batches();
            let [b0, b2] = Producer::new(context, 'b')?.batches();
            let batches = [a0, b0, Batch::plain(0), a2, Batch::plain(1), b2];
            log.store_all(&batches).blamed()?;
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-first-sequence",
        needs: &[],
        sent: "a producer's first batch with the sequence number 7, to a log that has a record",
        expected: "it to be stored, or UNKNOWN_PRODUCER_ID (59) with the log start offset",
        harm: "A producer fails or stalls once the broker has forgotten it",
        repair: "step 5",
        run: |context| {
            let mut log = Log::new(context)?;
            require_unknown_producer(&mut log, &Producer::new(context, 'a')?.batch_at(7))
        },
    },
    Check {
        name: "producer-sequence-wrap",
        needs: &[],
        sent: "batches whose sequence numbers go from 2147483647 to 0, between two and inside one",
        expected: "all to be stored",
        harm: "A producer fails after two billion records for one partition",
        repair: "step 5",
        run: |context| {
            let mut log = Log::new(context)?;
            let (a, b) = (Producer::new(context, 'a')?, Producer::new(context, 'b')?);
            let firsts = [a.batch_at(i32::MAX - 1), b.batch_at(i32::MAX - 2)];
            log.store_all(&firsts).map_err(|error| match error {
                Error::Unexpected(came) => Error::Skipped(format!("a first batch gets {came}")),
                other => other,
            })?;
            let others = [a.batch_at(0), b.batch_at(i32::MAX), b.batch_at(1)];
            log.store_all(&others).blamed()?;
            log.read()?.require(firsts.iter().chain(&others))
        },
    },
    Check {
        name: "producer-checksum",
        needs: &[],
        sent: "a batch with a wrong checksum",
        expected: "an error, such as CORRUPT_MESSAGE (2), and nothing to be stored",
        harm: "Consumers get damaged records, or stop at that batch",
        repair: "step 4: call `check`",
        run: |context| require_invalid(context, Flaw::Checksum),
    },
    Check {
        name: "producer-damaged-batch",
        needs: &[Need::Strict("the next batch overtakes a damaged first one")],
        sent: "a producer's first batch with a wrong checksum, and on that connection the next one",
        expected: "the second batch not to be stored without the first",
        harm: "The first batch is lost, and librdkafka reports it as delivered",
        repair: "steps 2 and 4",
        run: |context| {
            let mut log = Log::new(context)?;
            let [mut first, second] = Producer::new(context, 'a')?.batches();
            first.flaw = Some(Flaw::Checksum);
            let mut connection = log.connect()?;
            let produced = connection.produce(&log.partition, &first)?;
            if !produced.is_retriable() {
                return Err(Error::Skipped(format!("no client retries after {produced}")));
            }
            connection.produce(&log.partition, &second)?;
            log.read()?.require_order(&first, &second)
        },
    },
    Check {
        name: "producer-record-count",
        needs: &[],
        sent: "a batch of two records that takes a thousand offsets",
        expected: "an error, such as INVALID_RECORD (87), or else a log without a gap",
        harm: "The log gets a gap, and a producer's sequence numbers no longer match its records",
        repair: "step 4: call `check`",
        run: |context| require_invalid(context, Flaw::Offsets),
    },
    Check {
        name: "producer-control-batch",
        needs: &[],
        sent: "a control batch",
        expected: "an error, such as INVALID_RECORD (87), or else a log without a control batch",
        harm: "Consumers take it for the marker of a transaction, and can stop at it",
        repair: "step 4: call `check`",
        run: |context| require_invalid(context, Flaw::Control),
    },
    Check {
        name: "producer-missing-partition",
        needs: &[],
        sent: "a batch for a partition that its topic does not have",
        expected: "a closed connection or a retriable error, and nothing to be stored",
        harm: "Records go where no consumer reads them, or fail instead of being retried",
        repair: "step 5: respond with an error of your own",
        run: |context| {
            let mut log = Log::new(context)?;
            let batch = Producer::new(context, 'a')?.batch_at(0);
            let missing = log.partition.topic.missing_partition(context)?;
            let produced = log.connect()?.produce(&missing, &batch)?;
            require(produced.is_retriable(), produced)?;
            log.read()?.require([])
        },
    },
    Check {
        name: "producer-late-topic",
        needs: &[Need::Strict("a second batch overtakes a refused first one (KAFKA-14312)")],
        sent: "a batch for a missing topic, and on that connection the next one once it exists",
        expected: "the second batch not to be stored without the first",
        harm: "The first batch is lost, and librdkafka reports it as delivered",
        repair: "steps 2 and 4",
        run: |context| {
            let by_name = Topic::missing(context).partition(0);
            let [first, second] = Producer::new(context, 'a')?.batches();
            // Any broker may become the leader.
            let mut connections = Vec::new();
            for address in client::brokers(context)? {
                let mut connection = context.retry(|| Connection::open(context, &address))?;
                connection.produce(&by_name, &first)?;
                connections.push(connection);
            }
            let mut log = Log::of(context, by_name.topic.create(context)?.partition(0))?;
            for connection in &mut connections {
                connection.produce(&by_name, &second)?;
            }
            // A broker that creates a topic for `Produce` has the first batch before all others.
            log.start = 0;
            log.read()?.require_order(&first, &second)
        },
    },
    Check {
        name: "producer-recreated-topic",
        needs: &[Need::Api(ApiKey::DeleteTopics, 0)],
        sent: "a batch, and the same batch once its topic was deleted and created again",
        expected: "it to be stored in the new topic",
        harm: "Records are acknowledged as duplicates, and are lost",
        repair: "step 2: a new log needs a new `PartitionProducers`",
        run: |context| {
            let mut old = Log::new(context)?;
            let batches: [Batch; 1] = Producer::new(context, 'a')?.batches();
            old.store_all(&batches)?;
            let mut new = Log::of(context, old.partition.topic.recreate(context)?.partition(0))?;
            new.store_all(&batches).blamed()?;
            new.read()?.require(&batches)
        },
    },
];

/// The set-up of a check that makes a retry hard to recognise. Returns the offsets of the batches.
pub(super) fn store_and_retry(log: &mut Log<'_>, batches: &[Batch]) -> Result<Vec<i64>> {
    let offsets = log.store_all(batches)?;
    require_duplicates(log, batches, &offsets).map_err(Error::in_set_up)?;
    Ok(offsets)
}

/// A log that has stored the first of these batches once, although it has got it twice.
fn with_first_batch_retried(context: &Context) -> Result<(Log<'_>, [Batch; 6])> {
    let mut log = Log::new(context)?;
    let batches: [Batch; 6] = Producer::new(context, 'a')?.batches();
    store_and_retry(&mut log, &batches[..1])?;
    // The responses may lack offsets, so only the log shows whether a retry is recognised at all.
    let is_stored_once = log.read()?.require(&batches[..1]);
    is_stored_once.map_err(|it| it.with("after an ordinary retry").in_set_up())?;
    Ok((log, batches))
}

fn require_invalid(context: &Context, flaw: Flaw) -> Result {
    let mut log = Log::new(context)?;
    let produced = log.connect()?.produce(&log.partition, &Batch::invalid(flaw))?;
    if produced.is_acknowledged() && flaw != Flaw::Checksum {
        // A broker that builds new batches from the records leaves the flaw behind.
        return log.read_whole(ReadUncommitted)?.require_no_gap_or_control();
    }
    require(!produced.is_acknowledged(), produced)?;
    log.read()?.require([])
}

/// The log has no other batch of the producer, although this one is not its first.
pub(super) fn require_unknown_producer(log: &mut Log<'_>, batch: &Batch) -> Result {
    let store = || match log.connect()?.produce(&log.partition, batch)? {
        // Java's producer repeats the batch until it gets a log start offset.
        produced @ Produced::Refused { error: UnknownProducerId, log_start_offset: -1, .. } => {
            Err(Error::Retriable(format!("{produced} with the log start offset -1")))
        }
        // Kafka up to 2.4 responds so, and clients then start a new epoch.
        Produced::Refused { error: UnknownProducerId, .. } => Ok(None),
        produced => produced.offset().map(|_| Some(batch)),
    };
    let stored = log.context().retry(store).blamed()?;
    log.read()?.require(stored)
}

/// Sends stored batches again. Each must be acknowledged at its offset, or without one.
pub(super) fn require_duplicates(log: &mut Log<'_>, batches: &[Batch], offsets: &[i64]) -> Result {
    for (batch, &original) in batches.iter().zip(offsets) {
        let offset = log.store(batch).blamed()?;
        let came = format!("the offset {offset} for the retry of the batch at offset {original}");
        require(offset == original || offset == -1 || original == -1, came)?;
    }
    Ok(())
}

/// After the batches `stored`, the batch `wrong` must get one of these errors, or a retriable one.
fn require_refusal(
    context: &Context,
    stored: &[Batch],
    wrong: &Batch,
    errors: &[ResponseError],
) -> Result {
    let mut log = Log::new(context)?;
    for (position, batch) in stored.iter().enumerate() {
        let result = log.store(batch);
        if position == 0 { result } else { result.blamed() }?;
    }
    let produced = log.connect()?.produce(&log.partition, wrong)?;
    let is_expected =
        matches!(&produced, Produced::Refused { error, .. } if errors.contains(error));
    require(is_expected || produced.is_retriable(), produced)?;
    log.read()?.require(stored)
}
