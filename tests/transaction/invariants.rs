//! The invariants in the docs of the `transaction` module, checked at every step of many random
//! runs.
//!
//! | | test |
//! | --- | --- |
//! | TX-1 | [`the_log_matches_the_entries_in_memory`] |
//! | TX-2 | [`at_most_one_record_per_id_is_in_flight`] |
//! | TX-3 | [`an_id_is_pending_exactly_while_it_is_written_or_prepared`] |
//! | TX-4 | [`init_producer_id_never_returns_the_same_id_and_epoch_twice`] |
//! | TX-5 | [`producer_epochs_never_decrease_and_ids_are_not_reused`] |
//! | TX-6 | [`no_client_gets_the_maximum_producer_epoch`] |
//! | TX-7 | [`all_markers_of_a_transaction_agree`] |
//! | TX-8 | [`every_partition_that_was_added_gets_the_marker`] |
//! | TX-9 | [`an_acknowledged_commit_is_never_aborted`] |
//! | TX-10 | [`markers_of_two_transactions_have_different_epochs`] |
//! | TX-11 | [`a_fenced_producer_stays_fenced`] |
//! | TX-12 | [`a_rejected_request_changes_nothing`] |
//! | TX-13 | [`late_results_change_nothing`] |
//! | TX-14 | [`every_request_gets_one_response`] |
//! | TX-15 | [`every_prepared_transaction_completes`] |
//! | TX-16 | [`state_transitions_are_valid_in_kafka`] |
//! | TX-17 | [`open_transactions_time_out_and_do_not_expire`] |
//! | TX-18 | [`a_record_has_the_previous_producer_id`] |
//! | TX-19 | [`records_round_trip`] |
//! | TX-20 | [`equal_inputs_give_equal_outputs`] |
//!
//! The checks from a consumer's point of view are in [`exactly_once`](crate::exactly_once).

use crate::history::{
    ClientRequest, Event, History, Record, Step, TransactionalId, TransactionalIdState,
};
use kafka_coordination::transaction::{
    EntryChange, MarkOutcome, PartitionChange, ProducerKey, TransactionAnswer, TransactionEntry,
    TransactionState, TransactionValues, decode_transaction_value, encode_transaction_value,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicPartition, TransactionVersion};
use proptest::prelude::*;
use std::collections::{BTreeMap, BTreeSet};
use std::panic::{RefUnwindSafe, catch_unwind};
use std::sync::LazyLock;

const RUNS: u64 = 120;

static HISTORIES: LazyLock<Vec<History>> =
    LazyLock::new(|| (0..RUNS).map(|seed| History::new(seed, seed)).collect());

/// Runs a check on every run, and reports the seed that fails.
fn check_all_runs(check: impl Fn(&History) + RefUnwindSafe) {
    for history in HISTORIES.iter() {
        let result = catch_unwind(|| check(history));
        assert!(result.is_ok(), "seed {}, version {}", history.seed, history.version.level());
    }
}

impl History {
    /// Each step, with the state of the transactional ids before it.
    fn transitions(
        &self,
    ) -> impl Iterator<Item = (&BTreeMap<TransactionalId, TransactionalIdState>, &Step)> {
        self.steps.windows(2).map(|steps| (&steps[0].states, &steps[1]))
    }

    /// The requests, with their transactional ids.
    fn requests(&self) -> BTreeMap<u64, (TransactionalId, ClientRequest)> {
        let requests = self.steps.iter().filter_map(|step| match step.event {
            Event::ClientRequest { request, id, client_request } => {
                Some((request, (id, client_request)))
            }
            _ => None,
        });
        requests.collect()
    }
}

/// Returns the producer id and epoch in a response.
const fn producer_of(response: &TransactionAnswer) -> Option<ProducerKey> {
    match *response {
        TransactionAnswer::InitProducerId(Ok(producer))
        | TransactionAnswer::EndTransaction(Ok(Some(producer))) => Some(producer),
        _ => None,
    }
}

