//! Brokers that differ from Kafka in ways that clients handle: none may fail a check.

use crate::proxy::{Hook, Proxy};
use crate::{Run, side_by_side};
use flate2::read::GzDecoder;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::kafka_protocol::messages::create_topics_response::CreatableTopicResult;
use kafka_coordination::wire::kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use kafka_coordination::wire::kafka_protocol::messages::{
    AddOffsetsToTxnRequest, ApiKey, ApiVersionsRequest, CreateTopicsRequest, CreateTopicsResponse,
    DeleteGroupsRequest, DeleteTopicsRequest, FetchRequest, JoinGroupRequest, ListOffsetsRequest,
    MetadataRequest, ProduceRequest, SyncGroupRequest, TopicName, TxnOffsetCommitRequest,
};
use kafka_coordination::wire::kafka_protocol::records::{
    Compression, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};
use std::collections::{BTreeSet, HashSet};
use std::io::Read;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// Lists only the APIs to which `newest` gives a version, up to that one.
pub(crate) fn with_versions(newest: fn(ApiKey, i16, i16) -> Option<i16>) -> Hook {
    Hook::after(move |_, _: &ApiVersionsRequest, response| {
        response.api_keys.retain_mut(|it| {
            let key = ApiKey::try_from(it.api_key).ok();
            let version = key.and_then(|key| newest(key, it.min_version, it.max_version));
            it.max_version = version.unwrap_or_default();
            version.is_some()
        });
    })
}

fn oldest_versions() -> Hook {
    with_versions(|key, oldest, _| match key {
        ApiKey::Produce => Some(3),
        ApiKey::Fetch => Some(7),
        ApiKey::Metadata => Some(4),
        // Its assignments need the topic ids of a later `Metadata`.
        ApiKey::ConsumerGroupHeartbeat => None,
        _ => Some(oldest),
    })
}

fn slow() -> Hook {
    Hook::on_frames(None, |call, frame| {
        thread::sleep(Duration::from_millis(50));
        call.forward_frame(&frame)
    })
}

/// Each seventh batch is stored, and its response is lost.
fn loses_responses() -> Hook {
    let count = AtomicUsize::new(1);
    Hook::on(move |call, request: ProduceRequest| {
        let response = call.forward(&request);
        response.filter(|_| !count.fetch_add(1, Ordering::SeqCst).is_multiple_of(7))
    })
}

/// Responds to a duplicate as Kafka 0.11 did, without its offset.
fn reports_duplicates() -> Hook {
    let offsets = Mutex::new(HashSet::new());
    Hook::after(move |_, _: &ProduceRequest, response| {
        let topic = &mut response.responses[0];
        let partition = &mut topic.partition_responses[0];
        let place = (topic.topic_id, topic.name.clone(), partition.index, partition.base_offset);
        if partition.error_code == 0 && !offsets.lock().unwrap().insert(place) {
            partition.error_code = ErrorCode::DuplicateSequenceNumber.code();
            partition.base_offset = -1;
        }
    })
}

/// Evicts each of the first sessions at its first incremental fetch.
fn evicts_sessions() -> Hook {
    let count = AtomicUsize::new(0);
    Hook::before(move |_, request: &mut FetchRequest| {
        if request.session_epoch == 1 && count.fetch_add(1, Ordering::SeqCst) < 20 {
            request.session_id ^= 1;
        }
    })
}

/// Ends each response with a part of a batch, as Kafka may.
fn cuts_batches() -> Hook {
    Hook::after(|_, _: &FetchRequest, response| {
        let partitions = response.responses.iter_mut().flat_map(|it| &mut it.partitions);
        for records in partitions.filter_map(|it| it.records.as_mut()).filter(|it| !it.is_empty()) {
            *records = [records, &records[..30]].concat().into();
        }
    })
}

