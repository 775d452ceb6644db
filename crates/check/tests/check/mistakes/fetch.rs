//! Mistakes with the guide to `fetch`.

use super::Case;
use crate::proxy::{Hook, Proxy};
use crate::{Run, side_by_side};
use kafka_coordination::wire::bytes::BytesMut;
use kafka_coordination::wire::kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use kafka_coordination::wire::kafka_protocol::messages::list_offsets_response::ListOffsetsPartitionResponse;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, FetchRequest, FetchResponse, ListOffsetsRequest, MetadataRequest, MetadataResponse,
    ProduceRequest,
};
use kafka_coordination::wire::kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use std::collections::HashMap;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

pub(super) fn cases() -> Vec<Case> {
    [waits_and_sessions(), positions()].into_iter().flatten().collect()
}

fn positions() -> Vec<Case> {
    let ends = "fetch-high-watermark";
    let skips_batch = Hook::after(|_, request: &FetchRequest, response| {
        let offset = request.topics[0].partitions[0].fetch_offset;
        edit_records(response, |records| {
            if records.first().is_some_and(|it| it.offset < offset) {
                records.retain(|it| it.offset > offset);
            }
        });
    });
    let rounds_down =
        listed(|time, it| it.offset = if time > 0 && it.offset == 2 { 1 } else { it.offset });
    let no_time = listed(|_, it| it.timestamp = -1);
    let stale_start = each_part(|it| it.log_start_offset = 0);
    let later_epoch = edits_fetched(|it| it.partition_leader_epoch += 1);
    let one_partition =
        described(|it| it.topics.iter_mut().for_each(|it| it.partitions.truncate(1)));
    let internal = described(|it| it.topics.iter_mut().for_each(|it| it.is_internal = true));
    let produced_start = Hook::after(|_, _: &ProduceRequest, response| {
        response.responses[0].partition_responses[0].log_start_offset += 1;
    });
    let any_epoch = Hook::before(|_, it: &mut FetchRequest| {
        it.topics[0].partitions[0].current_leader_epoch = -1;
    });
    vec![
        ("fetch-leader-epoch", any_epoch, "no error"),
        ("fetch-inside-batch", skips_batch, "without the record at offset 2"),
        ("fetch-log-start", stale_start, "the log start offset 0 in place of 1"),
        ("fetch-log-start", produced_start, "the log start offset of Produce 2 in place of 1"),
        (ends, each_part(|it| it.high_watermark += 1), "the high watermark 2 in place of 1"),
        (ends, each_part(|it| it.last_stable_offset += 1), "of 1, with read_committed"),
        (ends, each_part(|it| it.log_start_offset = it.high_watermark), "log start offset 1"),
        (ends, each_part(|it| it.preferred_read_replica = 0.into()), "preferred replica 0"),
        (ends, keeps(|it, part| it.session_epoch >= 0 || has_records(part)), "that lacks one"),
        ("fetch-out-of-range", each_part(hides_out_of_range), "no error at offset 1001"),
        ("fetch-list-offsets", listed(|_, it| it.offset += 1), "the earliest offset 1"),
        ("fetch-list-offsets", listed(|_, it| it.offset *= 2), "the latest offset 2"),
        ("fetch-offset-by-time", rounds_down, ") in place of (2, "),
        ("fetch-offset-by-time", no_time, "(0, -1) in place of (0, "),
        ("fetch-metadata", one_partition, "the partitions ["),
        ("fetch-metadata", internal, "an internal topic"),
        ("fetch-leader-epoch", later_epoch, "the batch's epoch"),
        ("fetch-leader-epoch", listed(|_, it| it.leader_epoch = 9), "the listed epoch 9"),
    ]
}