const fn is_error(response: &TransactionAnswer) -> bool {
    matches!(
        response,
        TransactionAnswer::InitProducerId(Err(_))
            | TransactionAnswer::AddPartitions(Err(_))
            | TransactionAnswer::EndTransaction(Err(_))
    )
}

/// Whether `next` directly follows `previous`: by an epoch bump, or by a new producer id after the
/// epoch is exhausted.
const fn follows(next: ProducerKey, previous: ProducerKey) -> bool {
    (next.id == previous.id && next.epoch == previous.epoch + 1)
        || (next.epoch == 0 && previous.epoch == i16::MAX - 1)
}

#[test]
fn the_runs_cover_every_scenario() {
    let mut seen: BTreeMap<&str, usize> = BTreeMap::new();
    let mut count = |what, is_seen| *seen.entry(what).or_default() += usize::from(is_seen);
    for step in HISTORIES.iter().flat_map(|history| &history.steps) {
        let records = step.writes.iter().flatten();
        for Record { entry, .. } in records {
            let values = entry.as_ref().map(|entry| entry.values);
            let is_timed_out = |it: TransactionValues| {
                it.state == TransactionState::PrepareAbort && step.event == Event::Timeout
            };
            count("an id expires", entry.is_none());
            count("a transaction times out", values.is_some_and(is_timed_out));
            count(
                "a producer epoch is exhausted",
                values.is_some_and(|it| it.next_producer_id != -1),
            );
        }
        count("a commit", step.markers.iter().any(|(_, marker, _)| marker.commit));
        count("a late result", step.event == Event::StaleResult);
        count(
            "a failed epoch fence",
            step.states.values().any(|id_state| id_state.has_failed_epoch_fence),
        );
        let rejected = MarkOutcome::Answered(ErrorCode::InvalidProducerEpoch);
        let is_rejected =
            matches!(step.event, Event::MarkerResult { outcome, .. } if outcome == rejected);
        count("a rejected marker", is_rejected);
    }
    assert!(seen.values().all(|&times| times >= 10), "{seen:?}");
}

/// TX-1: replaying the log yields the coordinator's entries. A record whose write failed may still
/// be in the log, which is then ahead of the coordinator.
#[test]
fn the_log_matches_the_entries_in_memory() {
    check_all_runs(|history| {
        let mut log: BTreeMap<TransactionalId, Option<TransactionEntry>> = BTreeMap::new();
        let mut uncertain: BTreeSet<TransactionalId> = BTreeSet::new();
        for step in &history.steps {
            match &step.event {
                Event::Appended { records, result, is_written: true } => {
                    for Record { id, entry } in records {
                        log.insert(id, entry.clone());
                        if result.is_ok() {
                            uncertain.remove(id)
                        } else {
                            uncertain.insert(id)
                        };
                    }
                }
                Event::Failover => {
                    // The new coordinator has read the log.
                    uncertain.clear();
                    let states = step.states.iter();
                    log =
                        states.map(|(&id, id_state)| (id, Some(id_state.entry.clone()))).collect();
                }
                _ => {}
            }
            for (id, id_state) in &step.states {
                let Some(Some(entry)) = log.get(id) else { continue };
                if uncertain.contains(id) {
                    continue;
                }
                let mut values = id_state.entry.values;
                values.last_producer_epoch = entry.values.last_producer_epoch;
                if history.version == TransactionVersion::V0 {
                    // Version 0 of the record lacks these fields.
                    values.previous_producer_id = entry.values.previous_producer_id;
                    values.next_producer_id = entry.values.next_producer_id;
                    values.client_version = entry.values.client_version;
                }
                if id_state.has_failed_epoch_fence
                    || id_state.pending == Some(TransactionState::PrepareAbort)
                {
                    values.producer_epoch = entry.values.producer_epoch;
                }
                assert_eq!(values, entry.values, "{id}");
                let partitions = &id_state.entry.partitions;
                if values.state.is_prepared() {
                    assert!(partitions.iter().all(|it| entry.partitions.contains(it)));
                } else {
                    assert_eq!(*partitions, entry.partitions);
                }
            }
        }
    });
}

