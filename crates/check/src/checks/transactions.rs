//! Transactions: their outcomes, what consumers see of them, their fencing and their offsets.

use super::fetches::{ARRIVAL, LONG_WAIT, require_before_timeout};
use super::offsets::require_offset;
use super::{Check, Need, require_in_oldest_too};
use crate::client::IsolationLevel::{ReadCommitted, ReadUncommitted};
use crate::client::Outcome::{Abort, Commit};
use crate::client::TransactionalProducer as Producer;
use crate::client::{Batch, ClassicMember, Committer, Fetch, Group, Log, Stored, Topic};
use crate::context::{Command, Context};
use crate::error::{Blame, Error, Result, optional, require};
use kafka_protocol::ResponseError::{
    self, IllegalGeneration, InvalidProducerEpoch, InvalidProducerIdMapping, InvalidTxnState,
    ProducerFenced, StaleMemberEpoch, TransactionAbortable, UnknownMemberId,
};
use kafka_protocol::messages::ApiKey;
use std::thread;
use std::time::{Duration, Instant};

const ADD: Need = Need::Api(ApiKey::AddPartitionsToTxn, 0);
const END: Need = Need::Api(ApiKey::EndTxn, 0);
const LIST: Need = Need::Api(ApiKey::ListOffsets, 2);
const OFFSETS: Need = Need::Api(ApiKey::TxnOffsetCommit, 3);
const STABLE: Need = Need::Api(ApiKey::OffsetFetch, 7);
const SHORT_TIMEOUT: Duration = Duration::from_secs(3);
const LONG_TIMEOUT: Duration = Duration::from_secs(600);
/// The last is right for a broker that gives the successor another producer id.
const FENCED: &[ResponseError] = &[InvalidProducerEpoch, ProducerFenced, InvalidProducerIdMapping];
const ENDED: &[ResponseError] =
    &[InvalidProducerEpoch, ProducerFenced, InvalidTxnState, TransactionAbortable];
const NOT_FENCED: &str = "The broker has aborted the transaction at its timeout, but does not \
    fence its producer, which then commits only the rest or gets the wrong error. Raise the epoch \
    with the abort, and respond with PRODUCER_FENCED (90). See docs/broker-layer.md, \
    \"Transactions\"";
const ENDED_BY_RESTART: &str = "The restart has ended a transaction that was open, so its producer \
    fails. Load open transactions, and keep them open. See docs/broker-layer.md, \
    \"Restarts\", step 2";

/// A queue refuses a marker with a wrong version, and its transaction then stays open.
const MARKERS: &str = "\"Transactions\": each partition gets a marker. With a `ProducerQueue`, see \
    docs/modules/producer-queue.md, \"Your coordinators\": a marker has its transaction's version";

