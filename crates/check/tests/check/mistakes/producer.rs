//! Mistakes with the guide to `producer`. Nearly each request of the program has one batch.

use super::Case;
use super::fetch::{edit_records, edits_fetched};
use crate::Run;
use crate::commands::run_with_commands;
use crate::proxy::{Call, Hook, Proxy};
use crate::right_brokers::builds_new_batches;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::produce_response::{
    PartitionProduceResponse, TopicProduceResponse,
};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, DeleteTopicsRequest, FetchRequest, InitProducerIdRequest, ProduceRequest,
    ProduceResponse,
};
use kafka_coordination::wire::kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use std::collections::{HashMap, HashSet};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, SystemTime};

const SLOW_WRITE: Duration = Duration::from_millis(300);

pub(super) fn cases() -> Vec<Case> {
    [idempotence(), ordinary_requests(), versions_and_restarts()].into_iter().flatten().collect()
}

fn versions_and_restarts() -> Vec<Case> {
    let closes_at_5 = Hook::on_frames(Some(ApiKey::ApiVersions as i16), |call, frame| {
        if call.version >= 5 { None } else { call.forward_frame(&frame) }
    });
    let only_new_ids = Hook::after(|call, _: &InitProducerIdRequest, response| {
        if call.version == 0 {
            response.error_code = ErrorCode::UnsupportedVersion.code();
        }
    });
    let no_log_start = Hook::on(|call, mut request| {
        if records(&mut request)[0].sequence == 7 {
            Some(response(&request, ErrorCode::UnknownProducerId))
        } else {
            call.forward(&request)
        }
    });
    vec![
        ("producer-newer-client", closes_at_5, "a closed connection in place of the response"),
        ("producer-oldest-version", only_new_ids, "InitProducerId, in the oldest versions"),
        ("producer-first-sequence", no_log_start, "(59) with the log start offset -1"),
        ("producer-restart-offsets", hides_last_batch(), "before the next write"),
    ]
}

/// After a restart, a partition's last batch shows only once another one follows it.
fn hides_last_batch() -> Hook {
    let written = Arc::new(Mutex::new(HashSet::new()));
    let writes = Arc::clone(&written);
    Hook::before(move |call, request: &mut ProduceRequest| {
        writes.lock().unwrap().insert((call.restarts(), request.topic_data[0].topic_id));
    })
    .and(Hook::after(move |call, request: &FetchRequest, response| {
        if !written.lock().unwrap().contains(&(call.restarts(), request.topics[0].topic_id)) {
            let partition = &mut response.responses[0].partitions[0];
            partition.high_watermark -= 1;
            let end = partition.high_watermark;
            edit_records(response, |records| records.retain(|it| it.offset < end));
        }
    }))
}

