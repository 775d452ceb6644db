//! Mistakes that a check meets beside its subject. Its line names them, and not its usual repair.

use super::producer::stores_each_retry;
use super::transaction::{any_batch, any_end};
use crate::commands::run_with_commands;
use crate::proxy::{Hook, Proxy};
use crate::side_by_side;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::kafka_protocol::messages::create_topics_request::CreatableTopic;
use kafka_coordination::wire::kafka_protocol::messages::{
    AddPartitionsToTxnRequest, CreateTopicsRequest, EndTxnRequest, EndTxnResponse,
    InitProducerIdRequest, MetadataRequest, ProduceRequest,
};
use std::sync::{Arc, Mutex, OnceLock};
use std::thread;
use std::time::Duration;
use uuid::Uuid;

/// A check, the mistake, the start of the check's line, and a later part of it.
fn cases() -> Vec<(&'static str, Hook, &'static str, &'static str)> {
    let append_time = Hook::after(|_, _: &ProduceRequest, response| {
        response.responses[0].partition_responses[0].log_append_time_ms = 0;
    });
    let wrong_code = Hook::after(|_, _: &EndTxnRequest, response| {
        if response.error_code != 0 {
            response.error_code = ErrorCode::UnknownServerError.code();
        }
    });
    let any_partition = Hook::after(|_, _: &AddPartitionsToTxnRequest, response| {
        let added = &mut response.results_by_topic_v3_and_below[0].results_by_partition[0];
        if added.partition_error_code == ErrorCode::ProducerFenced.code() {
            added.partition_error_code = 0;
        }
    });
    let (timeout, fence) = ("transaction-timeout", "Raise the epoch with the abort");
    let ended = "The restart has ended a transaction that was open";
    let twice = "a log with [a0 a1 a0 a1] in place of [a0 a1], after an ordinary retry";
    let version = "docs/modules/producer-queue.md, \"Your coordinators\"";
    vec![
        ("producer-contents", append_time, "Got the log append time 0 ", "respond with -1"),
        ("producer-disconnect", stores_each_retry(), "Its set-up has failed.", twice),
        ("producer-race", stores_each_retry(), "Its set-up has failed.", twice),
        (timeout, any_partition.and(any_batch()), "Got success for a further write", fence),
        (timeout, any_end(), "Got success for a commit", fence),
        (timeout, wrong_code, "Got UNKNOWN_SERVER_ERROR (-1) in the response to EndTxn", fence),
        ("transaction-series", loses_markers(), "Sent 30 commits", version),
        ("transaction-restart-isolation", aborts_at_restart(), "Got PRODUCER_FENCED (90)", ended),
        ("transaction-restart-offsets", aborts_at_restart(), "Got PRODUCER_FENCED (90)", ended),
    ]
}

#[test]
fn a_line_names_the_mistake_that_the_broker_has() {
    side_by_side(cases(), |(name, mistake, start, later)| {
        let run = run_with_commands(&Proxy::start([mistake]), &["--only", name]);
        let rest = run.output.strip_prefix(&format!("FAIL  {name}: {start}"));
        assert!(rest.is_some_and(|it| it.contains(later)) && run.status == Some(1), "{run:#?}");
    });
}

#[test]
fn a_topic_that_metadata_creates_again_is_no_failed_deletion() {
    let always_creates = Hook::on(|call, request: MetadataRequest| {
        for asked in request.topics.iter().flatten() {
            let topic = CreatableTopic::default().with_name(asked.name.clone().unwrap());
            let topics = vec![topic.with_num_partitions(1).with_replication_factor(1)];
            call.forward_as(5, &CreateTopicsRequest::default().with_topics(topics))?;
        }
        let mut response = call.forward(&request)?;
        response.topics.iter_mut().for_each(|it| it.topic_id = Uuid::nil());
        Some(response)
    });
    let run = run_with_commands(&Proxy::start([always_creates]), &["--only=producer-recreated"]);
    let line = "skip  producer-recreated-topic: the broker's Metadata creates a topic despite";
    assert!(run.output.starts_with(line), "{run:#?}");
}

/// The first producer's transactions get no markers, so its successor aborts what it has committed.
fn loses_markers() -> Hook {
    let first = OnceLock::new();
    Hook::on(move |call, request: EndTxnRequest| {
        let producer = (request.producer_id, request.producer_epoch);
        if *first.get_or_init(|| producer) == producer {
            return Some(EndTxnResponse::default());
        }
        call.forward(&request)
    })
}

/// The first request after a restart finds each open transaction aborted, and its producer fenced.
fn aborts_at_restart() -> Hook {
    let starts = Arc::new(Mutex::new(Vec::new()));
    let earlier = Arc::clone(&starts);
    let notes = Hook::before(move |_, it: &mut InitProducerIdRequest| {
        starts.lock().unwrap().push(it.clone());
    });
    Hook::on_frames(None, move |call, frame| {
        if call.restarts() > 0 {
            let mut earlier = earlier.lock().unwrap();
            while let Some(start) = earlier.last() {
                match call.forward_as(4, start)?.error_code {
                    0 => drop(earlier.pop()),
                    _ => thread::sleep(Duration::from_millis(20)),
                }
            }
        }
        notes.serve(call, frame)
    })
}
