//! What a log must keep of ordinary requests to produce, with or without a producer id.

use super::fetches::await_record;
use super::{Check, Need, require_in_oldest_too};
use crate::client::IsolationLevel::ReadUncommitted;
use crate::client::{self, Batch, Fetch, Log, Produced, Producer, Topic};
use crate::context::{Command, Context};
use crate::error::{Blame, Error, Result, optional, require};
use kafka_protocol::ResponseError::{self, InvalidRecord, UnsupportedCompressionType};
use kafka_protocol::messages::ApiKey;
use kafka_protocol::records::{Record, TimestampType};
use std::time::Duration;

const APPEND_TIME: &str = "Producers report a time that their records do not have. Unless the \
    broker sets the times of records, respond with -1";

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "producer-newer-client",
        needs: &[],
        sent: "a connection's first ApiVersions, in a version above those that the broker lists",
        expected: "UNSUPPORTED_VERSION (35) in version 0, and an open connection (KIP-511)",
        harm: "A client that is newer than the broker never connects",
        repair: "step 1; before it, respond to each unknown version of ApiVersions with that error",
        run: client::require_newer_client,
    },
    Check {
        name: "producer-oldest-version",
        needs: &[],
        sent: "a producer's requests for a new topic, in the oldest versions that the broker lists",
        expected: "its batch to be stored",
        harm: "Older clients store no records",
        repair: "steps 1 and 4",
        run: require_oldest_versions,
    },
    Check {
        name: "producer-offsets",
        needs: &[],
        sent: "batches of one record and of several",
        expected: "their records at rising offsets, which are those of the responses",
        harm: "Consumers skip or repeat records, and producers report wrong offsets",
        repair: "step 4: store the bytes of the `Write`, and respond with its first offset",
        run: |context| require_offsets(context, None),
    },
    Check {
        name: "producer-restart-offsets",
        needs: &[Need::Restart],
        sent: "batches, and after a restart a fetch of the last one, and another batch",
        expected: "their records at rising offsets, which are those of the responses",
        harm: "Consumers wait for the last records, or skip those whose offsets repeat",
        repair: "step 3: find the log end offset in your storage",
        run: |context| require_offsets(context, Some(Command::Restart)),
    },
    Check {
        name: "producer-contents",
        needs: &[],
        sent: "records with headers, with times of their own, and with null, empty and binary parts",
        expected: "a fetch to return them unchanged",
        harm: "Consumers get other records than were sent",
        repair: "step 4: store the bytes unchanged",
        run: require_contents,
    },
    Check {
        name: "producer-gzip",
        needs: &[],
        sent: "a batch of three records that is compressed with gzip",
        expected: "it to be stored",
        harm: "The records of a producer that compresses are lost, or fail",
        repair: "step 4: store the bytes unchanged",
        run: |context| {
            let mut log = Log::new(context)?;
            let mut batch = Batch::plain_of(0..3);
            batch.is_compressed = true;
            store_unless_refused(&log, &batch, UnsupportedCompressionType)?;
            log.read()?.require([&batch])
        },
    },
    Check {
        name: "producer-one-request",
        needs: &[],
        sent: "one request with a batch for each of several partitions",
        expected: "each to be stored in its partition",
        harm: "An ordinary producer's records are lost, or fail",
        repair: "\"The code\": call `produce` for each partition of a request",
        run: |context| {
            let mut logs = Log::several(context)?;
            let batches = [0, 1, 2].map(Batch::plain);
            let request: Vec<_> = logs.iter().map(|it| &it.partition).zip(&batches).collect();
            let store = || {
                let mut connection = logs[0].connect()?;
                let in_flight = connection.send_batches(&request, -1)?;
                connection.all_produced(in_flight)?.iter().try_for_each(|it| it.offset().map(drop))
            };
            context.retry(store).blamed()?;
            logs.iter_mut().zip(&batches).try_for_each(|(log, it)| log.read()?.require([it]))
        },
    },
    Check {
        name: "producer-no-acks",
        needs: &[],
        sent: "nine batches with acks=0, and on that connection one with acks=1",
        expected: "all to be stored in order, and a response only to the last",
        harm: "Records are lost, or a client takes a response for that of its next request",
        repair: "steps 4 and 5",
        run: |context| {
            let mut log = Log::new(context)?;
            let batches = [0, 1, 2, 3, 4, 5, 6, 7, 8, 9].map(Batch::plain);
            let [unanswered @ .., last] = &batches;
            let store = || {
                let mut connection = log.connect()?;
                let send = |batch| connection.send_batches(&[(&log.partition, batch)], 0);
                let sent = unanswered.iter().map(send).collect::<Result<Vec<_>>>()?;
                if connection.responds_within(Duration::from_millis(500))?
                    && let Some(first) = sent.into_iter().next()
                {
                    // After an error, Kafka closes the connection.
                    let produced = connection.produced(first)?;
                    require(matches!(produced, Produced::Closed), "a response to the first")?;
                }
                let in_flight = connection.send_batches(&[(&log.partition, last)], 1)?;
                connection.produced(in_flight)?.offset()
            };
            context.retry(store).blamed()?;
            log.read()?.require(&batches)
        },
    },
    Check {
        name: "producer-other-topic",
        needs: &[Need::Api(ApiKey::DeleteTopics, 0)],
        sent: "a batch, and DeleteTopics for another topic, whose name is the start of its topic's",
        expected: "the batch to stay",
        harm: "A deletion loses the records of other topics",
        repair: "step 2: each partition has a log of its own",
        run: |context| {
            let deleted = Log::new(context)?.partition.topic;
            let kept = Topic::named(context, format!("{}-0", deleted.name)).create(context)?;
            let mut log = Log::of(context, kept.partition(0))?;
            let batch = Batch::plain(0);
            log.store(&batch)?;
            log.read()?.require([&batch]).map_err(Error::in_set_up)?;
            deleted.delete_and_wait(context)?;
            log.read().blamed()?.require([&batch])?;
            context.in_oldest_versions(|| kept.delete(context))
        },
    },
];