/// Returns each step, and the transactional ids with a write in flight after it.
fn in_flight(history: &History) -> impl Iterator<Item = (&Step, Vec<TransactionalId>)> {
    let mut ids = Vec::new();
    history.steps.iter().map(move |step| {
        match &step.event {
            Event::Appended { records, .. } => {
                ids.retain(|id| records.iter().all(|record| record.id != *id));
            }
            Event::Failover => ids.clear(),
            _ => {}
        }
        ids.extend(step.writes.iter().flatten().map(|record| record.id));
        (step, ids.clone())
    })
}

/// TX-2: at most one record of a transactional id is being written at a time.
#[test]
fn at_most_one_record_per_id_is_in_flight() {
    check_all_runs(|history| {
        for (_, ids) in in_flight(history) {
            assert_eq!(ids.iter().collect::<BTreeSet<_>>().len(), ids.len(), "{ids:?}");
        }
    });
}

/// TX-3: a transactional id has a pending state exactly while one of its records is being written,
/// or its transaction is prepared and not complete.
#[test]
fn an_id_is_pending_exactly_while_it_is_written_or_prepared() {
    check_all_runs(|history| {
        for (step, ids) in in_flight(history) {
            for (id, id_state) in &step.states {
                let is_busy = ids.contains(id) || id_state.entry.values.state.is_prepared();
                assert_eq!(id_state.pending.is_some(), is_busy, "{id}: {id_state:?}");
            }
        }
    });
}

/// TX-4: `InitProducerId` returns a new pair of producer id and epoch, unless it is a retry.
#[test]
fn init_producer_id_never_returns_the_same_id_and_epoch_twice() {
    check_all_runs(|history| {
        let requests = history.requests();
        let mut returned = BTreeSet::new();
        for (request, response) in history.steps.iter().flat_map(|step| &step.sent_responses) {
            let Some(producer) = producer_of(response) else { continue };
            let is_new = returned.insert(producer);
            match requests[request].1 {
                ClientRequest::InitProducerId(None) => {
                    assert!(is_new, "{producer:?} is returned twice");
                }
                ClientRequest::InitProducerId(Some(expected)) if !is_new => {
                    assert!(
                        follows(producer, expected),
                        "{producer:?} is returned twice, after {expected:?}"
                    );
                }
                _ => {}
            }
        }
    });
}

/// TX-5: each new pair of producer id and epoch has a higher epoch, or a new producer id.
#[test]
fn producer_epochs_never_decrease_and_ids_are_not_reused() {
    check_all_runs(|history| {
        let requests = history.requests();
        let mut last: BTreeMap<TransactionalId, ProducerKey> = BTreeMap::new();
        let mut returned = BTreeSet::new();
        for (request, response) in history.steps.iter().flat_map(|step| &step.sent_responses) {
            let Some(producer) = producer_of(response) else { continue };
            let is_known = !returned.insert(producer.id);
            let previous_producer = last.insert(requests[request].0, producer);
            if let Some(previous_producer) = previous_producer.filter(|it| it.id == producer.id) {
                // A repeated request gets the same response.
                assert!(
                    producer.epoch >= previous_producer.epoch,
                    "{producer:?} after {previous_producer:?}"
                );
            } else {
                assert!(!is_known, "{producer:?} after {previous_producer:?}");
            }
        }
    });
}

/// TX-6: no client gets a producer epoch above 32766.
#[test]
fn no_client_gets_the_maximum_producer_epoch() {
    check_all_runs(|history| {
        let responses = history.steps.iter().flat_map(|step| &step.sent_responses);
        for producer in responses.filter_map(|(_, response)| producer_of(response)) {
            assert!((0..i16::MAX).contains(&producer.epoch), "{producer:?}");
        }
    });
}