/// Takes only the records of a batch, and numbers them itself.
pub(crate) fn builds_new_batches() -> Hook {
    let inflate = |stored: &mut Bytes, compression| {
        let mut plain = Vec::new();
        match compression {
            Compression::None => plain.extend_from_slice(stored),
            _ => _ = GzDecoder::new(&**stored).read_to_end(&mut plain)?,
        }
        Ok(Bytes::from(plain))
    };
    Hook::before(move |_, request: &mut ProduceRequest| {
        let bytes = request.topic_data[0].partition_data[0].records.as_mut().unwrap();
        let decoded =
            RecordBatchDecoder::decode_with_custom_compression(&mut bytes.clone(), Some(inflate));
        let Ok(mut batch) = decoded else { return };
        let first = batch.records[0].sequence;
        for (record, position) in batch.records.iter_mut().zip(0..) {
            record.control = false;
            record.offset = position.into();
            record.sequence = first + position;
        }
        let mut built = BytesMut::new();
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        RecordBatchEncoder::encode(&mut built, &batch.records, &options).unwrap();
        *bytes = built.freeze();
    })
}

/// Gives no records for a limit below the size of a batch's header.
fn refuses_tiny_limits() -> Hook {
    Hook::after(|_, request: &FetchRequest, response| {
        if request.max_bytes < 61 {
            response.responses.clear();
        }
    })
}

/// Describes half a megabyte of other topics beside those that a request names.
fn describes_all_topics() -> Hook {
    Hook::after(|_, _: &MetadataRequest, response| {
        let name = |number| Some(TopicName(format!("{number:0>240}").into()));
        let others = (0..2000).map(|it| MetadataResponseTopic::default().with_name(name(it)));
        response.topics.extend(others);
    })
}

/// Refuses the first attempts to create a topic again, as Kafka 2.8 does while a deletion runs.
fn frees_names_late() -> Hook {
    let attempts = Mutex::new(Vec::new());
    Hook::on(move |call, request: CreateTopicsRequest| {
        let name = &request.topics[0].name;
        let mut attempts = attempts.lock().unwrap();
        attempts.push(name.clone());
        if !(2..5).contains(&attempts.iter().filter(|it| *it == name).count()) {
            return call.forward(&request);
        }
        let refusal = CreatableTopicResult::default().with_name(name.clone());
        let topics = vec![refusal.with_error_code(ErrorCode::TopicAlreadyExists.code())];
        Some(CreateTopicsResponse::default().with_topics(topics))
    })
}

/// Its leader epoch is always 0, and it ignores that of a request.
fn has_one_leader_epoch() -> Hook {
    let fetches = Hook::on(|call, mut request: FetchRequest| {
        request.topics[0].partitions[0].current_leader_epoch = -1;
        let mut response = call.forward(&request)?;
        let records = response.responses[0].partitions[0].records.as_mut().unwrap();
        // The epoch of the first batch follows its offset and its length.
        *records = [&records[..12], &[0; 4], &records[16..]].concat().into();
        Some(response)
    });
    let lists = Hook::on(|call, mut request: ListOffsetsRequest| {
        request.topics[0].partitions[0].current_leader_epoch = -1;
        let mut response = call.forward(&request)?;
        response.topics[0].partitions[0].leader_epoch = 0;
        Some(response)
    });
    let describes = Hook::after(|_, _: &MetadataRequest, response| {
        let partitions = response.topics.iter_mut().flat_map(|it| &mut it.partitions);
        partitions.for_each(|it| it.leader_epoch = 0);
    });
    // The proxy decodes no later version.
    let limit =
        with_versions(|key, _, newest| Some(if key == ApiKey::ListOffsets { 10 } else { newest }));
    describes.and(fetches).and(lists).and(limit)
}

