//! Dead-letter queues.

use super::{
    REJECT, a, acquired, errors, fetch, fill, leader, leader_with, send, serve, settle, with_ack,
};
use crate::events::events;
use crate::share_leader::{Leader, TIME, batch, topic_id};
use bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::ShareManagerConfig;
use kafka_coordination::{ErrorCode, TopicIdPartition};
use kafka_protocol::messages::{GroupId, ShareFetchRequest};
use kafka_protocol::records::{
    Compression, Record, RecordBatchDecoder, RecordBatchEncoder, RecordEncodeOptions,
};

const ARCHIVING: i8 = 3;
const ARCHIVED: i8 = 4;

/// A broker whose group has the queue `name`.
fn with_queue(name: &str) -> Leader {
    let mut leader = leader();
    leader.set_topic("dlq.a", 2);
    leader.set_topic("other", 1);
    leader.env.config.dead_letter_topic = Some(name.into());
    leader
}

/// Runs the effects, and returns the states that were written.
fn written(leader: &mut Leader) -> Vec<i8> {
    settle(leader).iter().flat_map(|it| &it.batches).map(|it| it.delivery_state).collect()
}

/// Fetches partition 2, and rejects the offsets from 1 to `last`.
fn reject(leader: &mut Leader, last: i64) -> Vec<i8> {
    serve(leader, fetch("m", 0, &[2]));
    send(leader, 1, with_ack(fetch("m", 1, &[]), 2, (1, last), REJECT));
    written(leader)
}

/// Sends the next produce request. Returns its records and its backoff.
fn produce(leader: &mut Leader, result: Result<(), ErrorCode>) -> (Vec<Record>, u32) {
    let mut letters = leader.dead_letters.pop_front().unwrap();
    assert_eq!(letters.destination(), TopicIdPartition::new(topic_id("dlq.a"), 0));
    assert_eq!(letters.source_read(&leader.log(a(1)).state), None);
    let log = leader.log(a(2));
    let read = letters.source_read(&log.state);
    let source = read.into_iter().flat_map(|it| log.batches.range(it.offsets.start..).take(2));
    let request = letters.request(source.map(|it| it.1.clone()), &mut |_, _| None, TIME);
    let mut bytes = request.topic_data[0].partition_data[0].records.clone().unwrap();
    assert!(request.acks == -1 && bytes.len() <= leader.env.max_message_bytes);
    let backoff_ms = letters.backoff_ms();
    leader.manager.dead_letters_produced(letters, result, &leader.env);
    leader.run();
    (RecordBatchDecoder::decode(&mut bytes).unwrap().records, backoff_ms)
}

#[test]
fn a_dead_letter_names_its_record() {
    let leader = &mut with_queue("dlq.a");
    fill(leader, 2, 1, 3, 10);
    assert_eq!(reject(leader, 2), [ARCHIVING]);
    let (records, _) = produce(leader, Ok(()));
    let [_, record] = &records[..] else { panic!("{records:?}") };
    assert_eq!((&record.key, &record.value, record.timestamp), (&None, &None, TIME.as_millis()));
    let headers = record.headers.iter().map(|(name, value)| {
        format!("{}={}", name.as_str(), String::from_utf8_lossy(value.as_ref().unwrap()))
    });
    let expected = [
        "topic=a",
        "partition=2",
        "offset=2",
        "group=g",
        "delivery.count=1",
        "message=Offset rejected by client.",
    ];
    assert_eq!(headers.collect::<Vec<_>>(), expected.map(|it| format!("__dlq.errors.{it}")));
    assert_eq!(written(leader), [ARCHIVED]);
}

#[test]
fn a_copied_record_keeps_its_headers_apart_from_those_of_an_earlier_dead_letter() {
    let own = ["topic", "partition", "offset", "group", "delivery.count", "message"];
    let own = own.map(|it| format!("__dlq.errors.{it}"));
    for (copies, trace_size, is_kept) in [(true, 9, true), (false, 9, false), (true, 2_000, false)]
    {
        let leader = &mut with_queue("dlq.a");
        (leader.env.config.dead_letter_copy_record, leader.env.max_message_bytes) = (copies, 1_500);
        let mut plain = batch(leader.next_header(a(2)), 2, 10);
        let mut records = RecordBatchDecoder::decode(&mut plain).unwrap().records;
        let trace = Some(Bytes::from(vec![1; trace_size]));
        let headers =
            [("trace", trace), ("__dlq.errors.topic", Some("old".into())), ("null", None)];
        records[1].headers.extend(headers.clone().map(|(name, value)| (name.into(), value)));
        // Headers alone can make a record too large.
        (records[1].key, records[1].value) = (None, None);
        let options = RecordEncodeOptions { version: 2, compression: Compression::None };
        let mut bytes = BytesMut::new();
        RecordBatchEncoder::encode(&mut bytes, &records, &options).unwrap();
        leader.append(a(2), bytes.freeze());

        assert_eq!(reject(leader, 1), [ARCHIVING]);
        let letter = produce(leader, Ok(())).0.remove(0);
        let found = letter.headers.iter().map(|(name, value)| (name.as_str(), value.clone()));
        let found: Vec<_> = found.collect();
        let (copied, added) = found.split_at(found.len() - own.len());
        let [trace, _, null] = headers;
        assert_eq!(copied, if is_kept { vec![trace, null] } else { vec![] });
        assert_eq!(added.iter().map(|it| it.0).collect::<Vec<_>>(), own);
        assert_eq!(added[0].1, Some("a".into()));
    }
}

