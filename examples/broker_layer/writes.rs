//! Appends a client's batch or a marker, and builds the reply. It is for a host whose `Store` is
//! durable, so no reply has to wait. It uses no other file of the example but `shards.rs`.

use crate::shards::Logs;
use kafka_coordination::broker::Appended;
use kafka_coordination::transaction::TransactionMarker;
use kafka_coordination::wire::dispatch::{PreparedAppend, Reply};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition};

pub(crate) fn append(mut call: PreparedAppend, logs: &mut impl Logs, now: Timestamp) -> Reply {
    let partition = &call.partition().clone();
    let appended = logs.with_log(partition, |log, store| call.append(log, now, store));
    // A fenced batch may be stored. After another error, franz-go gives its sequences to other
    // records, which would be acknowledged as its duplicates.
    if appended.flatten().is_some_and(|it| !is_committed(&it, partition, logs)) {
        return ErrorCode::RequestTimedOut.into();
    }
    let reply = logs.with_log(partition, |log, _| call.finish(log));
    reply.unwrap_or_else(|| ErrorCode::NotLeaderOrFollower.into())
}

pub(crate) fn append_marker(
    marker: &TransactionMarker,
    partition: &TopicPartition,
    logs: &mut impl Logs,
    now: Timestamp,
) -> Reply {
    let code = match logs.with_log(partition, |log, store| log.append_marker(marker, now, store)) {
        Some(Ok(appended)) if is_committed(&appended, partition, logs) => ErrorCode::None,
        Some(Err(error)) => error.code(),
        // The next owner may lack a fenced marker, so its coordinator has to send it again.
        Some(Ok(_)) | None => ErrorCode::NotLeaderOrFollower,
    };
    code.into()
}

fn is_committed(appended: &Appended, partition: &TopicPartition, logs: &mut impl Logs) -> bool {
    logs.with_log(partition, |log, _| appended.poll(log)).flatten() == Some(Ok(()))
}