/// Responds to this API of transactions with the error, between a `JoinGroup` and its `SyncGroup`.
pub(crate) fn refuses_before_sync(key: ApiKey, error: ErrorCode) -> Hook {
    let has_joined = Arc::new(AtomicBool::new(false));
    let [joins, syncs] = [(); 2].map(|()| Arc::clone(&has_joined));
    let refuse = move |code: &mut i16| {
        if has_joined.load(Ordering::SeqCst) {
            *code = error.code();
        }
    };
    let refuses = if key == ApiKey::AddOffsetsToTxn {
        Hook::after(move |_, _: &AddOffsetsToTxnRequest, it| refuse(&mut it.error_code))
    } else {
        Hook::after(move |_, _: &TxnOffsetCommitRequest, it| {
            refuse(&mut it.topics[0].partitions[0].error_code);
        })
    };
    Hook::after(move |_, _: &JoinGroupRequest, it| {
        joins.store(it.error_code == 0, Ordering::SeqCst);
    })
    .and(Hook::before(move |_, _: &mut SyncGroupRequest| syncs.store(false, Ordering::SeqCst)))
    .and(refuses)
}

#[test]
fn a_check_demands_nothing_that_clients_do_without() {
    let next_partition = Hook::before(|_, it: &mut FetchRequest| {
        assert!(it.topics[0].partitions[0].partition <= 1, "a broker may create all up to it");
    });
    let defers = |key, error| (refuses_before_sync(key, error), &["transaction-rebalance"][..]);
    let brokers: [(Hook, &[&str]); 8] = [
        (frees_names_late(), &["producer-recreated-topic"]),
        (has_one_leader_epoch(), &["fetch-leader-epoch"]),
        defers(ApiKey::AddOffsetsToTxn, ErrorCode::ConcurrentTransactions),
        defers(ApiKey::TxnOffsetCommit, ErrorCode::CoordinatorLoadInProgress),
        (
            builds_new_batches(),
            &["producer-control-batch", "producer-gzip", "producer-record-count"],
        ),
        (refuses_tiny_limits(), &["fetch-large-batch", "fetch-session-byte-limit"]),
        (describes_all_topics(), &["producer-gap"]),
        (next_partition, &["fetch-missing-partition"]),
    ];
    side_by_side(brokers, |(hook, checks)| {
        let proxy = Proxy::start([hook]);
        let only = checks.iter().flat_map(|check| ["--only", check]);
        let run = Run::of(&only.chain([&*proxy.address]).collect::<Vec<_>>());
        assert_eq!(run.names("ok"), checks, "{run:#?}");
    });
}

#[test]
fn no_right_broker_fails() {
    let no_creation =
        with_versions(|key, _, newest| (key != ApiKey::CreateTopics).then_some(newest));
    let always_creates =
        with_versions(|key, _, newest| Some(if key == ApiKey::Metadata { 1 } else { newest }));
    let brokers = [
        ("oldest versions", oldest_versions(), ""),
        ("each Metadata creates its topic", always_creates, "group"),
        ("slow", slow(), "group"),
        ("no CreateTopics", no_creation, "group"),
        ("lost responses", loses_responses(), "group"),
        ("duplicates without offsets", reports_duplicates(), "group"),
        ("evictions", evicts_sessions(), "group"),
        ("partial batches", cuts_batches(), "group"),
    ];
    side_by_side(brokers, |(name, hook, skipped)| {
        let proxy = Proxy::start([hook]);
        let mut arguments = vec![&*proxy.address];
        if !skipped.is_empty() {
            arguments.extend(["--skip", skipped]);
        }
        let run = Run::of(&arguments);
        assert_eq!(run.status, Some(0), "{name}: {}", run.output);
        for check in ["producer-retries", "fetch-session-byte-limit"] {
            assert!(run.names("ok").contains(&check), "{name}: {}", run.output);
        }
    });
}

#[test]
fn transactions_need_only_the_versions_of_old_clients() {
    let old = Hook::after(|_, _: &ApiVersionsRequest, response| {
        response.finalized_features.clear();
        for api in &mut response.api_keys {
            api.max_version = match ApiKey::try_from(api.api_key) {
                Ok(ApiKey::AddPartitionsToTxn | ApiKey::EndTxn | ApiKey::InitProducerId) => 0,
                Ok(ApiKey::FindCoordinator) => 1,
                Ok(ApiKey::Produce | ApiKey::TxnOffsetCommit) => 3,
                Ok(ApiKey::Fetch | ApiKey::OffsetFetch) => 7,
                _ => api.max_version,
            };
        }
    });
    let run = Run::of(&[
        &Proxy::start([old]).address,
        "--only=transaction",
        "--skip=transaction-restart",
    ]);
    assert_eq!(
        (run.status, run.names("skip")),
        (Some(0), vec!["transaction-epoch-bump"]),
        "{run:#?}"
    );
}