fn require_oldest_versions(context: &Context) -> Result {
    // This set-up shows that the newest versions work.
    let newest = Log::new(context)?;
    Producer::new(context, 'a')?;
    let store = || {
        optional(context.retry(|| newest.connect()?.repeat_api_versions()))?;
        let (mut log, batch) = (Log::new(context)?, Producer::new(context, 'b')?.batch_at(0));
        log.store(&batch).map(|_| (log, batch))
    };
    let (mut log, batch) = context.in_oldest_versions(store).blamed()?;
    log.read()?.require([&batch])?;
    require_in_oldest_too(context, || Topic::new(context)?.grow(context).map(drop))
}

/// Stores batches before and after the command.
fn require_offsets(context: &Context, command: Option<Command>) -> Result {
    let mut log = Log::new(context)?;
    let mut batches = vec![Batch::plain(0), Batch::plain_of(1..4)];
    // Other checks report a broker without producer ids.
    batches.extend(Producer::new(context, 'a').map(|it| it.batch_at(0)));
    let mut offsets = log.store_all(&batches)?;
    if let Some(command) = command {
        log.read_whole(ReadUncommitted)?
            .require_at(&batches, &offsets)
            .map_err(Error::in_set_up)?;
        context.run(command)?;
        log.find_again()?;
        // A write could bring back a batch that the restart has hidden.
        let last = Fetch::of([(&log.partition, log.end - 1)]);
        await_record(&log, &last).blamed().map_err(|it| it.with("before the next write"))?;
    }
    let last = Batch::plain_of(4..6);
    offsets.push(log.store(&last)?);
    batches.push(last);
    log.read_whole(ReadUncommitted)?.require_at(&batches, &offsets)
}

/// A broker may refuse the batch with this error because of its config or its build.
fn store_unless_refused(log: &Log<'_>, batch: &Batch, error: ResponseError) -> Result<Produced> {
    let store = || match log.connect()?.produce(&log.partition, batch)? {
        refusal @ Produced::Refused { error: it, .. } if it == error => {
            Err(Error::Skipped(format!("the broker refuses its batch with {refusal}")))
        }
        produced => produced.offset().map(|_| produced),
    };
    log.context().retry(store).blamed()
}

fn require_contents(context: &Context) -> Result {
    let mut log = Log::new(context)?;
    let mut batch = Batch::plain_of(0..3);
    batch.edit = |record| {
        let parts = [None, Some(vec![].into()), Some(vec![0, 0xff, 0x80].into())].into_iter();
        let mut parts = parts.cycle().skip(record.offset.try_into().unwrap_or_default());
        record.timestamp -= 1000 - 7 * record.offset;
        record.key = parts.next().flatten();
        record.value = parts.next().flatten();
        record.headers.extend(["first".into(), "second".into()].into_iter().zip(parts));
    };
    // A compacted topic takes no record without a key.
    let produced = store_unless_refused(&log, &batch, InvalidRecord)?;
    let stored = log.read()?;
    // An earlier attempt may be stored too.
    let mut fetched = stored.0.iter().rev().map(|it| &it.fields);
    for sent in batch.records().iter().rev() {
        let got = fetched.next().ok_or_else(|| Error::Mistake("too few records".into()))?;
        let parts = |it: &Record| format!("{:?} {:?} {:?}", it.key, it.value, it.headers);
        require(parts(got) == parts(sent), format!("{} in place of {}", parts(got), parts(sent)))?;
        let time = got.timestamp;
        let is_own = got.timestamp_type == TimestampType::LogAppend || time == sent.timestamp;
        require(is_own, format!("the time {time} in place of {}", sent.timestamp))?;
        // Clients report any time in the response as that of the record.
        if let Produced::Acknowledged { log_append_time: told, .. } = produced
            && told != -1
            && told != time
        {
            let came = format!("the log append time {told} from Produce, for the time {time}");
            return Err(Error::OtherMistake(came, APPEND_TIME));
        }
    }
    Ok(())
}