pub(super) const CHECKS: &[Check] = &[
    Check {
        name: "transaction-coordinator",
        needs: &[ADD, END],
        sent: "FindCoordinator for a transactional id, and Metadata",
        expected: "the node id of one of the brokers",
        harm: "librdkafka never starts a transaction",
        repair: "\"Requests\": `find_coordinator`",
        run: Producer::require_listed_coordinator,
    },
    Check {
        name: "transaction-oldest-version",
        needs: &[ADD, END],
        sent: "transactions with a record and an offset, in the oldest versions that are listed",
        expected: "both to be committed",
        harm: "Older clients cannot use transactions",
        repair: "\"What a host advertises\"",
        run: require_oldest_versions,
    },
    Check {
        name: "transaction-series",
        needs: &[ADD, END],
        sent: "30 commits and aborts without a pause, and a commit of the id's next producer",
        expected: "success, and exactly the committed records with read_committed",
        harm: "Producers fail, or consumers miss committed records or get aborted ones",
        repair: MARKERS,
        run: |context| in_each_version(context, series).blamed(),
    },
    Check {
        name: "transaction-partitions",
        needs: &[ADD, END],
        sent: "an abort and a commit, each with records in three partitions of two topics",
        expected: "only the committed records in each partition",
        harm: "Consumers get a part of a transaction, or stall",
        repair: MARKERS,
        run: |context| {
            in_each_version(context, |log, producer| {
                let [second, third] = &mut Log::pair(context)?;
                let mut logs = [log, second, third];
                for (value, outcome) in [("aborted", Abort), ("committed", Commit)] {
                    if producer.version == 1 {
                        producer.add_partitions(&logs.each_ref().map(|it| it.partition.clone()))?;
                    }
                    logs.iter_mut().try_for_each(|log| producer.produce(log, value))?;
                    producer.end(outcome)?;
                }
                logs.into_iter().try_for_each(|log| require_committed(log, "committed"))
            })
        },
    },
    Check {
        name: "transaction-retries",
        needs: &[ADD, END],
        sent: "batches and EndTxn twice, as after a lost response",
        expected: "success, and each committed record once",
        harm: "A producer fails though its transaction has ended, or stores records twice",
        repair: "\"Requests\"",
        run: |context| {
            in_each_version(context, |log, producer| {
                for (value, outcome) in [("aborted", Abort), ("one", Commit), ("two", Commit)] {
                    producer.fork().write(log, value)?;
                    producer.write(log, value)?;
                    producer.fork().end(outcome)?;
                    producer.end(outcome)?;
                }
                require_committed(log, "one two")
            })
        },
    },
    Check {
        name: "transaction-isolation",
        needs: &[ADD, END, LIST],
        sent: "interleaved transactions of two producers, and fetches from each record",
        expected: "with read_committed only committed records, up to the open transaction",
        harm: "Consumers get records that are aborted or open, or miss committed ones",
        repair: "\"Requests\": `FetchExchange` and `Exchange::list_offsets`",
        run: |context| in_two_steps(context, None, interleave, require_isolation),
    },
    Check {
        name: "transaction-deleted-records",
        needs: &[ADD, END, Need::Api(ApiKey::DeleteRecords, 0)],
        sent: "DeleteRecords for only the first record of an aborted transaction, and fetches",
        expected: "only the committed records with read_committed",
        harm: "After a deletion, consumers get aborted records. The transaction index must keep \
               each entry until its marker is deleted",
        repair: "step 2: `PartitionLog::advance_start_offset`. With a `ProducerQueue`, see \
                 docs/modules/producer-queue.md, \"The transaction index\"",
        run: |context| in_two_steps(context, None, abort_two, require_hidden_after_deletion),
    },
    Check {
        name: "transaction-wake-up",
        needs: &[ADD, END],
        sent: "a fetch with read_committed that may wait for 20 s, a batch, and then its commit",
        expected: "no records before the commit, which ends that wait",
        harm: "Consumers get each transaction late, or before it has ended",
        repair: "\"Delayed fetches\": a marker changes its partition too",
        run: |context| begin_each(context, Producer::DEFAULT_TIMEOUT, require_wake_up).map(drop),
    },
    Check {
        name: "transaction-late-batch",
        needs: &[ADD, END],
        sent: "a batch that arrives after the abort of its transaction",
        expected: "an error such as INVALID_TXN_STATE (48)",
        harm: "The batch blocks consumers for ever, or is committed with the next transaction",
        repair: "\"Transactions\": `Call::Admission`",
        run: |context| {
            in_each_version(context, |log, producer| {
                producer.fork().end(Abort)?;
                // Until the marker is written, a batch may still join the transaction.
                log.read_at_level(ReadCommitted)?;
                require_error("Produce", producer.produce(log, "late"), ENDED)
            })
        },
    },
    Check {
        name: "transaction-epoch-bump",
        needs: &[ADD, END, Need::Api(ApiKey::InitProducerId, 3)],
        sent: "an abort, InitProducerId twice with the producer's id and epoch, and a commit",
        expected: "success, and only the committed record",
        harm: "A producer cannot go on after a batch has failed",
        repair: "\"Requests\"",
        run: |context| {
            in_each_version(context, |log, producer| {
                producer.end(Abort)?;
                producer.fork().init()?;
                producer.init()?;
                commit(producer, log, "committed")?;
                require_committed(log, "committed")
            })
        },
    },
    Check {
        name: "transaction-fencing",
        needs: &[ADD, END],
        sent: "InitProducerId during a transaction, and requests of the id's former producer",
        expected: "an abort, and INVALID_PRODUCER_EPOCH (47) or PRODUCER_FENCED (90) for each",
        harm: "Two instances of an application write the same results",
        repair: "\"Transactions\"",
        run: |context| in_two_steps(context, None, open, require_fencing),
    },
    Check {
        name: "transaction-timeout",
        needs: &[ADD, END],
        sent: "records and an offset in a transaction that outlasts its timeout of 3 s, and then \
               a batch and a commit",
        expected: "an abort of both after that time, and an error such as PRODUCER_FENCED (90)",
        harm: "A producer that has crashed blocks consumers for ever",
        repair: "step 5: poll a shard at its `next_deadline`",
        run: require_timeouts,
    },
    Check {
        name: "transaction-offsets",
        needs: &[ADD, END, OFFSETS, STABLE],
        sent: "offsets of a new group in transactions, and OffsetFetch before and after each end",
        expected: "UNSTABLE_OFFSET_COMMIT (88) with require_stable, and only committed offsets",
        harm: "An application processes records twice, or skips them",
        repair: "\"Transactions\": a marker for `__consumer_offsets` goes to the group shard",
        run: |context| in_two_steps(context, None, stage_first, require_staging),
    },
    Check {
        name: "transaction-stale-offsets",
        needs: &[ADD, END, OFFSETS, Need::Api(ApiKey::JoinGroup, 0)],
        sent: "offsets of a former generation, of an unknown member and of a fenced producer",
        expected: "ILLEGAL_GENERATION (22), UNKNOWN_MEMBER_ID (25) and INVALID_PRODUCER_EPOCH (47)",
        harm: "An instance that has lost a partition commits its results all the same",
        repair: "\"Message types\": pass `TxnOffsetCommit` to `stage_offsets`",
        run: |context| {
            let (group, topic) = (Group::new(context), Topic::new(context)?);
            let [mut first, mut second] = [(); 2].map(|()| ClassicMember::new(&group, &topic));
            ClassicMember::form_group(&mut [&mut first])?;
            let former = first.state.committer.clone();
            ClassicMember::form_group(&mut [&mut first, &mut second])?;
            let current = &second.state.committer;
            let unknown = Committer { member_id: "unknown".into(), ..current.clone() };
            let stale = [IllegalGeneration, UnknownMemberId, StaleMemberEpoch];
            in_each_version(context, |log, producer| {
                stage(producer, &group, current, log, 1)?;
                let send = |by| producer.send_offset(&group, by, log, 2);
                require_error("a former generation's offset", send(&former), &stale)?;
                require_error("an unknown member's offset", send(&unknown), &stale)?;
                producer.successor()?;
                require_error("a fenced producer's offset", send(current), FENCED)?;
                require_error("AddOffsetsToTxn", producer.add_offsets(&group), FENCED)
            })
        },
    },
    Check {
        name: "transaction-rebalance",
        needs: &[ADD, END, OFFSETS, Need::Api(ApiKey::JoinGroup, 0)],
        sent: "AddOffsetsToTxn and a member's offset, between its JoinGroup and its SyncGroup",
        expected: "success, or retriable errors until the rebalance has ended",
        harm: "A producer fails fatally when its consumer's group rebalances",
        repair: "\"Requests\"",
        run: |context| {
            let (group, log) = (Group::new(context), Log::new(context)?);
            let mut producer = Producer::new(context, 1, Producer::DEFAULT_TIMEOUT)?;
            let mut member = ClassicMember::new(&group, &log.partition.topic);
            member.state.withholds_sync = true;
            context.retry(|| member.poll())?;
            let mut send = |by: &Committer| stage(&mut producer, &group, by, &log, 1).blamed();
            match context.briefly(|| send(&member.state.committer)) {
                // The moment has passed with retriable errors, or without a response.
                Err(Error::NotChecked(_)) => {
                    member.state.withholds_sync = false;
                    member.disconnect();
                    ClassicMember::form_group(&mut [&mut member])?;
                    send(&member.state.committer)?;
                }
                sent => sent?,
            }
            producer.end(Abort)
        },
    },
    Check {
        name: "transaction-restart-end",
        needs: &[ADD, END, Need::Restart],
        sent: "a commit directly before a restart, and then a commit of the id's next producer",
        expected: "the records of both",
        harm: "A crash loses a committed transaction, or blocks its id",
        repair: "\"Restarts\", steps 2 and 4",
        run: |context| {
            let first = |log: &mut _, producer: &mut _| commit(producer, log, "first");
            in_two_steps(context, Some(Command::Restart), first, |log, producer, ()| {
                require_committed(log, "first")?;
                commit(&mut producer.successor()?, log, "next")?;
                require_committed(log, "first next")
            })
        },
    },
    Check {
        name: "transaction-restart-isolation",
        needs: &[ADD, END, LIST, Need::Restart],
        sent: "committed, aborted and open transactions, and after a restart fetches and a commit",
        expected: "each transaction to be as it was before",
        harm: "After a restart, consumers get records that are aborted or open",
        repair: "\"Restarts\", steps 1 and 2",
        run: |context| in_two_steps(context, Some(Command::Restart), interleave, require_isolation),
    },
    Check {
        name: "transaction-restart-fencing",
        needs: &[ADD, END, Need::Restart],
        sent: "an open transaction, a restart, InitProducerId, and requests of the former producer",
        expected: "an abort, and INVALID_PRODUCER_EPOCH (47) or PRODUCER_FENCED (90) for each",
        harm: "After a restart, a transaction blocks consumers, or two instances write",
        repair: "\"Restarts\", step 2",
        run: |context| in_two_steps(context, Some(Command::Restart), open, require_fencing),
    },
    Check {
        name: "transaction-restart-offsets",
        needs: &[ADD, END, OFFSETS, STABLE, Need::Restart],
        sent: "an offset in a transaction, and after a restart OffsetFetch and the commit",
        expected: "UNSTABLE_OFFSET_COMMIT (88) with require_stable, and then that offset",
        harm: "After a restart, an application processes records twice, or skips them",
        repair: "\"Restarts\", step 2",
        run: |context| in_two_steps(context, Some(Command::Restart), stage_first, require_staging),
    },
];