/// Returns the `PrepareCommit` and `PrepareAbort` records in log order: the transactional id, its
/// entry, and the steps until the transaction completes.
fn prepare_records(history: &History) -> Vec<(TransactionalId, &TransactionEntry, &[Step])> {
    let is_prepared =
        |record: &Record| record.entry.as_ref().is_some_and(|it| it.values.state.is_prepared());
    let mut found = Vec::new();
    for (index, step) in history.steps.iter().enumerate() {
        let Event::Appended { records, result: Ok(()), .. } = &step.event else { continue };
        for record in records.iter().filter(|record| is_prepared(record)) {
            let steps = &history.steps[index..];
            let is_open = |step: &Step| {
                let id_state = step.states.get(record.id);
                id_state.is_some_and(|id_state| id_state.entry.values.state.is_prepared())
            };
            let end = steps.iter().position(|step| !is_open(step)).unwrap_or(steps.len());
            found.push((record.id, record.entry.as_ref().unwrap(), &steps[..end]));
        }
    }
    found
}

/// TX-7: all markers of a transaction have the same outcome.
#[test]
fn all_markers_of_a_transaction_agree() {
    check_all_runs(|history| {
        for (id, entry, steps) in prepare_records(history) {
            let markers = steps.iter().flat_map(|step| &step.markers).filter(|it| it.0 == id);
            for (_, marker, _) in markers {
                assert_eq!(marker.producer, entry.values.producer());
                assert_eq!(marker.commit, entry.values.state == TransactionState::PrepareCommit);
            }
        }
    });
}

/// TX-8: each partition that was added gets the marker, unless it was deleted.
#[test]
fn every_partition_that_was_added_gets_the_marker() {
    check_all_runs(|history| {
        let requests = history.requests();
        let mut added: BTreeSet<(TransactionalId, i32)> = BTreeSet::new();
        let mut need_marker: BTreeSet<(TransactionalId, i32)> = BTreeSet::new();
        for step in &history.steps {
            for (request, response) in &step.sent_responses {
                if let (id, ClientRequest::AddPartition(_, partition)) = requests[request]
                    && !is_error(response)
                {
                    added.insert((id, partition));
                }
            }
            let logged = match &step.event {
                Event::MarkerResult { id, partition, outcome } => {
                    let done = [MarkOutcome::Deleted, MarkOutcome::Answered(ErrorCode::None)];
                    if done.contains(outcome) {
                        need_marker.remove(&(*id, *partition));
                    }
                    Vec::new()
                }
                Event::Appended { records, result: Ok(()), .. } => {
                    records.iter().filter_map(|it| Some((it.id, it.entry.as_ref()?))).collect()
                }
                // The new coordinator resumes from the log, and resends all markers.
                Event::Failover => {
                    step.states.iter().map(|(&id, id_state)| (id, &id_state.entry)).collect()
                }
                _ => Vec::new(),
            };
            for (id, entry) in logged {
                let state = entry.values.state;
                if state.is_prepared() || state == TransactionState::Ongoing {
                    let mut added = added.iter().filter(|it| it.0 == id);
                    let contains_partition =
                        |partition| entry.partitions.iter().any(|it| it.partition == partition);
                    assert!(added.all(|it| contains_partition(it.1)), "{id}: {entry:?}");
                }
                if state.is_prepared() {
                    need_marker.extend(entry.partitions.iter().map(|it| (id, it.partition)));
                }
                if state != TransactionState::Ongoing {
                    added.retain(|it| it.0 != id);
                }
            }
            for Record { id, entry } in step.writes.iter().flatten() {
                let state = entry.as_ref().map(|entry| entry.values.state);
                if let Some(TransactionState::CompleteCommit | TransactionState::CompleteAbort) =
                    state
                {
                    assert!(need_marker.iter().all(|it| it.0 != *id), "{id}: {need_marker:?}");
                }
            }
        }
    });
}