fn ordinary_requests() -> Vec<Case> {
    let gap = edits_fetched(|it| it.offset += if it.offset > 1 { 998 } else { 0 });
    let control = edits_fetched(|it| it.control = it.key.as_ref().unwrap().starts_with(b"invalid"));
    let starts_again = Hook::after(|call, request: &ProduceRequest, response| {
        if call.restarts() > 0 && identity(&mut request.clone()).is_none() {
            response.responses[0].partition_responses[0].base_offset = 1;
        }
    });
    let counts_batches = edits_fetched(|it| it.offset -= if it.offset > 4 { 2 } else { 0 });
    let no_nulls = edits_fetched(|it| it.value = Some(it.value.take().unwrap_or_default()));
    let drops_compressed = Hook::on(|call, mut request| {
        let is_compressed = batch(&mut request)[22] & 7 != 0;
        if is_compressed {
            Some(response(&request, ErrorCode::None))
        } else {
            call.forward(&request)
        }
    });
    let first_partition = Hook::on(|call, mut request: ProduceRequest| {
        let dropped = request.topic_data[0].partition_data.split_off(1);
        let mut response = call.forward(&request)?;
        let entries = &mut response.responses[0].partition_responses;
        let first = entries[0].clone();
        entries.extend(dropped.iter().map(|it| first.clone().with_index(it.index)));
        Some(response)
    });
    let responds = Hook::before(|_, it: &mut ProduceRequest| it.acks = 1).without_acks();
    let is_lost = AtomicBool::new(false);
    let loses_half = Hook::on(move |call, request: ProduceRequest| {
        if !is_lost.fetch_not(Ordering::SeqCst) {
            call.forward(&request.with_acks(1));
        }
        None
    });
    let from_zero = refuses(ErrorCode::OutOfOrderSequenceNumber, |it| it.sequence == 7);
    let no_new_epoch = refuses(ErrorCode::InvalidProducerEpoch, |it| it.producer_epoch == 1);
    let takes_for_duplicate = refuses(ErrorCode::DuplicateSequenceNumber, |it| it.sequence == 4);
    let no_wrap =
        |is_refused: fn(&Record) -> bool| refuses(ErrorCode::OutOfOrderSequenceNumber, is_refused);
    vec![
        ("producer-sequence-wrap", no_wrap(|it| it.sequence == 0), "the sequence number 0"),
        ("producer-sequence-wrap", no_wrap(|it| it.sequence == 1), "the sequence number 1"),
        ("producer-record-count", builds_new_batches().and(gap), "a log with a gap"),
        ("producer-control-batch", builds_new_batches().and(control), "a log with a control batch"),
        ("producer-damaged-batch", forgets_damage(), "without the first before it"),
        ("producer-offsets", acknowledges_at_zero(), "the offset 0 for plain0, which is not there"),
        ("producer-offsets", counts_batches, "at offset 4 in a batch up to 4, and the next at 3"),
        ("producer-restart-offsets", starts_again, "the offset 1 for plain4"),
        ("producer-contents", no_nulls, "Some(b\"\") {"),
        ("producer-contents", edits_fetched(|it| it.headers.clear()), "{} in place of"),
        ("producer-contents", edits_fetched(|it| it.timestamp = 5), "the time 5 in place of"),
        ("producer-gzip", drops_compressed, "a log with [] in place of [plain0"),
        ("producer-one-request", first_partition, "a log with [] in place of [plain1]"),
        ("producer-no-acks", responds, "a response to the first"),
        ("producer-no-acks", loses_half.without_acks(), "a log with [plain0 plain2 "),
        ("producer-other-topic", deletes_all(), "a log with []"),
        ("producer-first-sequence", from_zero, "OUT_OF_ORDER_SEQUENCE_NUMBER (45)"),
        ("producer-old-epoch", no_new_epoch, "the epoch 1 and the sequence number 0 (\"why\")"),
        ("producer-gap", takes_for_duplicate, "DUPLICATE_SEQUENCE_NUMBER (46)"),
    ]
}