/// Runs the scenario in each transaction version, on a transaction that has the record `open`.
fn in_each_version<'a>(
    context: &'a Context,
    scenario: impl Fn(&mut Log<'a>, &mut Producer<'a>) -> Result,
) -> Result {
    let run = |log: &mut _, it: &mut _| open(log, it).and_then(|_| scenario(log, it).blamed());
    begin_each(context, Producer::DEFAULT_TIMEOUT, run).map(drop)
}

/// Sets each transaction version up, runs the command, and then checks each.
fn in_two_steps<'a, T>(
    context: &'a Context,
    command: Option<Command>,
    set_up: impl Fn(&mut Log<'a>, &mut Producer<'a>) -> Result<T>,
    check: impl Fn(&mut Log<'a>, &mut Producer<'a>, T) -> Result,
) -> Result {
    let timeout = if command.is_some() { LONG_TIMEOUT } else { Producer::DEFAULT_TIMEOUT };
    let begun = begin_each(context, timeout, set_up)?;
    command.map_or(Ok(()), |it| context.run(it))?;
    check_each(begun, check)
}

/// Runs the step with a new log and a new producer for each transaction version.
fn begin_each<'a, T>(
    context: &'a Context,
    timeout: Duration,
    step: impl Fn(&mut Log<'a>, &mut Producer<'a>) -> Result<T>,
) -> Result<Vec<(Log<'a>, Producer<'a>, T)>> {
    let versions = 1..=Producer::newest_version(context)?;
    let new = versions.map(|it| Ok((Log::new(context)?, Producer::new(context, it, timeout)?)));
    // No transaction's time runs while a topic is created.
    let begun = new.collect::<Result<Vec<_>>>()?.into_iter().map(|(mut log, mut producer)| {
        let value = step(&mut log, &mut producer).map_err(|it| in_version(&producer, it))?;
        Ok((log, producer, value))
    });
    begun.collect()
}

