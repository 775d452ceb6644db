//! Fetch sessions (KIP-227).
//!
//! A broker may evict a session at any time, so each scenario begins again after a retriable error.

use super::fetches::{
    LONG_WAIT, TRIES, is_out_of_range, readable_log, require_before_timeout, require_waits,
};
use super::{Check, Need};
use crate::client::IsolationLevel::{ReadCommitted, ReadUncommitted};
use crate::client::{Fetch, Fetched, Log, Session};
use crate::context::Context;
use crate::error::{Blame, Error, Result, name_of, require};
use kafka_protocol::ResponseError::{self, FetchSessionIdNotFound, InvalidFetchSessionEpoch};
use kafka_protocol::messages::ApiKey;
use std::time::Instant;

const SESSIONS: &[Need] = &[Need::Api(ApiKey::Fetch, 7)];

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "fetch-session-continues",
        needs: SESSIONS,
        sent: "a fetch that opens a session, and two incremental ones",
        expected: "no error, and the session's id in each response",
        harm: "A consumer needs a new session, and a full fetch, again and again",
        repair: "steps 1 and 6",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| Session::open(&log, &log.fetch_from_start()).map(drop))?;
            context.retry(|| continued_session(&log)).blamed()
        },
    },
    Check {
        name: "fetch-session-waits",
        needs: SESSIONS,
        sent: "incremental fetches at the end of a partition, which list it or list nothing",
        expected: "a response without an error once max_wait_ms has passed",
        harm: "An idle consumer polls without a pause, loses its session, or times out",
        repair: "step 5",
        run: |context| {
            let log = readable_log(context)?;
            context.retry(|| continued_session(&log))?;
            let waits = || {
                let (mut session, _) = Session::open(&log, &log.fetch_from_start())?;
                require_waits(&log.fetch_from_end(), |it| session.fetch(it))?;
                // An idle consumer of Java's sends only these.
                let unlisted = require_waits(&Fetch::default(), |it| session.fetch(it));
                unlisted.map_err(|it| it.with("for fetches that list nothing"))
            };
            context.retry(waits).blamed()
        },
    },
    Check {
        name: "fetch-session-forgotten",
        needs: SESSIONS,
        sent: "an incremental fetch that forgets a partition with new records",
        expected: "responses without that partition",
        harm: "Java's consumer rejects such a response, and starts a new session",
        repair: "step 2",
        run: |context| {
            let [kept, mut dropped] = Log::pair(context)?;
            context.retry(|| {
                let both =
                    Fetch::of([(&kept.partition, kept.end), (&dropped.partition, dropped.end)]);
                let (mut session, _) = Session::open(&kept, &both)?;
                dropped.append()?;
                let forget =
                    Fetch { forgotten: Some(dropped.partition.clone()), ..Fetch::default() };
                for fetch in [forget, Fetch::default()] {
                    let fetched = session.fetch(&fetch)?;
                    require(fetched.part(&dropped.partition).is_none(), "a response with it")?;
                }
                Ok(())
            })
        },
    },
    Check {
        name: "fetch-session-unlisted",
        needs: SESSIONS,
        sent: "a batch to each of a session's two partitions, and fetches that list neither",
        expected: "both batches",
        harm: "A consumer that has caught up gets no further records",
        repair: "step 3; with change tracking, mark each append",
        run: |context| {
            let [mut first, mut second] = Log::pair(context)?;
            context.retry(|| {
                let both =
                    Fetch::of([(&first.partition, first.end), (&second.partition, second.end)]);
                let (mut session, _) = Session::open(&first, &both)?;
                // The first incremental fetch may read all partitions, whatever has changed.
                session.fetch(&Fetch::default())?;
                let mut position = Fetch::default();
                for log in [&mut first, &mut second] {
                    let offset = log.append()?;
                    await_record(&mut session, log, offset, position)?;
                    position = log.fetch_from_end();
                }
                Ok(())
            })
        },
    },
    Check {
        name: "fetch-session-backlog",
        needs: SESSIONS,
        sent: "an incremental fetch of older records, with each isolation level",
        expected: "those records, although the high watermark has not moved",
        harm: "A consumer with a backlog stalls until the next append",
        repair: "step 4: call `with_records`",
        run: |context| {
            let log = Log::new(context)?;
            for level in [ReadUncommitted, ReadCommitted] {
                let with_level = |fetch: Fetch| fetch.at(level);
                context.retry(|| {
                    let (mut session, _) = Session::open(&log, &with_level(log.fetch_from_end()))?;
                    await_record(&mut session, &log, log.start, with_level(log.fetch_from_start()))
                })?;
            }
            Ok(())
        },
    },
    Check {
        name: "fetch-session-byte-limit",
        needs: SESSIONS,
        sent: "fetches with limits of 1 kB, for two partitions with two batches of 4 kB each",
        expected: "every batch to arrive",
        harm: "Records that a limit has withheld wait for the partition's next append",
        repair: "steps 3 and 4, and `with_revisit` for change tracking",
        run: |context| {
            let mut logs = Log::pair(context)?;
            for log in &mut logs {
                log.append_large()?;
                log.append_large()?;
            }
            context.retry(|| read_backlog(context, &logs))
        },
    },
    Check {
        name: "fetch-session-new-error",
        needs: SESSIONS,
        sent: "an incremental fetch beyond the end of a partition",
        expected: "OFFSET_OUT_OF_RANGE (1), as without a session",
        harm: "A consumer never learns of an error, and stalls",
        repair: "step 4: use `PartitionRead::failed`",
        run: |context| {
            let log = Log::new(context)?;
            let beyond = Fetch::of([(&log.partition, log.end.saturating_add(1000))]);
            let is_out_of_range = |fetched| is_out_of_range(fetched, &log.partition);
            if !context.retry(|| is_out_of_range(log.connect()?.fetch(&beyond)?))? {
                return Err(Error::Skipped("it needs fetch-out-of-range to pass".into()));
            }
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_end())?;
                require(is_out_of_range(session.try_fetch(&beyond)?)?, "no error")
            })
        },
    },
    Check {
        name: "fetch-session-wrong-epoch",
        needs: SESSIONS,
        sent: "an incremental fetch with a wrong epoch",
        expected: "INVALID_FETCH_SESSION_EPOCH (71), or FETCH_SESSION_ID_NOT_FOUND (70)",
        harm: "After a lost request, a consumer and its broker disagree on what it fetches",
        repair: "step 6",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_start())?;
                session.epoch += 5;
                require_session_error(&session.try_fetch(&log.fetch_from_start())?)
            })
        },
    },
    Check {
        name: "fetch-session-closed",
        needs: SESSIONS,
        sent: "an incremental fetch of a session that was closed",
        expected: "FETCH_SESSION_ID_NOT_FOUND (70), or INVALID_FETCH_SESSION_EPOCH (71)",
        harm: "After an eviction or a restart, a consumer stalls",
        repair: "step 6",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_start())?;
                session.close()?;
                require_session_error(&session.try_fetch(&log.fetch_from_start())?)
            })
        },
    },
    Check {
        name: "fetch-session-error-at-once",
        needs: SESSIONS,
        sent: "an incremental fetch with a wrong epoch, which may wait for 20 s",
        expected: "its error at once",
        harm: "After each error, a consumer gets its next records late",
        repair: "step 5",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_start())?;
                session.epoch += 5;
                let start = Instant::now();
                let fetch = Fetch { max_wait: LONG_WAIT, ..log.fetch_from_start() };
                if session.try_fetch(&fetch)?.error_code == 0 {
                    return Err(Error::Skipped(
                        "it needs fetch-session-wrong-epoch to pass".into(),
                    ));
                }
                require_before_timeout(start)
            })
        },
    },
    Check {
        name: "fetch-session-reopened",
        needs: SESSIONS,
        sent: "a fetch with the id of a live session, and the epoch 0",
        expected: "a full response, also with an idle partition",
        harm: "Java's consumer rejects the response, and cannot recover from an error",
        repair: "steps 2 and 6",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| {
                let (mut session, opened) = Session::open(&log, &log.fetch_from_end())?;
                if opened.part(&log.partition).is_none() {
                    return Err(Error::Unexpected("a first response without the partition".into()));
                }
                let fetched = session.reopen(&log.fetch_from_end())?;
                require(fetched.part(&log.partition).is_some(), "a response without it")
            })
        },
    },
    Check {
        name: "fetch-session-idle",
        needs: SESSIONS,
        sent: "incremental fetches of a partition without news",
        expected: "responses that leave it out",
        harm: "Each response has all partitions, so the session saves nothing",
        repair: "step 6",
        run: |context| {
            let log = Log::new(context)?;
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_end())?;
                for _ in 0..TRIES {
                    if session.fetch(&Fetch::default())?.part(&log.partition).is_none() {
                        return Ok(());
                    }
                }
                require(false, format!("it in each of {TRIES} responses"))
            })
        },
    },
    Check {
        name: "fetch-session-high-watermark",
        needs: SESSIONS,
        sent: "a batch, and an incremental fetch that skips it",
        expected: "the new high watermark, although there are no records",
        harm: "A consumer reports a wrong lag",
        repair: "step 6: respond with each included partition",
        run: |context| {
            let mut log = Log::new(context)?;
            context.retry(|| {
                let (mut session, _) = Session::open(&log, &log.fetch_from_end())?;
                log.append()?;
                for _ in 0..TRIES {
                    let fetched = session.fetch(&log.fetch_from_end())?;
                    if fetched.part(&log.partition).is_some_and(|it| it.high_watermark >= log.end) {
                        return Ok(());
                    }
                }
                require(false, format!("{TRIES} responses without it"))
            })
        },
    },
    Check {
        name: "fetch-session-recreated",
        needs: &[Need::Api(ApiKey::Fetch, 13), Need::Api(ApiKey::DeleteTopics, 0)],
        sent: "incremental fetches of a topic that was deleted, and created again with records",
        expected: "a retriable error, such as UNKNOWN_TOPIC_ID (100) or INCONSISTENT_TOPIC_ID (103)",
        harm: "A consumer reads the new topic from its old offset on, or stalls",
        repair: "step 3",
        run: |context| {
            let old = Log::new(context)?;
            let topic = old.partition.topic.clone().with_id()?;
            let (mut session, _) = context.retry(|| Session::open(&old, &old.fetch_from_end()))?;
            let mut new = Log::of(context, topic.recreate(context)?.partition(0))?;
            new.append()?;
            let fails = || match session.fetch(&Fetch::default()) {
                Ok(fetched) => {
                    let has_records = !fetched.records(&old.partition).is_empty();
                    require(!has_records, "records of the new topic").map(|()| false)
                }
                Err(Error::Retriable(_)) => Ok(true),
                Err(error) => Err(error),
            };
            context.until("responses without an error", fails).blamed()
        },
    },
];