fn idempotence() -> Vec<Case> {
    let after_restart = |call: &Call<'_>, _: &Record| call.restarts() > 0;
    let all_but_last = |call: &Call<'_>, it: &Record| call.restarts() > 0 && it.sequence < 8;
    let old_records = |call: &Call<'_>, it: &Record| {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs();
        call.restarts() > 0 && it.timestamp / 1000 + 86_400 < now.try_into().unwrap()
    };
    let one_id = Hook::after(|_, _: &InitProducerIdRequest, it| it.producer_id = 7.into());
    let one_entry = Hook::before(|_, it| edit(it, |it| it.producer_id = it.producer_id.min(0)));
    let any_partition = Hook::on(|call, mut request: ProduceRequest| {
        let asked = std::mem::take(&mut request.topic_data[0].partition_data[0].index);
        let mut response = call.forward(&request)?;
        response.responses[0].partition_responses[0].index = asked;
        Some(response)
    });
    vec![
        ("producer-new-ids", one_id, "the id 7 twice"),
        ("producer-two-partitions", one_state(), "a log with [] in place of [a0 a1]"),
        (
            "producer-retries",
            forgets(|_, _| true),
            "offset 11 for the retry of the batch at offset 1",
        ),
        ("producer-race", writes_without_lock(), "a log with ["),
        (
            "producer-disconnect",
            forgets(|call, _| has_gone(&call.client)),
            "a log with [a0 a1 a2 a3 a2",
        ),
        ("producer-in-flight", swaps_first_batches(), "a log with [a2 a3 a4"),
        ("producer-gap", writes_rejected_batches(), "success at offset 3"),
        ("producer-overlap", writes_rejected_batches(), "success at offset 3"),
        ("producer-old-epoch", writes_rejected_batches(), "success at offset 5"),
        ("producer-mixed", one_entry, "a log with [a0 a1 plain0 a2 a3 plain1] in place of"),
        ("producer-checksum", takes_any_checksum(), "success at offset 1"),
        ("producer-recreated-topic", one_state(), "a log with [] in place of [a0 a1]"),
        (
            "producer-write-lost",
            fails_with(ErrorCode::None),
            "[plain0] in place of [plain0 plain1]",
        ),
        ("producer-write-ids", counts_ids_in_memory(), "twice"),
        ("producer-missing-partition", any_partition, "success at offset 1"),
        ("producer-late-topic", forgets_connections(), "without the first before it"),
        ("producer-restart-ids", counts_ids_in_memory(), "the id 1 twice"),
        ("producer-restart-last-batch", forgets(after_restart), "for the retry"),
        ("producer-restart-five-batches", forgets(all_but_last), "for the retry"),
        ("producer-restart-old-records", forgets(old_records), "for the retry"),
        ("producer-write-order", fails_with(ErrorCode::KafkaStorageError), "without the first"),
        ("producer-write-order", fails_with(ErrorCode::UnknownServerError), "UNKNOWN_SERVER_ERROR"),
        ("producer-write-retry", commits_before_writing(), "OUT_OF_ORDER_SEQUENCE_NUMBER (45)"),
        ("producer-emptied-log", takes_emptied_log_for_new(), "OUT_OF_ORDER_SEQUENCE_NUMBER (45)"),
    ]
}

fn batch(request: &mut ProduceRequest) -> &mut Bytes {
    request.topic_data[0].partition_data[0].records.as_mut().unwrap()
}

fn records(request: &mut ProduceRequest) -> Vec<Record> {
    RecordBatchDecoder::decode(&mut batch(request).clone()).unwrap().records
}

/// The producer id and the first sequence number, unless the batch has no producer.
fn identity(request: &mut ProduceRequest) -> Option<(i64, i32)> {
    let first = &records(request)[0];
    (first.producer_id >= 0).then_some((first.producer_id, first.sequence))
}

fn edit(request: &mut ProduceRequest, change: impl Fn(&mut Record)) {
    let mut records = records(request);
    records.iter_mut().for_each(change);
    let mut bytes = BytesMut::new();
    let options = RecordEncodeOptions { version: 2, compression: Compression::None };
    RecordBatchEncoder::encode(&mut bytes, &records, &options).unwrap();
    *batch(request) = bytes.freeze();
}

/// The broker then stores the batch without any check, and does not remember it.
fn remove_producer(request: &mut ProduceRequest) {
    edit(request, |record| {
        record.producer_id = -1;
        record.producer_epoch = -1;
        record.sequence = i32::try_from(record.offset).unwrap() - 1;
    });
}

fn response(request: &ProduceRequest, error: ErrorCode) -> ProduceResponse {
    let asked = &request.topic_data[0];
    let partition = PartitionProduceResponse::default()
        .with_index(asked.partition_data[0].index)
        .with_error_code(error.code())
        .with_base_offset(-1);
    let topic = TopicProduceResponse::default()
        .with_name(asked.name.clone())
        .with_topic_id(asked.topic_id)
        .with_partition_responses(vec![partition]);
    ProduceResponse::default().with_responses(vec![topic])
}

