//! Arbitrary bytes as group records: decoding does not panic and takes bounded memory, and a
//! decoded record survives a round trip without growing.
//!
//! An input that begins with `FF`, as no key does, is also a list of edits to the rows of
//! `StoredGroups`: a load that fails has changed nothing, and one that succeeds serves requests.
#![no_main]

#[path = "../../tests/stored_groups/edited_rows.rs"]
mod edited_rows;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../../tests/stored_groups/fixture.rs"]
mod fixture;
#[allow(dead_code, reason = "the fixture uses only its types")]
#[path = "../../examples/stored_groups/store.rs"]
mod store;

use kafka_coordination::group::protocol::{Assignment, Subscription, subscribed_topics};
use kafka_coordination::group::streams::configure;
use kafka_coordination::group_record::{
    ConsumerGroupMetadataValue, GroupRecord, GroupRecordKey, ShareGroupMetadataValue,
    StreamsGroupMetadataValue, StreamsGroupRecord, StreamsRecordValue,
};
use libfuzzer_sys::fuzz_target;

/// The bound on allocated bytes per input byte. A config entry takes three bytes and becomes two
/// strings in a list that grows by doubling.
const MAX_ALLOCATED_PER_BYTE: u64 = 64;

/// The same bound for streams records. The worst cases are a subtopology of eight bytes and an
/// empty string, in lists with an initial capacity of four.
const STREAMS_MAX_ALLOCATED_PER_BYTE: u64 = 128;

/// Round-trips a streams group record, and configures its topology if it has one.
fn streams_record(key: &[u8], value: &[u8]) {
    let mut record = None;
    let memory =
        allocation_counter::measure(|| record = StreamsGroupRecord::decode(key, Some(value)).ok());
    assert!(memory.bytes_max <= 1024 + STREAMS_MAX_ALLOCATED_PER_BYTE * value.len() as u64);
    let Some(record) = record else { return };
    let (mut key, mut value) = (Vec::new(), Vec::new());
    record.encode_key(&mut key).unwrap();
    assert!(record.encode_value(&mut value));
    assert_eq!(StreamsGroupRecord::decode(&key, Some(&value)).as_ref(), Ok(&record));
    if let StreamsRecordValue::Topology(Some(topology)) = &record.value {
        // The length of a topic's name determines whether the topic exists, and its partition
        // count.
        let partitions = |topic: &str| [Some(1), Some(3), None][topic.len() % 3];
        if let Ok(configured) = configure(topology, partitions) {
            assert!(
                !configured.is_ready()
                    || topology.required_topics().all(|it| partitions(it).is_some())
            );
        }
    }
}

fuzz_target!(|bytes: &[u8]| {
    if let [0xff, edits @ ..] = bytes {
        edited_rows::check(edits);
    }
    let mut reencoded = Vec::new();
    if let Ok(key) = GroupRecordKey::decode(bytes) {
        key.encode(&mut reencoded).unwrap();
        assert_eq!(reencoded, bytes);
    }
    if let Ok(value) = ConsumerGroupMetadataValue::decode(bytes) {
        reencoded.clear();
        value.encode(&mut reencoded);
        assert_eq!(ConsumerGroupMetadataValue::decode(&reencoded), Ok(value));
        assert!(reencoded.len() <= bytes.len());
    }
    if let Ok(value) = ShareGroupMetadataValue::decode(bytes) {
        reencoded.clear();
        value.encode(&mut reencoded);
        assert_eq!(ShareGroupMetadataValue::decode(&reencoded), Ok(value));
        assert!(reencoded.len() <= bytes.len());
    }
    // The first byte is the length of the key.
    if let Some((&length, rest)) = bytes.split_first() {
        let (key, value) = rest.split_at(usize::from(length).min(rest.len()));
        streams_record(key, value);
        streams_record(&[0, 17 + length % 7, 0, 1, b'g', 0, 1, b'm'], rest);
        let mut record = None;
        let memory =
            allocation_counter::measure(|| record = GroupRecord::decode(key, Some(value)).ok());
        assert_eq!(memory.count_total, 0);
        if let Some(record) = record {
            let (mut key, mut value) = (Vec::new(), Vec::new());
            record.encode_key(&mut key).unwrap();
            // Offset metadata from a version 4 `OffsetCommitValue` may be too long for version 1.
            if let Ok(true) = record.encode_value(&mut value) {
                let decoded = GroupRecord::decode(&key, Some(&value)).unwrap();
                if matches!(record, GroupRecord::ConsumerGroupTargetAssignmentMember { .. }) {
                    // Its topics share their type with a current assignment's, so an unknown tag 0
                    // shows as `epochs`. Kafka's schema has none here, and none is written.
                    let mut again = Vec::new();
                    decoded.encode_value(&mut again).unwrap();
                    assert_eq!(again, value);
                } else {
                    assert_eq!(format!("{decoded:?}"), format!("{record:?}"));
                }
            }
        }
    }
    if let Ok(subscription) = Subscription::decode(bytes) {
        assert_eq!(subscribed_topics(bytes).unwrap(), subscription.topics);
        reencoded.clear();
        subscription.encode(&mut reencoded).unwrap();
        assert_eq!(Subscription::decode(&reencoded), Ok(subscription));
    }
    if let Ok(assignment) = Assignment::decode(bytes) {
        reencoded.clear();
        assignment.encode(&mut reencoded).unwrap();
        assert_eq!(Assignment::decode(&reencoded), Ok(assignment));
    }
    let mut streams = None;
    let memory =
        allocation_counter::measure(|| streams = StreamsGroupMetadataValue::decode(bytes).ok());
    assert!(memory.bytes_max <= 256 + MAX_ALLOCATED_PER_BYTE * bytes.len() as u64);
    if let Some(value) = streams {
        reencoded.clear();
        value.encode(&mut reencoded);
        assert!(reencoded.len() <= bytes.len());
        assert_eq!(StreamsGroupMetadataValue::decode(&reencoded), Ok(value));
    }
});
