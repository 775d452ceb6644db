//! Fetches without a session: their waits, limits and errors.

use super::{Check, Need, require_in_oldest_too};
use crate::client::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use crate::client::{Fetch, Fetched, Log, Partition};
use crate::context::{Context, random};
use crate::error::{Blame, Error, Result, require};
use kafka_protocol::ResponseError::OffsetOutOfRange;
use kafka_protocol::messages::ApiKey;
use std::time::{Duration, Instant};
use uuid::Uuid;

/// A `max_wait_ms` that even a slow broker does not need for a response that is due.
pub(super) const LONG_WAIT: Duration = Duration::from_secs(20);
/// A fetch that has no response after this time has arrived, and waits.
pub(super) const ARRIVAL: Duration = Duration::from_millis(500);
/// A broker may repeat a partition, or return early, a few times for reasons of its own.
pub(super) const TRIES: usize = 5;

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "fetch-oldest-version",
        needs: &[],
        sent: "a fetch without a session and ListOffsets, in the oldest versions that the broker lists",
        expected: "the partition's records, and its end",
        harm: "Older clients get no records",
        repair: "step 2",
        run: |context| {
            let log = readable_log(context)?;
            let fetch = |level| await_record(&log, &log.fetch_from_start().at(level)).blamed();
            context.in_oldest_versions(|| at_both_levels(fetch))?;
            // The set-up has fetched the log's only record, so its end has been published.
            require_in_oldest_too(context, || {
                let end = log.list_offset(Fetch::LATEST, ReadUncommitted)?;
                require(end == log.end, format!("the end {end} in place of {}", log.end))
            })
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
            let mut log = readable_log(context)?;
            let offset = log.append_large()?;
            let fetch = Fetch::of([(&log.partition, offset)]).with_small_limits();
            at_both_levels(|level| await_record(&log, &fetch.at(level)).blamed())
        },
    },
    Check {
        name: "fetch-byte-limits",
        needs: &[],
        sent: "fetches of two partitions with four batches of 4 kB each, and with lower limits",
        expected: "only the first batches",
        harm: "A consumer with a backlog gets more than its memory takes",
        repair: "\"The code\": `poll` applies the byte limits",
        run: require_byte_limits,
    },
    Check {
        name: "fetch-max-wait",
        needs: &[],
        sent: "fetches that may wait, at the start and at the end of a partition",
        expected: "records at once, and otherwise a response once max_wait_ms has passed",
        harm: "Records are late, or an idle consumer polls without a pause or times out",
        repair: "step 5",
        run: |context| {
            let log = readable_log(context)?;
            let waits = |level| {
                let (mut connection, start) = (log.connect()?, Instant::now());
                connection
                    .fetch(&Fetch { max_wait: LONG_WAIT, ..log.fetch_from_start().at(level) })?;
                require_before_timeout(start)?;
                require_waits(&log.fetch_from_end().at(level), |it| {
                    connection.fetch(it)?.successful()
                })
            };
            at_both_levels(|level| context.retry(|| waits(level)).blamed())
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
            at_both_levels(|level| {
                let (mut connection, start) = (log.connect()?, Instant::now());
                require_retriable_error(connection.fetch(&fetch.at(level)), &missing)?;
                require_before_timeout(start)
            })
        },
    },
    Check {
        name: "fetch-unknown-topic-id",
        needs: &[Need::Api(ApiKey::Fetch, 13)],
        sent: "a fetch with a topic id that no topic has",
        expected: "a retriable error, such as UNKNOWN_TOPIC_ID (100)",
        harm: "A consumer of a new or deleted topic stalls, or reads another topic",
        repair: "step 3",
        run: |context| {
            let log = readable_log(context)?;
            let mut unknown = log.partition.clone();
            unknown.topic.id = Uuid::from_u64_pair(random(), random());
            let fetch = Fetch::of([(&unknown, 0)]);
            at_both_levels(|it| {
                require_retriable_error(log.connect()?.fetch(&fetch.at(it)), &unknown)
            })
        },
    },
];

/// Java's consumer has the first level by default, librdkafka the second.
pub(super) fn at_both_levels(mut scenario: impl FnMut(IsolationLevel) -> Result) -> Result {
    scenario(ReadUncommitted)?;
    scenario(ReadCommitted).map_err(|error| match error {
        Error::Mistake(came) => Error::Mistake(format!("{came}, with read_committed")),
        other => other,
    })
}

/// A log whose record an ordinary fetch has returned.
pub(super) fn readable_log(context: &Context) -> Result<Log<'_>> {
    let log = Log::new(context)?;
    await_record(&log, &log.fetch_from_start())?;
    Ok(log)
}