#[test]
fn a_check_is_skipped_with_the_reason_and_never_counts_as_passed() {
    let no_sessions = Hook::after(|_, _: &FetchRequest, response| response.session_id = 0);
    let no_groups = with_versions(|key, _, newest| match key {
        ApiKey::JoinGroup | ApiKey::DeleteRecords => None,
        ApiKey::Fetch => Some(12),
        _ => Some(newest),
    });
    let proxy = Proxy::start([no_sessions, no_groups]);
    let reasons = [
        ("fetch-session-idle", "the broker opens no session"),
        ("fetch-unknown-topic-id", "it needs Fetch 13 to 18, and the broker has 4 to 12"),
        ("group-join", "the broker has no JoinGroup"),
        ("producer-late-topic", "it needs --strict, since in Kafka a second batch overtakes"),
        ("producer-restart-ids", "it needs --restart"),
        ("producer-write-order", "it needs --fail-writes and --resume-writes"),
        ("transaction-deleted-records", "the broker has no DeleteRecords"),
    ];
    for (name, reason) in reasons {
        let run = Run::of(&[&proxy.address, "--only", name]);
        assert!(run.output.starts_with(&format!("skip  {name}: {reason}")), "{run:#?}");
        assert!(run.output.ends_with("\n0 passed, 0 failed, 1 skipped\n"), "{run:#?}");
        assert_eq!((run.status, &*run.errors), (Some(2), "error: no check ran\n"));
    }
}

#[test]
fn a_run_removes_its_own_topics_and_groups_and_no_others() {
    let names: Arc<Mutex<[BTreeSet<String>; 3]>> = Arc::default();
    let record = |list: usize| {
        let names = Arc::clone(&names);
        move |name: &str| names.lock().unwrap()[list].insert(name.to_owned())
    };
    let (created, deleted, deleted_group) = (record(0), record(1), record(2));
    let proxy = Proxy::start([
        Hook::before(move |_, it: &mut CreateTopicsRequest| assert!(created(&it.topics[0].name))),
        Hook::after(move |_, _: &DeleteTopicsRequest, response| {
            assert_eq!(response.responses[0].error_code, 0);
            deleted(response.responses[0].name.as_ref().unwrap());
        }),
        Hook::after(move |_, _: &DeleteGroupsRequest, response| {
            assert_eq!(response.results[0].error_code, 0);
            deleted_group(&response.results[0].group_id);
        }),
        Hook::before(|_, it: &mut MetadataRequest| assert!(it.topics.is_some(), "all topics")),
    ]);
    proxy.broker.create_topic("check-foreign", 1);
    for _ in 0..2 {
        let run = Run::of(&[&proxy.address, "--only=group-stale", "--only=producer-gap"]);
        assert_eq!((run.status, &*run.errors), (Some(0), ""), "{run:#?}");
    }
    let [created, deleted, deleted_groups] = &*names.lock().unwrap();
    assert_eq!(
        (created.len(), deleted_groups.len()),
        (6 + 2, 4),
        "each run has a topic for its first record"
    );
    assert_eq!(created, deleted);
}

pub(crate) fn a_group_that_stays_does_not_keep_the_topics() {
    let proxy = Proxy::start([Hook::after(|_, _: &DeleteGroupsRequest, response| {
        response.results[0].error_code = ErrorCode::CoordinatorNotAvailable.code();
    })]);
    let run = Run::of(&[&proxy.address, "--only=group-commit"]);
    assert!(run.status == Some(0) && run.errors.contains("COORDINATOR_NOT_AVAILABLE"), "{run:#?}");
    assert_eq!(proxy.broker.request_count(ApiKey::DeleteTopics), 1);
}