/// None of these fetches has to wait.
fn continued_session(log: &Log<'_>) -> Result {
    let (mut session, _) = Session::open(log, &log.fetch_from_start())?;
    session.fetch(&log.fetch_from_start())?;
    session.fetch(&log.fetch_from_start()).map(drop)
}

/// Sends this fetch, and then fetches that list nothing, until a response has the record.
fn await_record(session: &mut Session<'_>, log: &Log<'_>, offset: i64, mut fetch: Fetch) -> Result {
    let arrives = || {
        let fetched = session.fetch(&fetch)?;
        fetch.listed.clear();
        Ok(fetched.has(&log.partition, offset))
    };
    log.context().until("responses without that record", arrives).blamed()
}

/// Reads both logs to their ends. As a client does, it lists only the positions that have moved.
fn read_backlog(context: &Context, logs: &[Log<'_>; 2]) -> Result {
    let [first, second] = logs;
    let both = Fetch::of([(&first.partition, first.start), (&second.partition, second.start)]);
    let mut positions = both.listed.clone();
    let mut fetch = both.with_small_limits();
    let (mut session, mut fetched) = Session::open(first, &fetch)?;
    if positions.iter().all(|(partition, _)| fetched.records(partition).is_empty()) {
        return Err(Error::Retriable("first responses without records".into()));
    }
    let is_read = || {
        fetch.listed.clear();
        for (partition, position) in &mut positions {
            if let Some(last) = fetched.records(partition).last() {
                *position = last.offset.saturating_add(1);
                fetch.listed.push((partition.clone(), *position));
            }
        }
        if positions.iter().zip(logs).all(|((_, position), log)| *position >= log.end) {
            return Ok(true);
        }
        fetched = session.fetch(&fetch)?;
        Ok(false)
    };
    context.until("responses without the remaining batches", is_read).blamed()
}

/// Clients treat the two errors alike: they open a new session.
fn require_session_error(fetched: &Fetched) -> Result {
    match ResponseError::try_from_code(fetched.error_code) {
        Some(FetchSessionIdNotFound | InvalidFetchSessionEpoch) => Ok(()),
        error => require(false, error.map_or_else(|| "no error".into(), name_of)),
    }
}