fn check_each<'a, T>(
    begun: Vec<(Log<'a>, Producer<'a>, T)>,
    check: impl Fn(&mut Log<'a>, &mut Producer<'a>, T) -> Result,
) -> Result {
    begun.into_iter().try_for_each(|(mut log, mut producer, value)| {
        log.find_again()?;
        check(&mut log, &mut producer, value).blamed().map_err(|it| in_version(&producer, it))
    })
}

fn in_version(producer: &Producer<'_>, error: Error) -> Error {
    error.with(format!("in transaction version {}", producer.version))
}

/// Begins a transaction, and returns a time before that.
fn open(log: &mut Log<'_>, producer: &mut Producer<'_>) -> Result<Instant> {
    let start = Instant::now();
    match producer.write(log, "open") {
        Err(Error::Unexpected(_)) if start.elapsed() >= producer.timeout => {
            Err(Error::NotChecked("the first write has outlasted its transaction".into()))
        }
        written => written.map(|()| start),
    }
}

fn commit(producer: &mut Producer<'_>, log: &mut Log<'_>, value: &str) -> Result {
    producer.write(log, value)?;
    producer.end(Commit)
}

fn require_error(request: &str, result: Result, errors: &[ResponseError]) -> Result {
    match result {
        Ok(()) => require(false, format!("success for {request}")),
        Err(error) if errors.iter().any(|&it| error.is(it)) => Ok(()),
        other => other,
    }
}