fn waits_and_sessions() -> Vec<Case> {
    let late = "only at the end of the wait";
    let old_versions = Hook::after(|call, _: &FetchRequest, response| {
        retain(response, |_| call.version >= 7);
    });
    let strict_limits = keeps(|request, _| request.max_bytes > 4000);
    let no_total_limit = Hook::before(|_, it: &mut FetchRequest| it.max_bytes = i32::MAX);
    let no_partition_limit = Hook::before(|_, request: &mut FetchRequest| {
        request.topics[0].partitions.iter_mut().for_each(|it| it.partition_max_bytes = i32::MAX);
    });
    let limit_for_each = Hook::before(|_, it: &mut FetchRequest| {
        if it.max_bytes > 4000 {
            it.max_bytes = it.max_bytes.saturating_mul(2);
        }
    });
    let no_committed_wait = Hook::before(|_, it: &mut FetchRequest| {
        if it.isolation_level == 1 && it.session_epoch < 0 {
            it.max_wait_ms = 0;
        }
    });
    let closes_when_woken =
        || Hook::on(|call, it: FetchRequest| call.forward(&it).filter(|_| it.max_wait_ms < 20_000));
    let no_id = Hook::after(|_, request: &FetchRequest, response| {
        if request.session_epoch > 0 {
            response.session_id = 0;
        }
    });
    let no_wait = Hook::before(|_, it: &mut FetchRequest| it.max_wait_ms = 0);
    let no_unlisted_wait = Hook::before(|_, it: &mut FetchRequest| {
        if it.topics.is_empty() {
            it.max_wait_ms = 0;
        }
    });
    let old_end = Hook::after(|call, _: &ListOffsetsRequest, response| {
        response.topics[0].partitions[0].offset -= i64::from(call.version == 1);
    });
    let never_forgets = Hook::before(|_, it: &mut FetchRequest| it.forgotten_topics_data.clear());
    let no_error = || Hook::after(|_, _: &FetchRequest, response| response.error_code = 0);
    let no_new_errors = keeps(|request, it| request.session_epoch <= 0 || it.error_code == 0);
    let no_full_response = keeps(|request, _| request.session_id == 0 || request.session_epoch > 0);
    let only_records = keeps(|request, it| request.session_epoch <= 0 || has_records(it));
    let long_wait =
        || Hook::before(|_, it: &mut FetchRequest| it.max_wait_ms = it.max_wait_ms.max(6000));
    let times_out = || each_part(|it| it.error_code = if has_records(it) { 0 } else { 7 });
    vec![
        ("fetch-max-wait", long_wait(), "in place of 500ms"),
        ("fetch-session-waits", long_wait(), "in place of 500ms"),
        ("fetch-max-wait", times_out(), "on which Java's consumer throws"),
        ("fetch-missing-partition", times_out(), "on which Java's consumer throws"),
        ("fetch-oldest-version", old_versions, "responses without the record"),
        ("fetch-large-batch", strict_limits, "responses without the record"),
        ("fetch-byte-limits", no_total_limit, "both partitions despite max_bytes"),
        ("fetch-byte-limits", limit_for_each, "all despite max_bytes"),
        ("fetch-max-wait", no_committed_wait, "without any wait, with read_committed"),
        ("fetch-max-wait", waits_to_the_end(), late),
        ("fetch-wake-up", closes_when_woken(), "a closed connection"),
        ("fetch-deleted-topic", closes_when_woken(), "a closed connection"),
        ("fetch-byte-limits", no_partition_limit, "all despite partition_max_bytes"),
        ("fetch-deleted-topic", waits_to_the_end(), late),
        ("fetch-wake-up", waits_to_the_end(), late),
        ("fetch-missing-partition", waits_to_the_end(), late),
        ("fetch-unknown-topic-id", keeps(|_, it| it.error_code == 0), "without that partition"),
        ("fetch-session-continues", no_id, "the session id 0 in place of"),
        ("fetch-session-waits", no_wait, "responses without any wait"),
        ("fetch-session-waits", no_unlisted_wait, "any wait, for fetches that list nothing"),
        ("fetch-oldest-version", old_end, "the end 0 in place of 1, in the oldest versions"),
        ("fetch-session-forgotten", never_forgets, "a response with it"),
        ("fetch-session-unlisted", keeps(is_listed), "responses without that record"),
        ("fetch-session-backlog", without_record_sizes(), "responses without that record"),
        ("fetch-session-byte-limit", keeps(is_listed), "without the remaining batches"),
        ("fetch-session-new-error", no_new_errors, "no error"),
        ("fetch-session-wrong-epoch", no_error(), "no error"),
        ("fetch-session-closed", no_error(), "no error"),
        ("fetch-session-error-at-once", waits_to_the_end(), late),
        ("fetch-session-reopened", no_full_response, "a response without it"),
        ("fetch-session-idle", includes_all(), "in each of 5 responses"),
        ("fetch-session-high-watermark", only_records, "5 responses without it"),
        ("fetch-session-recreated", reads_by_name(), "records of the new topic"),
    ]
}

fn retain(response: &mut FetchResponse, mut is_kept: impl FnMut(&PartitionData) -> bool) {
    for topic in &mut response.responses {
        topic.partitions.retain(&mut is_kept);
    }
}

/// Responses have only the partitions that meet the condition.
fn keeps(condition: fn(&FetchRequest, &PartitionData) -> bool) -> Hook {
    Hook::after(move |_, request, response| retain(response, |it| condition(request, it)))
}

pub(super) fn each_part(change: fn(&mut PartitionData)) -> Hook {
    Hook::after(move |_, _: &FetchRequest, response| {
        let parts = response.responses.iter_mut().flat_map(|it| &mut it.partitions);
        parts.for_each(change);
    })
}

fn hides_out_of_range(partition: &mut PartitionData) {
    if partition.error_code == 1 {
        partition.error_code = 0;
    }
}