/// TX-9: after a successful `EndTxn` commit, the transaction is not aborted.
#[test]
fn an_acknowledged_commit_is_never_aborted() {
    check_all_runs(|history| {
        let requests = history.requests();
        for (index, step) in history.steps.iter().enumerate() {
            for (request, response) in &step.sent_responses {
                let (id, ClientRequest::EndTxn(_, true)) = requests[request] else { continue };
                if is_error(response) {
                    continue;
                }
                // Until the next transaction begins, or the transactional id is re-initialized.
                for later in &history.steps[index..] {
                    match later.states.get(id).map(|id_state| id_state.entry.values.state) {
                        Some(
                            TransactionState::PrepareCommit | TransactionState::CompleteCommit,
                        ) => {}
                        Some(TransactionState::PrepareAbort) => {
                            // An abort without partitions, from a client that does not know whether
                            // a transaction is open.
                            assert!(later.states[id].entry.partitions.is_empty());
                            break;
                        }
                        Some(TransactionState::CompleteAbort) => panic!("{id} is aborted"),
                        _ => break,
                    }
                }
            }
        }
    });
}

/// TX-10: from transaction version 2 on, the markers of two transactions of a producer id have
/// different epochs.
#[test]
fn markers_of_two_transactions_have_different_epochs() {
    check_all_runs(|history| {
        if history.version == TransactionVersion::V2 {
            let prepare_records = prepare_records(history);
            let producers: BTreeSet<_> =
                prepare_records.iter().map(|(_, entry, _)| entry.values.producer()).collect();
            assert_eq!(producers.len(), prepare_records.len());
        }
    });
}

/// TX-11: once a producer is initialized, requests of earlier producers get an error. A client
/// whose transactional id has expired is treated as new, whatever producer id and epoch it sends.
#[test]
fn a_fenced_producer_stays_fenced() {
    check_all_runs(|history| {
        let requests = history.requests();
        let mut returned: BTreeMap<TransactionalId, BTreeSet<ProducerKey>> = BTreeMap::new();
        let mut fenced: BTreeMap<TransactionalId, BTreeSet<ProducerKey>> = BTreeMap::new();
        let mut fenced_when_sent = BTreeSet::new();
        for (before, step) in history.transitions() {
            if let Event::ClientRequest { request, id, client_request } = step.event {
                let is_fenced =
                    |producer| fenced.get(id).is_some_and(|all| all.contains(&producer));
                let is_new = before.get(id).is_none_or(|it| it.entry.values.producer_epoch == -1);
                if client_request.producer().is_some_and(is_fenced) && !is_new {
                    fenced_when_sent.insert(request);
                }
            }
            for (request, response) in &step.sent_responses {
                let is_allowed = is_error(response) || !fenced_when_sent.contains(request);
                assert!(is_allowed, "{:?}: {response:?}", requests[request]);
                let (id, client_request) = requests[request];
                let Some(producer) = producer_of(response) else { continue };
                let all = returned.entry(id).or_default();
                if client_request == ClientRequest::InitProducerId(None) {
                    fenced.entry(id).or_default().extend(all.iter());
                }
                all.insert(producer);
            }
        }
    });
}

/// TX-12: after a rejected request or a failed write, the transactional id's entry is unchanged.
#[test]
fn a_rejected_request_changes_nothing() {
    check_all_runs(|history| {
        for (before, step) in history.transitions() {
            let is_rejected = step.sent_responses.iter().any(|(_, response)| is_error(response));
            let id = match &step.event {
                Event::ClientRequest { id, .. } if is_rejected => id,
                Event::Appended { records, result: Err(_), .. } => &records[0].id,
                _ => continue,
            };
            // A transactional id has no producer epoch while its first record is being written.
            let entry = |states: &BTreeMap<TransactionalId, TransactionalIdState>| {
                let id_state = states
                    .get(id)
                    .filter(|it| it.entry.values.producer_epoch != -1 || it.pending.is_none());
                id_state.map(|id_state| id_state.entry.clone())
            };
            assert_eq!(entry(before), entry(&step.states));
        }
    });
}

/// TX-13: a coordinator ignores the results of another coordinator's writes and markers.
#[test]
fn late_results_change_nothing() {
    check_all_runs(|history| {
        for (before, step) in
            history.transitions().filter(|(_, step)| step.event == Event::StaleResult)
        {
            assert_eq!(*before, step.states);
            assert!(
                step.sent_responses.is_empty() && step.writes.is_empty() && step.markers.is_empty()
            );
        }
    });
}