/// Waits until no transaction is open. A consumer must then get these values, and no others.
fn require_committed(log: &mut Log<'_>, values: &str) -> Result {
    log.read_at_level(ReadCommitted)?.require_values(values.split_whitespace())
}

/// `seen` is what clients see of an open transaction. If that is wrong because a restart has ended
/// the transaction, the broker neither leaks nor hides anything, and needs another repair.
fn unless_ended_by_restart(context: &Context, producer: &mut Producer<'_>, seen: Result) -> Result {
    if context.has_restarted.get()
        && matches!(seen, Err(Error::Mistake(_) | Error::Unexpected(_)))
        && let Err(refusal) = producer.end(Commit)
        && ENDED.iter().chain(FENCED).any(|&it| refusal.is(it))
    {
        return Err(Error::OtherMistake(refusal.to_string(), ENDED_BY_RESTART));
    }
    seen
}

fn require_oldest_versions(context: &Context) -> Result {
    let mut log = Log::new(context)?;
    let new = || Producer::new(context, 1, Producer::DEFAULT_TIMEOUT);
    commit(&mut new()?, &mut log, "newest")?;
    require_committed(&mut log, "newest").map_err(Error::in_set_up)?;
    context.in_oldest_versions(|| commit(&mut new()?, &mut log, "oldest")).blamed()?;
    require_committed(&mut log, "newest oldest")?;
    require_in_oldest_too(context, || {
        let mut producer = new()?;
        let group = stage_first(&mut log, &mut producer)?;
        producer.end(Commit)?;
        context.until("no committed offset", || Ok(group.offset(&log.partition.topic)? == 1))
    })
}

fn series(log: &mut Log<'_>, producer: &mut Producer<'_>) -> Result {
    let mut committed = vec!["open".to_owned()];
    for (number, outcome) in (1..=30).zip([Commit, Abort, Abort, Commit].into_iter().cycle()) {
        let value = format!("{}{number}", if outcome == Commit { "c" } else { "aborted" });
        producer.write(log, &value)?;
        producer.end(outcome)?;
        committed.extend((outcome == Commit).then_some(value));
    }
    commit(&mut producer.successor()?, log, "next")?;
    require_committed(log, &format!("{} next", committed.join(" ")))
}

/// Leaves a transaction of `first` open, between two records without a producer.
fn interleave(log: &mut Log<'_>, first: &mut Producer<'_>) -> Result {
    let second = &mut Producer::new(log.context(), first.version, first.timeout)?;
    commit(first, log, "c1")?;
    first.write(log, "aborted1")?;
    commit(second, log, "c2")?;
    first.write(log, "aborted2")?;
    second.write(log, "aborted3")?;
    first.end(Abort)?;
    commit(first, log, "c3")?;
    second.end(Abort)?;
    log.store(&Batch::plain(0))?;
    first.write(log, "open")?;
    log.store(&Batch::plain(1)).map(drop)
}

fn require_isolation(log: &mut Log<'_>, producer: &mut Producer<'_>, (): ()) -> Result {
    let seen = require_hidden(log);
    unless_ended_by_restart(log.context(), producer, seen)?;
    producer.end(Commit)?;
    require_committed(log, "c1 c2 c3 plain0 open plain1")
}