fn require_byte_limits(context: &Context) -> Result {
    let [mut first, mut second] = Log::pair(context)?;
    let starts = [first.append_large()?, second.append_large()?];
    let mut lasts = starts;
    for _ in 0..3 {
        lasts = [first.append_large()?, second.append_large()?];
    }
    let both = Fetch::of([(&first.partition, starts[0]), (&second.partition, starts[1])]);
    // Each fetch must lack one of the two records. With 20 kB, either partition alone would fit.
    let limited = [
        ("both partitions despite max_bytes", Fetch { max_bytes: 1 << 10, ..both.clone() }, starts),
        ("all despite max_bytes", Fetch { max_bytes: 20 << 10, ..both.clone() }, lasts),
        (
            "all despite partition_max_bytes",
            Fetch { partition_max_bytes: 6 << 10, ..both.clone() },
            lasts,
        ),
    ];
    await_record(&first, &both)?;
    at_both_levels(|level| {
        limited.iter().try_for_each(|(came, fetch, [one, other])| {
            let fetched =
                context.retry(|| first.connect()?.fetch(&fetch.at(level))?.successful())?;
            require(
                !fetched.has(&first.partition, *one) || !fetched.has(&second.partition, *other),
                came,
            )
        })
    })
}

/// Most of these fetches at the end of a log must wait, and not all of those far too long.
pub(super) fn require_waits(
    fetch: &Fetch,
    mut send: impl FnMut(&Fetch) -> Result<Fetched>,
) -> Result {
    let (mut waits, mut shortest) = (0, Duration::MAX);
    for _ in 0..TRIES {
        let start = Instant::now();
        send(fetch)?.without_null()?;
        if start.elapsed() >= fetch.max_wait / 2 {
            waits += 1;
            shortest = shortest.min(start.elapsed());
        }
        if waits > TRIES / 2 {
            let came = format!("no wait below {shortest:.1?} in place of {:?}", fetch.max_wait);
            return require(shortest < 10 * fetch.max_wait, came);
        }
    }
    require(false, "responses without any wait")
}

/// A fetch waits at the end of a log. The change must end that wait, with records or an error.
fn require_end_of_wait(context: &Context, change: impl Fn(&mut Log<'_>) -> Result) -> Result {
    let attempt = |level| {
        let mut log = readable_log(context)?;
        let (fetch, end) =
            (Fetch { max_wait: LONG_WAIT, ..log.fetch_from_end().at(level) }, log.end);
        let (mut connection, start) = (log.connect()?, Instant::now());
        let pending = connection.send_fetch(&fetch)?;
        if connection.responds_within(ARRIVAL)? {
            connection.fetched(&pending, &fetch.listed)?;
            return Err(Error::Skipped("the broker lets no fetch wait".into()));
        }
        change(&mut log)?;
        let fetched = connection.fetched(&pending, &fetch.listed).blamed()?;
        // A client also gets the batch if an empty response makes it ask again.
        if log.end > end && fetched.successful().blamed()?.records(&log.partition).is_empty() {
            await_record(&log, &fetch).blamed()?;
        }
        require_before_timeout(start)
    };
    // Each attempt takes a topic, so there are only a few.
    at_both_levels(|level| {
        let is_final = |it: &Result| !matches!(it, Err(Error::Retriable(_) | Error::Skipped(_)));
        let result = (1..TRIES).map(|_| attempt(level)).find(is_final);
        match result.unwrap_or_else(|| attempt(level)) {
            Err(Error::Retriable(came)) => require(false, came),
            result => result,
        }
    })
}

/// Repeats the fetch until its response has the record at its first position.
pub(super) fn await_record(log: &Log<'_>, fetch: &Fetch) -> Result {
    let offset = fetch.listed.first().map_or(log.start, |(_, offset)| *offset);
    log.context().retry(|| {
        let has_record = log.connect()?.fetch(fetch)?.successful()?.has(&log.partition, offset);
        let came = format!("responses without the record at offset {offset}");
        has_record.then_some(()).ok_or(Error::Retriable(came))
    })
}

pub(super) fn is_out_of_range(fetched: Fetched, partition: &Partition) -> Result<bool> {
    match fetched.part(partition) {
        Some(part) if part.error_code == OffsetOutOfRange.code() => Ok(true),
        _ => fetched.successful().map(|_| false),
    }
}

/// A closed connection counts too, since a client then asks for the metadata again.
pub(super) fn require_retriable_error(fetched: Result<Fetched>, partition: &Partition) -> Result {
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