#[test]
fn dead_letters_copy_records_within_the_size_limit() {
    let leader = &mut with_queue("dlq.a");
    (leader.env.config.dead_letter_copy_record, leader.env.max_message_bytes) = (true, 1_500);
    fill(leader, 2, 3, 3, 100);
    fill(leader, 2, 1, 1, 2_000);
    fill(leader, 2, 2, 3, 100);
    assert_eq!(reject(leader, 13), [ARCHIVING]);
    // Compaction removes the offsets 3 to 5.
    leader.log(a(2)).batches.remove(&5);
    let mut keys = Vec::new();
    while !leader.dead_letters.is_empty() {
        assert!(written(leader).is_empty());
        for Record { key, value, .. } in produce(leader, Ok(())).0 {
            assert_eq!(value.map(|it| it.len()), key.as_ref().map(|_| 100));
            keys.push(key.map_or_else(|| "-".into(), |it| String::from_utf8(it.into()).unwrap()));
        }
    }
    assert_eq!(keys.join(" "), "1 2 - - - 6 7 8 - 10 11 12 13");
    assert_eq!(written(leader), [ARCHIVED]);
}

#[test]
fn dead_letters_get_five_attempts() {
    let leader = &mut with_queue("dlq.a");
    fill(leader, 2, 1, 2, 10);
    reject(leader, 1);
    let backoffs = [(); 5].map(|()| produce(leader, Err(ErrorCode::NotEnoughReplicas)).1);
    assert_eq!(backoffs, [0, 1_000, 2_000, 4_000, 8_000]);
    assert_eq!((leader.dead_letters.len(), written(leader)), (0, vec![ARCHIVED]));
}

#[test]
fn records_are_archived_with_a_warning_if_the_queue_cannot_be_used() {
    for name in ["other", "dlq.missing"] {
        let leader = &mut with_queue(name);
        fill(leader, 2, 1, 2, 10);
        let events = events(|| assert_eq!(reject(leader, 1), [ARCHIVING, ARCHIVED]));
        assert!(
            events.iter().any(|it| it.contains("missed their dead-letter queue")),
            "{events:?}"
        );
        assert!(leader.dead_letters.is_empty());
    }
}

#[test]
fn share_version_1_has_no_queues() {
    let leader = &mut with_queue("dlq.a");
    leader.manager.set_share_version(1);
    fill(leader, 2, 1, 2, 10);
    assert_eq!((reject(leader, 1), leader.dead_letters.len()), (vec![ARCHIVED], 0));
}

#[test]
fn a_stuck_queue_refuses_only_the_fetches_of_its_own_group() {
    let mut config = ShareManagerConfig::default();
    config.max_pending_calls = 8;
    let leader = &mut leader_with(config);
    leader.set_topic("dlq.a", 1);
    leader.env.config.dead_letter_topic = Some("dlq.a".into());
    fill(leader, 0, 1, 8, 1);
    serve(leader, fetch("m", 0, &[0]));
    for (epoch, offset) in (1..).zip(0..8) {
        serve(leader, with_ack(fetch("m", epoch, &[]), 0, (offset, offset), REJECT));
    }
    assert_eq!(leader.dead_letters.len(), 8);
    assert_eq!(errors(&serve(leader, fetch("m", 9, &[]))), [(0, ErrorCode::OffsetNotAvailable)]);

    // Another group is served, also while it has a dead letter of its own.
    let other = |it: ShareFetchRequest| it.with_group_id(Some(GroupId("other".into())));
    assert_eq!(acquired(&serve(leader, other(fetch("m", 0, &[0])))), [(0, 0, 7, 1)]);
    serve(leader, other(with_ack(fetch("m", 1, &[]), 0, (0, 0), REJECT)));
    fill(leader, 0, 1, 1, 1);
    assert_eq!(acquired(&serve(leader, other(fetch("m", 2, &[])))), [(0, 8, 8, 1)]);
    assert_eq!(errors(&serve(leader, fetch("m", 10, &[]))), [(0, ErrorCode::OffsetNotAvailable)]);
}

#[test]
fn after_any_error_dead_letters_are_sent_again_or_archived_with_a_warning() {
    for error in ErrorCode::all().filter(|error| !error.is_none()) {
        let leader = &mut with_queue("dlq.a");
        fill(leader, 2, 1, 2, 10);
        reject(leader, 1);
        let events = events(|| _ = produce(leader, Err(error)));
        let has_warned = events.iter().any(|it| it.contains("missed their dead-letter queue"));
        let expected =
            if error.is_retriable() { (1, vec![], false) } else { (0, vec![ARCHIVED], true) };
        assert_eq!((leader.dead_letters.len(), written(leader), has_warned), expected, "{error}");
    }
}