/// The state lacks the batches whose first record meets the condition.
fn forgets(condition: fn(&Call<'_>, &Record) -> bool) -> Hook {
    Hook::before(move |call, request| {
        if condition(call, &records(request)[0]) {
            remove_producer(request);
        }
    })
}

/// It recognises no retry, and its responses to a producer have no offsets.
pub(super) fn stores_each_retry() -> Hook {
    Hook::on(|call, mut request| {
        if identity(&mut request).is_none() {
            return call.forward(&request);
        }
        remove_producer(&mut request);
        call.forward(&request).map(|_| response(&request, ErrorCode::None))
    })
}

/// Whether the client closes its connection during a slow write.
fn has_gone(client: &TcpStream) -> bool {
    client.set_read_timeout(Some(SLOW_WRITE)).unwrap();
    let has_gone = client.peek(&mut [0]).is_ok_and(|count| count == 0);
    client.set_read_timeout(None).unwrap();
    has_gone
}

fn one_state() -> Hook {
    let stored = Mutex::new(HashSet::new());
    Hook::on(move |call, mut request| match identity(&mut request) {
        Some(it) if !stored.lock().unwrap().insert(it) => Some(response(&request, ErrorCode::None)),
        _ => call.forward(&request),
    })
}

fn writes_without_lock() -> Hook {
    let stored = Mutex::new(HashSet::new());
    Hook::on(move |call, mut request| {
        let Some(identity) = identity(&mut request) else { return call.forward(&request) };
        if stored.lock().unwrap().contains(&identity) {
            return Some(response(&request, ErrorCode::None));
        }
        thread::sleep(SLOW_WRITE);
        stored.lock().unwrap().insert(identity);
        remove_producer(&mut request);
        call.forward(&request)
    })
}

/// The second batch in flight overtakes the first, which the broker then takes for a duplicate.
fn swaps_first_batches() -> Hook {
    Hook::on(|call, mut request| match identity(&mut request) {
        Some((_, 0)) => Some(response(&request, ErrorCode::None)),
        _ => call.forward(&request),
    })
}

fn writes_rejected_batches() -> Hook {
    Hook::on(|call, mut request: ProduceRequest| {
        let response = call.forward(&request)?;
        if response.responses[0].partition_responses[0].error_code == 0 {
            return Some(response);
        }
        remove_producer(&mut request);
        call.forward(&request)
    })
}

/// The batches whose first record meets the condition get this error, with a message.
fn refuses(error: ErrorCode, condition: fn(&Record) -> bool) -> Hook {
    Hook::on(move |call, mut request| {
        if !condition(&records(&mut request)[0]) {
            return call.forward(&request);
        }
        let mut response = response(&request, error);
        response.responses[0].partition_responses[0].error_message = Some("why".into());
        Some(response)
    })
}

fn acknowledges_at_zero() -> Hook {
    Hook::after(|_, _: &ProduceRequest, response| {
        let entries = response.responses.iter_mut().flat_map(|it| &mut it.partition_responses);
        entries.for_each(|it| it.base_offset = 0);
    })
}

/// The refusal of a damaged batch leaves no trace.
fn forgets_damage() -> Hook {
    Hook::on(|call, mut request| {
        match RecordBatchDecoder::decode(&mut batch(&mut request).clone()) {
            Ok(_) => call.forward(&request),
            Err(_) => Some(response(&request, ErrorCode::CorruptMessage)),
        }
    })
}

/// A deletion empties the logs of all topics.
fn deletes_all() -> Hook {
    let has_deleted = Arc::new(AtomicBool::new(false));
    let deletes = Arc::clone(&has_deleted);
    Hook::before(move |_, _: &mut DeleteTopicsRequest| deletes.store(true, Ordering::SeqCst)).and(
        Hook::before(move |_, request: &mut FetchRequest| {
            // Only what is written later is there.
            let offset = &mut request.topics[0].partitions[0].fetch_offset;
            if has_deleted.load(Ordering::SeqCst) {
                *offset = 2.max(*offset);
            }
        }),
    )
}

fn takes_any_checksum() -> Hook {
    Hook::before(|_, request| {
        if RecordBatchDecoder::decode(&mut batch(request).clone()).is_err() {
            let mut bytes = batch(request).to_vec();
            bytes[17] ^= 1;
            *batch(request) = bytes.into();
        }
    })
}

/// The broker remembers a refusal for a missing topic only with its connection.
fn forgets_connections() -> Hook {
    Hook::on(|call, request: ProduceRequest| {
        call.broker = TcpStream::connect(call.broker.peer_addr().ok()?).ok()?;
        call.forward(&request)
    })
}

fn counts_ids_in_memory() -> Hook {
    let counters = Mutex::new(HashMap::new());
    Hook::after(move |call, _: &InitProducerIdRequest, response| {
        let mut counters = counters.lock().unwrap();
        let counter = counters.entry(call.restarts()).or_insert(0);
        *counter += 1;
        response.producer_id = (*counter).into();
    })
}

/// A failed write gets this error, and the broker does not learn of its batch.
fn fails_with(error: ErrorCode) -> Hook {
    Hook::on(move |call, request: ProduceRequest| {
        if call.writes_fail() { Some(response(&request, error)) } else { call.forward(&request) }
    })
}

fn commits_before_writing() -> Hook {
    let failed = Mutex::new(None);
    Hook::on(move |call, mut request| {
        let mut failed = failed.lock().unwrap();
        if call.writes_fail() {
            *failed = identity(&mut request);
            Some(response(&request, ErrorCode::KafkaStorageError))
        } else if failed.is_some() && *failed == identity(&mut request) {
            Some(response(&request, ErrorCode::None))
        } else {
            call.forward(&request)
        }
    })
}

fn takes_emptied_log_for_new() -> Hook {
    Hook::on(|call, mut request| match identity(&mut request) {
        Some((_, 1..)) if call.restarts() > 0 => {
            Some(response(&request, ErrorCode::OutOfOrderSequenceNumber))
        }
        _ => call.forward(&request),
    })
}

#[test]
fn wrong_offsets_in_responses_blame_one_step() {
    let proxy = Proxy::start([acknowledges_at_zero()]);
    let checks =
        ["--only=producer-of", "--only=producer-mixed", "--only=fetch-b", "--only=fetch-h"];
    let run = Run::of(&[&[&*proxy.address][..], &checks].concat());
    let blames: Vec<&str> = run.output.lines().filter(|it| it.contains("docs/")).collect();
    assert!(matches!(blames[..], [it] if it.starts_with("FAIL  producer-offsets")), "{run:#?}");
}

#[test]
fn a_window_of_one_batch_is_enough_to_retry_the_last() {
    let stored = Mutex::new(HashSet::new());
    let proxy = Proxy::start([Hook::on(move |call, mut request| match identity(&mut request) {
        Some(it @ (_, 0)) if !stored.lock().unwrap().insert(it) => {
            Some(response(&request, ErrorCode::OutOfOrderSequenceNumber))
        }
        _ => call.forward(&request),
    })]);
    let run = run_with_commands(&proxy, &["--only=producer-restart-last-batch"]);
    assert_eq!(run.status, Some(0), "{run:#?}");
}

#[test]
fn one_acknowledged_batch_shows_that_writes_do_not_fail() {
    for check in ["producer-write-ids", "producer-write-order"] {
        // Of the two batches of the second check, one fails.
        let fails = AtomicBool::new(check == "producer-write-order");
        let proxy = Proxy::start([Hook::on(move |call, request: ProduceRequest| {
            let fails = call.writes_fail() && fails.swap(false, Ordering::SeqCst);
            if fails { None } else { call.forward(&request) }
        })]);
        let run = run_with_commands(&proxy, &["--only=producer-gap", "--only", check]);
        assert!(run.status == Some(2) && run.names("ok") == ["producer-gap"], "{run:#?}");
    }
}
