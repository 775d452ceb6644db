//! Fetches without a session: their waits, limits and errors.

use super::{Check, Need};
use crate::client::{Fetch, Fetched, Log, Partition};
use crate::context::{Context, random};
use crate::error::{Blame, Error, Result, require};
use kafka_protocol::messages::ApiKey;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// A `max_wait_ms` that even a slow broker does not need for a response that is due.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(20);

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "fetch-oldest-version",
        needs: &[],
        sent: "a fetch without a session, in the oldest version that the broker lists",
        expected: "the partition's records",
        harm: "Older clients get no records",
        repair: "step 2",
        run: |context| {
            let log = readable_log(context)?;
            await_first_record(&log, &Fetch { is_oldest: true, ..log.fetch_from_start() }).blamed()
        },
    },
    Check {
        name: "fetch-large-batch",
        needs: &[],
        sent: "a fetch whose byte limits are below the size of the first batch",
        expected: "that batch",
        harm: "A consumer never gets past a large batch",
        repair: "\"The code\": the first batch of a response may exceed the limits",
        run: |context| {
            let log = readable_log(context)?;
            await_first_record(&log, &log.fetch_from_start().with_limits_of_one_byte()).blamed()
        },
    },
    Check {
        name: "fetch-byte-limits",
        needs: &[],
        sent: "fetches of six batches, with one byte as the limit of the response or the partition",
        expected: "only the first batches",
        harm: "A consumer with a backlog gets more than its memory takes",
        repair: "\"The code\": `poll` applies the byte limits",
        run: |context| {
            let mut log = readable_log(context)?;
            let mut last = log.start;
            for _ in 0..5 {
                last = log.append()?;
            }
            let fetches = [
                ("max_bytes", Fetch { max_bytes: 1, ..log.fetch_from_start() }),
                ("partition_max_bytes", Fetch { partition_max_bytes: 1, ..log.fetch_from_start() }),
            ];
            for (limit, fetch) in fetches {
                let fetched = context.retry(|| log.connect()?.fetch(&fetch)?.successful())?;
                require(!fetched.has(&log.partition, last), format!("all despite {limit}"))?;
            }
            Ok(())
        },
    },
    Check {
        name: "fetch-wake-up",
        needs: &[],
        sent: "a fetch at the end of a partition that may wait for 20 s, and then a batch",
        expected: "the batch to end that wait",
        harm: "Each record reaches its consumer late",
        repair: "step 5",
        run: |context| require_end_of_wait(context, |log| log.append().map(drop)),
    },
    Check {
        name: "fetch-deleted-topic",
        needs: &[Need::Api(ApiKey::DeleteTopics, 0)],
        sent: "a fetch at the end of a partition that may wait for 20 s, and then DeleteTopics",
        expected: "the deletion to end that wait",
        harm: "A consumer learns late of a change of its topics",
        repair: "step 5",
        run: |context| require_end_of_wait(context, |log| log.partition.topic.delete(context)),
    },
    Check {
        name: "fetch-missing-partition",
        needs: &[],
        sent: "a fetch that may wait for 20 s, of a partition that its topic does not have",
        expected: "a retriable error at once, such as UNKNOWN_TOPIC_OR_PARTITION (3)",
        harm: "A consumer finds its partition's leader late, or never",
        repair: "steps 4 and 5",
        run: |context| {
            let log = readable_log(context)?;
            let missing = log.partition.topic.missing_partition(context)?;
            let fetch = Fetch { max_wait: LONG_WAIT, ..Fetch::of([(&missing, 0)]) };
            let mut connection = log.connect()?;
            let start = Instant::now();
            require_retriable_error(connection.fetch(&fetch), &missing)?;
            require_before_timeout(start)
        },
    },
    Check {
        name: "fetch-unknown-topic-id",
        needs: &[Need::Api(ApiKey::Fetch, 13)],
        sent: "a fetch with a topic id that no topic has",
        expected: "UNKNOWN_TOPIC_ID (100)",
        harm: "A consumer of a new or deleted topic stalls, or reads another topic",
        repair: "step 3",
        run: |context| {
            let log = readable_log(context)?;
            let mut unknown = log.partition.clone();
            unknown.topic.id = Uuid::from_u64_pair(random(), random());
            require_retriable_error(log.connect()?.fetch(&Fetch::of([(&unknown, 0)])), &unknown)
        },
    },
];

/// A log whose record an ordinary fetch has returned.
fn readable_log(context: &Context) -> Result<Log<'_>> {
    let log = Log::new(context)?;
    await_first_record(&log, &log.fetch_from_start())?;
    Ok(log)
}

/// A fetch waits at the end of a log. The change must end that wait, with records or an error.
fn require_end_of_wait(context: &Context, change: impl FnOnce(&mut Log<'_>) -> Result) -> Result {
    let mut log = readable_log(context)?;
    let mut connection = log.connect()?;
    let start = Instant::now();
    _ = connection.send_fetch(&Fetch { max_wait: LONG_WAIT, ..log.fetch_from_end() })?;
    // This lets the fetch arrive first. If it does not, the check passes.
    connection.responds_within(Duration::from_millis(500))?;
    change(&mut log)?;
    connection.responds_within(LONG_WAIT)?;
    require_before_timeout(start)
}

/// Repeats the fetch until its response has the log's first record.
fn await_first_record(log: &Log<'_>, fetch: &Fetch) -> Result {
    log.context().retry(|| {
        let fetched = log.connect()?.fetch(fetch)?.successful()?;
        let has_record = fetched.has(&log.partition, log.start);
        has_record.then_some(()).ok_or_else(|| Error::Retriable("responses without records".into()))
    })
}

/// A closed connection counts too, since a client then asks for the metadata again.
fn require_retriable_error(fetched: Result<Fetched>, partition: &Partition) -> Result {
    match fetched.and_then(Fetched::successful) {
        Err(Error::Retriable(_)) => Ok(()),
        Err(error) => Err(error).blamed(),
        Ok(fetched) if fetched.part(partition).is_some() => require(false, "no error"),
        Ok(_) => require(false, "a response without that partition"),
    }
}

pub(super) fn require_before_timeout(start: Instant) -> Result {
    // A broker's timer may be a little early.
    let is_early = start.elapsed() + Duration::from_secs(1) < LONG_WAIT;
    require(is_early, "a response only at the end of the wait")
}