/// What `interleave` has aborted or left open must show only with `read_uncommitted`.
fn require_hidden(log: &mut Log<'_>) -> Result {
    let all = log.read()?;
    all.require_values("c1 aborted1 c2 aborted2 aborted3 c3 plain0 open plain1".split(' '))?;
    let Stored(all) = all;
    let [.., stable, open, behind] = &*all else { return require(false, "too few records") };
    for from in all.iter().map(|it| it.offset).filter(|&it| it < open.offset) {
        let due = all.iter().filter(|it| (from..open.offset).contains(&it.offset));
        let due = due.map(|it| &*it.value).filter(|it| !it.starts_with("aborted"));
        log.read_until(from, ReadCommitted, &stable.value)?.written().require_values(due)?;
    }
    let fetch = Fetch::of([(&log.partition, open.offset)]).at(ReadCommitted);
    let fetched = log.context().retry(|| log.connect()?.fetch(&fetch)?.successful())?;
    require(fetched.records(&log.partition).is_empty(), "the open transaction's record")?;
    let reported = fetched.part(&log.partition).map_or(-1, |it| it.last_stable_offset);
    for (api, last) in
        [("Fetch", reported), ("ListOffsets", log.list_offset(Fetch::LATEST, ReadCommitted)?)]
    {
        let came = format!("the last stable offset {last} from {api}, in place of {}", open.offset);
        // A marker may lie between the two records.
        require(stable.offset < last && last <= open.offset, came)?;
    }
    let end = log.list_offset(Fetch::LATEST, ReadUncommitted)?;
    require(end > behind.offset, format!("the end {end} from ListOffsets with read_uncommitted"))
}

/// Returns an offset between the two records of an aborted transaction.
fn abort_two(log: &mut Log<'_>, first: &mut Producer<'_>) -> Result<i64> {
    let second = &mut Producer::new(log.context(), first.version, first.timeout)?;
    first.write(log, "deleted")?;
    let inside = log.end;
    first.write(log, "aborted1")?;
    // Without this one, a wrong broker would list no aborted transaction, which blames no step.
    second.write(log, "aborted2")?;
    first.end(Abort)?;
    second.end(Abort)?;
    commit(first, log, "committed")?;
    // This also waits for the markers, since only they give the index its entries.
    require_committed(log, "committed").map_err(Error::in_set_up).map(|()| inside)
}

fn require_hidden_after_deletion(log: &mut Log<'_>, _: &mut Producer<'_>, inside: i64) -> Result {
    log.delete_below(inside)?;
    require_committed(log, "committed")
}

fn require_fencing(log: &mut Log<'_>, former: &mut Producer<'_>, _: Instant) -> Result {
    let mut successor = former.successor()?;
    require_committed(log, "")?;
    require_error("Produce", former.produce(log, "fenced"), FENCED)?;
    // The former producer must neither add to this transaction nor end it.
    successor.write(log, "committed")?;
    let partitions = [log.partition.clone()];
    require_error("AddPartitionsToTxn", former.add_partitions(&partitions), FENCED)?;
    require_error("a commit", former.end(Commit), FENCED)?;
    require_error("an abort", former.end(Abort), FENCED)?;
    successor.end(Commit)?;
    require_committed(log, "committed")?;
    // This comes last, since Kafka aborts an open transaction before it compares the epochs.
    optional(require_error("InitProducerId", former.init(), FENCED))
}

fn require_wake_up(log: &mut Log<'_>, producer: &mut Producer<'_>) -> Result {
    let fetch = Fetch { max_wait: LONG_WAIT, ..log.fetch_from_end().at(ReadCommitted) };
    let (mut connection, mut start) = (log.connect()?, Instant::now());
    let mut pending = connection.send_fetch(&fetch)?;
    connection.responds_within(ARRIVAL)?;
    open(log, producer)?;
    // A slow response could come after the commit, and look right. This one is awaited before it.
    let brief = Fetch { max_wait: ARRIVAL, ..fetch.clone() };
    let fetched = log.context().retry(|| log.connect()?.fetch(&brief)?.successful())?;
    require(fetched.records(&log.partition).is_empty(), "the open transaction's record")?;
    let mut has_waited = !connection.responds_within(ARRIVAL)?;
    // The batch may end the wait, if the response is empty.
    if !has_waited {
        let fetched = connection.fetched(&pending, &fetch.listed)?.successful().blamed()?;
        require(fetched.records(&log.partition).is_empty(), "the open transaction's record")?;
        start = Instant::now();
        pending = connection.send_fetch(&fetch)?;
        has_waited = !connection.responds_within(ARRIVAL)?;
    }
    producer.end(Commit)?;
    connection.fetched(&pending, &fetch.listed)?.successful().blamed()?;
    require_before_timeout(start)?;
    if has_waited { Ok(()) } else { Err(Error::Skipped("no fetch has waited".into())) }
}