/// TX-14: every request gets exactly one response.
#[test]
fn every_request_gets_one_response() {
    check_all_runs(|history| {
        let responses = history.steps.iter().flat_map(|step| &step.sent_responses);
        let mut answered: Vec<u64> = responses.map(|(request, _)| *request).collect();
        answered.sort_unstable();
        let requests: Vec<u64> = history.requests().into_keys().collect();
        assert_eq!(answered, requests);
    });
}

/// TX-15: once failures stop, every prepared transaction completes.
#[test]
fn every_prepared_transaction_completes() {
    check_all_runs(|history| {
        for (id, id_state) in &history.steps.last().unwrap().states {
            assert!(!id_state.entry.values.state.is_prepared(), "{id}: {id_state:?}");
            assert_eq!(id_state.pending, None, "{id}: {id_state:?}");
        }
    });
}

/// TX-16: state transitions are the same as in Kafka.
#[test]
fn state_transitions_are_valid_in_kafka() {
    use TransactionState::{
        CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit,
    };
    check_all_runs(|history| {
        for (_, step) in history.transitions() {
            for Record { id, entry } in step.writes.iter().flatten() {
                let current = step.states[id].entry.values.state;
                let has_no_transaction = matches!(current, Empty | CompleteCommit | CompleteAbort);
                let bumps_epoch = history.version == TransactionVersion::V2;
                let is_legal = match entry.as_ref().map(|entry| entry.values.state) {
                    None | Some(Empty) => has_no_transaction,
                    Some(Ongoing) => has_no_transaction || current == Ongoing,
                    // Kafka allows the commit without a transaction since KAFKA-21181.
                    Some(PrepareCommit | PrepareAbort) => {
                        current == Ongoing || (has_no_transaction && bumps_epoch)
                    }
                    Some(CompleteCommit) => current == PrepareCommit,
                    Some(CompleteAbort) => current == PrepareAbort,
                    Some(_) => false,
                };
                assert!(is_legal, "{entry:?} after {current}");
            }
        }
    });
}

/// TX-17: an open transaction is aborted when it times out, and its transactional id does not
/// expire.
#[test]
fn open_transactions_time_out_and_do_not_expire() {
    check_all_runs(|history| {
        for steps in history.steps.windows(2) {
            let [step, next] = steps else { panic!() };
            for Record { id, entry } in step.writes.iter().flatten() {
                assert!(entry.is_some() || step.states[id].entry.values.state.may_expire());
            }
            // Check only after the last deadline that was due at this time has been handled.
            if step.event != Event::Timeout || next.event == Event::Timeout {
                continue;
            }
            for (id, TransactionalIdState { entry, pending, .. }) in &step.states {
                let values = &entry.values;
                let deadline = values.started.as_millis() + i64::from(values.timeout_ms);
                let is_overdue = values.state == TransactionState::Ongoing && deadline < step.time;
                // After an abort whose write failed, the retry is delayed, as in Kafka.
                let is_in_backoff = history.has_failed_abort(step, id);
                assert!(!is_overdue || pending.is_some() || is_in_backoff, "{id}: {entry:?}");
            }
        }
    });
}

impl History {
    /// Whether writing an abort for this transactional id failed in the ten seconds before `step`.
    fn has_failed_abort(&self, step: &Step, id: TransactionalId) -> bool {
        let recent =
            self.steps.iter().filter(|it| (step.time - 10_000..=step.time).contains(&it.time));
        recent
            .filter_map(|it| match &it.event {
                Event::Appended { records, result: Err(_), .. } => records[0].entry.as_ref(),
                _ => None,
            })
            .any(|entry| {
                let is_abort = entry.values.state == TransactionState::PrepareAbort;
                is_abort && step.states[id].entry.values.producer_id == entry.values.producer_id
            })
    }
}

