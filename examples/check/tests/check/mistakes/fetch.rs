//! Mistakes with the guide to `fetch`.

use super::Case;
use crate::proxy::Hook;
use kafka_coordination::wire::kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic,
};
use kafka_coordination::wire::kafka_protocol::messages::fetch_response::PartitionData;
use kafka_coordination::wire::kafka_protocol::messages::{
    FetchRequest, FetchResponse, MetadataRequest,
};
use std::collections::HashMap;
use std::sync::Mutex;
use std::thread;
use std::time::{Duration, Instant};

pub(super) fn cases() -> Vec<Case> {
    let late = "only at the end of the wait";
    let old_versions = Hook::after(|call, _: &FetchRequest, response| {
        retain(response, |_| call.version >= 7);
    });
    let strict_limits = keeps(|request, _| request.max_bytes > 1);
    let no_total_limit = Hook::before(|_, it: &mut FetchRequest| it.max_bytes = i32::MAX);
    let no_partition_limit = Hook::before(|_, request: &mut FetchRequest| {
        request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
    });
    let no_id = Hook::after(|_, request: &FetchRequest, response| {
        if request.session_epoch > 0 {
            response.session_id = 0;
        }
    });
    let no_wait = Hook::before(|_, it: &mut FetchRequest| it.max_wait_ms = 0);
    let never_forgets = Hook::before(|_, it: &mut FetchRequest| it.forgotten_topics_data.clear());
    let no_error = || Hook::after(|_, _: &FetchRequest, response| response.error_code = 0);
    let no_new_errors = keeps(|request, it| request.session_epoch <= 0 || it.error_code == 0);
    let no_full_response = keeps(|request, _| request.session_id == 0 || request.session_epoch > 0);
    let only_records = keeps(|request, it| request.session_epoch <= 0 || has_records(it));
    vec![
        ("fetch-oldest-version", old_versions, "responses without records"),
        ("fetch-large-batch", strict_limits, "responses without records"),
        ("fetch-byte-limits", no_total_limit, "all despite max_bytes"),
        ("fetch-byte-limits", no_partition_limit, "all despite partition_max_bytes"),
        ("fetch-deleted-topic", waits_to_the_end(), late),
        ("fetch-wake-up", waits_to_the_end(), late),
        ("fetch-missing-partition", waits_to_the_end(), late),
        ("fetch-unknown-topic-id", keeps(|_, it| it.error_code == 0), "without that partition"),
        ("fetch-session-continues", no_id, "the session id 0 in place of"),
        ("fetch-session-waits", no_wait, "responses without any wait"),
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

fn has_records(partition: &PartitionData) -> bool {
    partition.records.as_ref().is_some_and(|it| !it.is_empty())
}

fn is_listed(request: &FetchRequest, partition: &PartitionData) -> bool {
    let mut listed = request.topics.iter().flat_map(|it| &it.partitions);
    listed.any(|it| it.partition == partition.partition_index)
}

fn waits_to_the_end() -> Hook {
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
        } else {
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