fn require_timeouts(context: &Context) -> Result {
    let mut begun = begin_each(context, SHORT_TIMEOUT, |log, producer| {
        let (start, group) = (open(log, producer)?, Group::new(context));
        // A broker may lack offsets in transactions, and other checks report their faults.
        let stable = context.briefly(|| {
            stage(producer, &group, &Committer::NO_MEMBER, log, 1)?;
            group.stable_offset(&log.partition.topic)
        });
        Ok((start, matches!(stable, Ok(None)).then_some(group)))
    })?;
    // A broker's timer may be a little early.
    let is_early = |start: Instant| start.elapsed() + Duration::from_secs(1) < SHORT_TIMEOUT;
    // All versions go on side by side, since the wait for one abort would hide that another is early.
    while begun.iter().any(|(.., (start, _))| is_early(*start)) {
        for (log, producer, (start, _)) in &mut begun {
            if is_early(*start)
                && let Err(Error::Unexpected(came)) = producer.produce(log, "open")
                && is_early(*start)
            {
                return Err(in_version(
                    producer,
                    Error::Mistake(format!("an early abort: {came}")),
                ));
            }
        }
        thread::sleep(SHORT_TIMEOUT / 8);
    }
    check_each(begun, |log, producer, (_, group)| {
        require_committed(log, "")?;
        group.map_or(Ok(()), |it| require_stable(&it, log, -1))?;
        // With its old epoch, the producer would begin another transaction, and then commit that.
        let fenced = require_error("a further write", producer.write(log, "late"), ENDED)
            .and_then(|()| require_error("a commit", producer.end(Commit), ENDED));
        fenced.blamed().map_err(|error| match error {
            Error::Mistake(came) => Error::OtherMistake(came, NOT_FENCED),
            other => other,
        })?;
        producer.successor().map(drop)
    })
}

/// Waits until the marker of an ended transaction has reached the group.
fn require_stable(group: &Group<'_>, log: &Log<'_>, offset: i64) -> Result {
    let unstable = || Error::Retriable("UNSTABLE_OFFSET_COMMIT (88) after the end".into());
    let stable = || group.stable_offset(&log.partition.topic)?.ok_or_else(unstable);
    require_offset(log.context().retry(stable)?, offset)
}

fn stage(
    it: &mut Producer<'_>,
    group: &Group<'_>,
    by: &Committer,
    log: &Log<'_>,
    offset: i64,
) -> Result {
    if it.version == 1 {
        it.add_offsets(group)?;
    }
    it.send_offset(group, by, log, offset)
}

/// The first offset of a new group, in a transaction without records.
fn stage_first<'a>(log: &mut Log<'a>, producer: &mut Producer<'a>) -> Result<Group<'a>> {
    let group = Group::new(log.context());
    stage(producer, &group, &Committer::NO_MEMBER, log, 1).blamed().map(|()| group)
}

#[expect(clippy::needless_pass_by_value, reason = "`in_two_steps` hands the group over")]
fn require_staging(log: &mut Log<'_>, producer: &mut Producer<'_>, group: Group<'_>) -> Result {
    let topic = log.partition.topic.clone();
    for (staged, outcome, before, after) in
        [(1, Commit, -1, 1), (2, Abort, 1, 1), (3, Commit, 1, 3)]
    {
        if staged > 1 {
            producer.write(log, "result")?;
            stage(producer, &group, &Committer::NO_MEMBER, log, staged)?;
        }
        let seen =
            require(group.stable_offset(&topic)?.is_none(), "no error while an offset is staged");
        unless_ended_by_restart(log.context(), producer, seen)?;
        require_offset(group.offset(&topic)?, before)?;
        producer.end(outcome)?;
        require_stable(&group, log, after)?;
    }
    let is_whole = group.committed(&topic, 1)? == Some(vec![(3, 0, "state".into())]);
    require(is_whole, "an offset without its leader epoch or its metadata")
}