/// TX-18: a record's previous producer id is the producer id that the entry had before. A new
/// producer instance records its own id instead, so that the fenced producer cannot retry.
#[test]
fn a_record_has_the_previous_producer_id() {
    check_all_runs(|history| {
        for step in history.steps.iter().filter(|_| history.version >= TransactionVersion::V1) {
            for Record { id, entry } in step.writes.iter().flatten() {
                if let Some(entry) = entry {
                    let current = step.states[id].entry.values.producer_id;
                    let is_new_instance = matches!(
                        step.event,
                        Event::ClientRequest {
                            client_request: ClientRequest::InitProducerId(None),
                            ..
                        }
                    );
                    let previous = if is_new_instance { entry.values.producer_id } else { current };
                    assert_eq!(entry.values.previous_producer_id, previous);
                }
            }
        }
    });
}

/// TX-20: equal inputs give equal outputs, whatever the hash seed.
#[test]
fn equal_inputs_give_equal_outputs() {
    for history in HISTORIES.iter().take(20) {
        let repeated = History::new(history.seed, history.seed + 1);
        assert!(repeated.steps == history.steps, "seed {}", history.seed);
    }
}

fn entries() -> impl Strategy<Value = TransactionEntry> {
    let names = ["a", "orders", "zoë", "__consumer_offsets"];
    let partition = (0..names.len(), any::<i32>());
    let partitions = prop::collection::btree_set(
        partition.prop_map(move |(name, partition)| TopicPartition::new(names[name], partition)),
        0..300,
    );
    let producer_fields = (any::<i64>(), any::<i64>(), any::<i64>(), any::<i16>(), any::<i32>());
    let rest = (0_i8..8, any::<i64>(), any::<i64>(), 0_u8..3);
    (producer_fields, rest, partitions).prop_map(
        |(producer_fields, (state, started, updated, level), partitions)| {
            let state = TransactionState::from_number(state).unwrap();
            let is_empty = state == TransactionState::Empty;
            let values = TransactionValues {
                producer_id: producer_fields.0,
                previous_producer_id: producer_fields.1,
                next_producer_id: producer_fields.2,
                producer_epoch: producer_fields.3,
                last_producer_epoch: -1,
                timeout_ms: producer_fields.4,
                state,
                started: Timestamp::from_millis(started),
                updated: Timestamp::from_millis(updated),
                client_version: TransactionVersion::new(level),
            };
            let partitions = if is_empty { Vec::new() } else { partitions.into_iter().collect() };
            TransactionEntry { values, partitions }
        },
    )
}

proptest! {
    #![proptest_config(crate::seed::cases(200))]

    /// TX-19: records round-trip through encoding and decoding. Version 0 of the record lacks three
    /// fields.
    #[test]
    fn records_round_trip(entry in entries(), split in any::<u64>()) {
        for version in [TransactionVersion::V0, TransactionVersion::V1] {
            // The entry already has some of the partitions, and the change adds the others.
            let (mut existing, mut added) = (entry.clone(), Vec::new());
            let mut bits = split;
            existing.partitions.retain(|it| {
                bits = bits.rotate_left(1);
                if bits & 1 == 0 { added.push(it.clone()) }
                bits & 1 == 1
            });
            let change = EntryChange { values: entry.values, partitions: PartitionChange::Add(added) };
            let mut bytes = Vec::new();
            encode_transaction_value(&existing, &change, version, &mut bytes);
            let decoded = decode_transaction_value(&bytes).unwrap();
            let mut expected = entry.clone();
            if version == TransactionVersion::V0 {
                expected.values.previous_producer_id = -1;
                expected.values.next_producer_id = -1;
                expected.values.client_version = TransactionVersion::V0;
            }
            prop_assert_eq!(&decoded, &expected);
            existing.apply(change);
            prop_assert_eq!(&existing, &entry);

            let change = EntryChange { values: decoded.values, partitions: PartitionChange::Keep };
            let mut reencoded = Vec::new();
            encode_transaction_value(&decoded, &change, version, &mut reencoded);
            prop_assert_eq!(reencoded, bytes);
        }
    }
}
