//! What tells a consumer where to read: the ends of a log, `ListOffsets` and `Metadata`.

use super::fetches::{
    at_both_levels, await_record, is_out_of_range, readable_log, require_retriable_error,
};
use super::{Check, Need};
use crate::client::IsolationLevel::{self, ReadCommitted, ReadUncommitted};
use crate::client::{Batch, Connection, Fetch, Log, Produced, Topic};
use crate::context::Context;
use crate::error::{Blame, Error, Result, entry, require, success};
use kafka_protocol::messages::ApiKey::{self, CreateTopics, DeleteRecords, ListOffsets, Metadata};
use std::ops::RangeInclusive;

const REPAIR: &str = "\"Offsets and metadata\"";

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "fetch-high-watermark",
        needs: &[],
        sent: "a fetch of several partitions, of which only the last has new records",
        expected: "each partition, with the two ends of its log and no preferred replica",
        harm: "Consumers stall, skip records, or report a wrong lag",
        repair: REPAIR,
        run: |context| {
            let logs = Log::several(context)?;
            at_both_levels(|level| context.retry(|| require_ends(&logs, level)).blamed())
        },
    },
    Check {
        name: "fetch-out-of-range",
        needs: &[],
        sent: "a fetch beyond the end of a partition",
        expected: "OFFSET_OUT_OF_RANGE (1)",
        harm: "A consumer with an outdated offset stalls",
        repair: REPAIR,
        run: |context| {
            let log = readable_log(context)?;
            at_both_levels(|level| require_out_of_range(&log, log.end.saturating_add(1000), level))
        },
    },
    Check {
        name: "fetch-inside-batch",
        needs: &[],
        sent: "a fetch from each record of two batches",
        expected: "that record",
        harm: "A consumer that resumes inside a batch skips records, or stalls",
        repair: REPAIR,
        run: |context| {
            let mut log = readable_log(context)?;
            log.store_all(&[Batch::plain_of(0..3), Batch::plain_of(3..6)])?;
            for record in log.read_whole(ReadUncommitted)?.in_order()? {
                let fetch = Fetch::of([(&log.partition, record.offset)]);
                at_both_levels(|level| await_record(&log, &fetch.at(level)).blamed())?;
            }
            Ok(())
        },
    },
    Check {
        name: "fetch-list-offsets",
        needs: &[Need::Api(ListOffsets, 1)],
        sent: "ListOffsets for the earliest and the latest offsets of several partitions",
        expected: "the two ends of each log",
        harm: "A new consumer skips records, or never starts",
        repair: REPAIR,
        run: |context| {
            let logs = Log::several(context)?;
            at_both_levels(|level| context.retry(|| require_listed(&logs, level)).blamed())
        },
    },
    Check {
        name: "fetch-offset-by-time",
        needs: &[Need::Api(ListOffsets, 1)],
        sent: "ListOffsets for times at and between those of records",
        expected: "the offset and the time of the first record at or after each, or else -1",
        harm: "A consumer that seeks to a time skips or repeats records",
        repair: REPAIR,
        run: require_offsets_by_time,
    },
    Check {
        name: "fetch-log-start",
        needs: &[Need::Api(DeleteRecords, 0)],
        sent: "DeleteRecords, and then a batch, fetches and ListOffsets",
        expected: "the new log start offset, and OFFSET_OUT_OF_RANGE (1) below it",
        harm: "A consumer that retention has overtaken stalls, or skips records",
        repair: REPAIR,
        run: |context| {
            let mut log = readable_log(context)?;
            let deleted = log.start;
            log.delete_records()?;
            log.append()?;
            at_both_levels(|level| {
                context.retry(|| require_start(&log, level)).blamed()?;
                require_out_of_range(&log, deleted, level)
            })?;
            context.in_oldest_versions(|| log.delete_records())
        },
    },
    Check {
        name: "fetch-metadata",
        needs: &[],
        sent: "Metadata for a new topic of three partitions",
        expected: "an ordinary topic with all its partitions, and a controller",
        harm: "Clients leave out partitions or the topic, or cannot create topics",
        repair: REPAIR,
        run: |context| {
            let topic = Topic::missing(context).create_with(context, 3)?;
            context.retry(|| require_metadata(context, &topic)).blamed()
        },
    },
    Check {
        name: "fetch-leader-epoch",
        // Clients trust the epochs of no earlier version.
        needs: &[Need::Api(Metadata, 9)],
        sent: "a fetch and ListOffsets with the leader epoch that Metadata gives, and above 0 a later one",
        expected: "no later epoch, and only for that one an error such as UNKNOWN_LEADER_EPOCH (75)",
        harm: "A consumer waits for metadata that never comes, or reads from a former leader",
        repair: REPAIR,
        run: |context| {
            let log = readable_log(context)?;
            context.retry(|| require_leader_epoch(&log)).blamed()
        },
    },
];