pub(super) fn edit_records(response: &mut FetchResponse, change: impl Fn(&mut Vec<Record>)) {
    let parts = response.responses.iter_mut().flat_map(|it| &mut it.partitions);
    for bytes in parts.filter_map(|it| it.records.as_mut()) {
        let mut edited = BytesMut::new();
        for mut batch in RecordBatchDecoder::decode_all(bytes).unwrap() {
            change(&mut batch.records);
            let options = RecordEncodeOptions { version: 2, compression: Compression::None };
            RecordBatchEncoder::encode(&mut edited, &batch.records, &options).unwrap();
        }
        *bytes = edited.freeze();
    }
}

/// Changes each record that a fetch returns.
pub(super) fn edits_fetched(change: fn(&mut Record)) -> Hook {
    Hook::after(move |_, _: &FetchRequest, response| {
        edit_records(response, |records| records.iter_mut().for_each(change));
    })
}

/// Changes each entry of `ListOffsets`, given the time that was asked for.
fn listed(change: fn(i64, &mut ListOffsetsPartitionResponse)) -> Hook {
    Hook::after(move |_, request: &ListOffsetsRequest, response| {
        let entries = response.topics.iter_mut().flat_map(|it| &mut it.partitions);
        entries.for_each(|it| change(request.topics[0].partitions[0].timestamp, it));
    })
}

fn described(change: fn(&mut MetadataResponse)) -> Hook {
    Hook::after(move |_, _: &MetadataRequest, response| change(response))
}

fn has_records(partition: &PartitionData) -> bool {
    partition.records.as_ref().is_some_and(|it| !it.is_empty())
}

fn is_listed(request: &FetchRequest, partition: &PartitionData) -> bool {
    let mut listed = request.topics.iter().flat_map(|it| &it.partitions);
    listed.any(|it| it.partition == partition.partition_index)
}

pub(super) fn waits_to_the_end() -> Hook {
    Hook::on(|call, request: FetchRequest| {
        let max_wait = Duration::from_millis(request.max_wait_ms.try_into().unwrap());
        let start = Instant::now();
        let response = call.forward(&request);
        thread::sleep(max_wait.saturating_sub(start.elapsed()));
        response
    })
}

/// Without `with_records`, only a new high watermark includes a partition.
fn without_record_sizes() -> Hook {
    let reported = Mutex::new(HashMap::new());
    Hook::after(move |_, _: &FetchRequest, response| {
        let session = response.session_id;
        retain(response, |it| {
            let before = reported.lock().unwrap().insert(session, it.high_watermark);
            before != Some(it.high_watermark)
        });
    })
}

fn includes_all() -> Hook {
    let full = Mutex::new(Vec::new());
    Hook::after(move |_, request: &FetchRequest, response| {
        if request.session_epoch == 0 {
            full.lock().unwrap().clone_from(&response.responses);
        } else if request.session_epoch > 0 {
            response.responses.clone_from(&full.lock().unwrap());
        }
    })
}

/// The partition of a deleted topic gets the records of the broker's only topic.
fn reads_by_name() -> Hook {
    Hook::on(|call, request: FetchRequest| {
        let mut response = call.forward(&request)?;
        let partitions = response.responses.iter_mut().flat_map(|it| &mut it.partitions);
        for partition in partitions.filter(|it| it.error_code != 0) {
            let metadata = call.forward_as(12, &MetadataRequest::default().with_topics(None))?;
            let second =
                FetchPartition::default().with_fetch_offset(1).with_partition_max_bytes(999);
            let topic = FetchTopic::default().with_topic_id(metadata.topics[0].topic_id);
            let read =
                FetchRequest::default().with_topics(vec![topic.with_partitions(vec![second])]);
            *partition = call.forward(&read)?.responses[0].partitions[0].clone();
        }
        Some(response)
    })
}

#[test]
fn a_response_that_is_not_that_of_its_request_blames_no_step() {
    let other = "with other partitions than its request";
    let produced = Hook::after(|_, _: &ProduceRequest, response| {
        response.responses[0].partition_responses[0].index += 1;
    });
    let garbage = Hook::on_frames(Some(ApiKey::Fetch as i16), |call, frame| {
        let start = Instant::now();
        let response = call.forward_frame(&frame)?;
        let has_waited = start.elapsed() > Duration::from_millis(400);
        Some(if has_waited { response.slice(..9) } else { response })
    });
    let cases = [
        ("producer-gap", produced, other),
        ("fetch-session-idle", each_part(|it| it.partition_index += 1), other),
        ("fetch-list-offsets", listed(|_, it| it.partition_index += 1), other),
        ("fetch-wake-up", garbage, "cannot be decoded"),
    ];
    side_by_side(cases, |(check, hook, came)| {
        let proxy = Proxy::start([hook]);
        let run = Run::of(&[&proxy.address, "--only", check]);
        assert!(run.output.contains(came) && !run.output.contains("docs/"), "{run:#?}");
        assert_eq!(run.status, Some(1));
    });
}