/// A broker may learn late that an end of a log has moved, so a value that is too low is retried.
fn require_within(what: &str, value: i64, right: RangeInclusive<i64>) -> Result {
    let came = format!("the {what} {value} in place of {}", right.end());
    if value < *right.start() {
        Err(Error::Retriable(came))
    } else {
        require(value <= *right.end(), came)
    }
}

/// Clients ignore a log start offset of -1.
fn require_ends(logs: &[Log<'_>; 3], level: IsolationLevel) -> Result {
    let [a, b, c] = logs;
    let fetch = Fetch::of([(&a.partition, a.end), (&b.partition, b.end), (&c.partition, c.start)]);
    let fetched = a.connect()?.fetch(&fetch.at(level))?.successful()?.without_null()?;
    for Log { partition, start, end, .. } in logs {
        let part = fetched.part(partition);
        let part = part.ok_or_else(|| Error::Mistake("a response that lacks one".into()))?;
        require_within("high watermark", part.high_watermark, *end..=*end)?;
        require_within("log start offset", part.log_start_offset, -1..=*start)?;
        require_within("preferred replica", part.preferred_read_replica.into(), -1..=-1)?;
        if level == ReadCommitted {
            require_within("last stable offset", part.last_stable_offset, *end..=*end)?;
        }
    }
    let has_record = fetched.has(&c.partition, c.start);
    has_record.then_some(()).ok_or_else(|| Error::Retriable("responses without records".into()))
}

fn require_out_of_range(log: &Log<'_>, offset: i64, level: IsolationLevel) -> Result {
    let fetch = Fetch::of([(&log.partition, offset)]).at(level);
    let is_refused = || is_out_of_range(log.connect()?.fetch(&fetch)?, &log.partition);
    require(log.context().retry(is_refused).blamed()?, format!("no error at offset {offset}"))
}

fn require_listed(logs: &[Log<'_>; 3], level: IsolationLevel) -> Result {
    let list = |time| {
        let times = Fetch::of(logs.each_ref().map(|it| (&it.partition, time)));
        logs[0].connect()?.list_offsets(&times.at(level))
    };
    for ((log, earliest), latest) in
        logs.iter().zip(list(Fetch::EARLIEST)?).zip(list(Fetch::LATEST)?)
    {
        // The first record may have been stored twice.
        require_within("earliest offset", earliest.offset, 0..=log.start)?;
        require_within("latest offset", latest.offset, log.end..=log.end)?;
    }
    Ok(())
}

fn require_offsets_by_time(context: &Context) -> Result {
    let mut log = readable_log(context)?;
    let (mut rising, mut falling) = (Batch::plain_of(0..3), Batch::plain_of(3..6));
    rising.edit = |it| it.timestamp += 10_000 + 10 * it.offset;
    falling.edit = |it| it.timestamp += 20_000 - 10 * it.offset;
    log.store_all(&[rising, falling])?;
    // The times are those of the log, since a broker may set them itself.
    let whole = log.read_whole(ReadUncommitted)?;
    let records = whole.in_order()?;
    for time in
        records.iter().flat_map(|it| [0, 1].map(|later| it.fields.timestamp.saturating_add(later)))
    {
        let first = records.iter().find(|it| it.fields.timestamp >= time);
        let right = first.map_or((-1, -1), |it| (it.offset, it.fields.timestamp));
        let times = Fetch::of([(&log.partition, time)]);
        at_both_levels(|level| {
            let list = || entry("ListOffsets", log.connect()?.list_offsets(&times.at(level))?);
            let found = context.retry(list).blamed()?;
            // Clients ignore the time beside the offset -1.
            let got = (found.offset, if found.offset == -1 { -1 } else { found.timestamp });
            // The first record may have been stored twice.
            let is_copy = right.0 == log.start && (0..log.start).contains(&got.0);
            require(
                got == right || is_copy,
                format!("{got:?} in place of {right:?} for the time {time}"),
            )
        })?;
    }
    Ok(())
}

fn require_start(log: &Log<'_>, level: IsolationLevel) -> Result {
    let mut connection = log.connect()?;
    let fetched = connection.fetch(&log.fetch_from_start().at(level))?.successful()?;
    let part = entry("Fetch", fetched.part(&log.partition))?;
    if part.log_start_offset != -1 {
        require_within("log start offset", part.log_start_offset, log.start..=log.start)?;
    }
    // Java's producer looks at it to see whether its records were deleted or lost.
    if let Produced::Acknowledged { log_start_offset, .. } =
        connection.produce(&log.partition, &Batch::plain(0))?
    {
        require_within("log start offset of Produce", log_start_offset, -1..=log.start)?;
    }
    match log.list_offset(Fetch::EARLIEST, level) {
        Err(Error::Skipped(_)) => Ok(()),
        earliest => require_within("earliest offset", earliest?, log.start..=log.start),
    }
}

fn require_metadata(context: &Context, topic: &Topic) -> Result {
    let mut connection = Connection::open(context, &context.address)?;
    let (described, has_controller) = connection.describe(topic)?;
    described.partitions.iter().try_for_each(|it| success("Metadata", it.error_code))?;
    require(!described.is_internal, "an internal topic")?;
    let mut indexes: Vec<i32> = described.partitions.iter().map(|it| it.partition_index).collect();
    indexes.sort_unstable();
    // Without that API, the broker chooses the number of partitions.
    let creates = connection.versions.highest(CreateTopics, 0..=i16::MAX).is_ok();
    let right = (0..).take(if creates { 3 } else { indexes.len() });
    require(indexes.iter().copied().eq(right), format!("the partitions {indexes:?}"))?;
    let came = "a controller that is none of the brokers";
    (has_controller || !creates).then_some(()).ok_or_else(|| Error::Retriable(came.into()))
}

fn require_leader_epoch(log: &Log<'_>) -> Result {
    let mut connection = log.connect()?;
    let partitions = connection.describe(&log.partition.topic)?.0.partitions.into_iter();
    let leader_epoch =
        entry("Metadata", partitions.filter(|it| it.partition_index == 0))?.leader_epoch;
    if leader_epoch == -1 {
        return Err(Error::Skipped("the broker's Metadata has no leader epochs".into()));
    }
    let known = -1..=i64::from(leader_epoch);
    let fetched =
        connection.fetch(&Fetch { leader_epoch, ..log.fetch_from_start() })?.successful()?;
    let record = fetched.records(&log.partition).first();
    let record = record.ok_or_else(|| Error::Retriable("responses without records".into()))?;
    require_within("batch's epoch", record.fields.partition_leader_epoch.into(), known.clone())?;
    // Earlier versions carry no epoch. If a broker's epoch is always 0, no client has a later one.
    if leader_epoch > 0 && connection.versions.highest(ApiKey::Fetch, 9..=i16::MAX).is_ok() {
        let later =
            Fetch { leader_epoch: leader_epoch.saturating_add(1000), ..log.fetch_from_start() };
        require_retriable_error(log.connect()?.fetch(&later), &log.partition)?;
    }
    let times = Fetch { leader_epoch, ..Fetch::of([(&log.partition, Fetch::LATEST)]) };
    match connection.list_offsets(&times) {
        Err(Error::Skipped(_)) => Ok(()),
        found => {
            require_within("listed epoch", entry("ListOffsets", found?)?.leader_epoch.into(), known)
        }
    }
}
