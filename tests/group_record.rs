//! Group records: encoding and decoding Kafka's bytes, and rejecting malformed input.

#![allow(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    clippy::panic,
    clippy::std_instead_of_alloc,
    reason = "a test has the standard library, and may fail by panicking"
)]

use kafka_coordination::group_record::{
    AssignedPartitions, AssignmentConfig, ClassicMemberMetadata, ClassicProtocol,
    ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataValue,
    ConsumerGroupMetadataValue, GroupIdTooLong, GroupMetadataMember, GroupMetadataValue,
    GroupRecord, GroupRecordError, GroupRecordKey, GroupRecordType, List, OffsetCommitKey,
    ShareGroupMetadataValue, StreamsGroupMetadataValue, Text,
};
use kafka_coordination::{Timestamp, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::{array, option};

fn from_hex(hex: &str) -> Vec<u8> {
    let digits: String = hex.chars().filter(|digit| !digit.is_whitespace()).collect();
    (0..digits.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&digits[at..at + 2], 16).unwrap())
        .collect()
}

fn encoded(encode: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out);
    out
}

/// A streams group at epoch 3, with an empty list of assignment configs and defaults otherwise.
fn streams_metadata() -> StreamsGroupMetadataValue {
    StreamsGroupMetadataValue {
        epoch: 3,
        metadata_hash: 0,
        validated_topology_epoch: -1,
        last_assignment_configs: Some(Vec::new()),
        stored_description_topology_epoch: -1,
        failed_description_topology_epoch: -1,
    }
}

#[test]
fn a_key_encodes_the_record_type_and_the_group_id() {
    let types = [
        (GroupRecordType::ConsumerGroupMetadata, "0003"),
        (GroupRecordType::ConsumerGroupPartitionMetadata, "0004"),
        (GroupRecordType::ShareGroupMetadata, "000b"),
        (GroupRecordType::StreamsGroupMetadata, "0011"),
    ];
    for (record_type, key_type) in types {
        let key = GroupRecordKey { record_type, group_id: "consumer" };
        let expected = from_hex(&format!("{key_type} 0008 636f6e73756d6572"));
        assert_eq!(encoded(|out| key.encode(out).unwrap()), expected);
        assert_eq!(GroupRecordKey::decode(&expected), Ok(key));
    }
}

#[test]
fn a_group_id_too_long_for_a_key_is_rejected_and_nothing_written() {
    let key =
        |group_id| GroupRecordKey { record_type: GroupRecordType::ShareGroupMetadata, group_id };
    let mut out = Vec::new();
    let longest = "g".repeat(32_767);
    assert_eq!(key(&longest).encode(&mut out), Ok(()));
    assert_eq!(GroupRecordKey::decode(&out), Ok(key(&longest)));
    out.clear();
    let error: GroupIdTooLong = key(&"g".repeat(32_768)).encode(&mut out).unwrap_err();
    assert_eq!((error.bytes, out.len()), (32_768, 0));
}

#[test]
fn keys_of_other_record_types_are_rejected() {
    let unknown = |key_type| Err(GroupRecordError::KeyType { key_type });
    for key_type in [-1, 0, 1, 2, 5, 10, 12, 16, 18, i16::MAX] {
        let mut bytes = key_type.to_be_bytes().to_vec();
        bytes.extend([0, 1, b'g']);
        assert_eq!(GroupRecordKey::decode(&bytes), unknown(key_type));
    }
}

#[test]
fn a_consumer_groups_hash_is_a_tagged_field_omitted_if_0() {
    for (metadata_hash, hex) in
        [(0, "0000 0000000b 00"), (1, "0000 0000000b 01 00 08 0000000000000001")]
    {
        let value = ConsumerGroupMetadataValue { epoch: 11, metadata_hash };
        assert_eq!(encoded(|out| value.encode(out)), from_hex(hex));
        assert_eq!(ConsumerGroupMetadataValue::decode(&from_hex(hex)), Ok(value));
    }
}

#[test]
fn a_share_groups_hash_is_always_encoded() {
    let value = ShareGroupMetadataValue { epoch: 11, metadata_hash: 1 };
    let expected = from_hex("0000 0000000b 0000000000000001 00");
    assert_eq!(encoded(|out| value.encode(out)), expected);
    assert_eq!(ShareGroupMetadataValue::decode(&expected), Ok(value));
}

#[test]
fn a_streams_group_encodes_only_non_default_tagged_fields() {
    // -2: it is uncertain which topology description the plugin stores (KIP-1331).
    let uncertain =
        StreamsGroupMetadataValue { stored_description_topology_epoch: -2, ..streams_metadata() };
    let stored =
        StreamsGroupMetadataValue { stored_description_topology_epoch: 9, ..streams_metadata() };
    let config = AssignmentConfig { key: "num.standby.replicas".into(), value: "0".into() };
    let full = StreamsGroupMetadataValue {
        metadata_hash: -4_393_777_982_459_830_161,
        validated_topology_epoch: 0,
        last_assignment_configs: Some(vec![config]),
        failed_description_topology_epoch: 7,
        ..stored
    };
    let cases = [
        (streams_metadata(), "0000 00000003 0000000000000000 01 01 01 01"),
        (uncertain, "0000 00000003 0000000000000000 02 01 01 01 02 04 fffffffe"),
        (stored, "0000 00000003 0000000000000000 02 01 01 01 02 04 00000009"),
        (
            StreamsGroupMetadataValue { last_assignment_configs: None, ..streams_metadata() },
            "0000 00000003 0000000000000000 00",
        ),
        (
            full,
            "0000 00000003 c3062a34458ca06f 04 00 04 00000000 01 19 02 15 6e756d2e7374616e6462792e7265706c69636173 \
             02 30 00 02 04 00000009 03 04 00000007",
        ),
    ];
    for (value, hex) in cases {
        assert_eq!(encoded(|out| value.encode(out)), from_hex(hex));
        assert_eq!(StreamsGroupMetadataValue::decode(&from_hex(hex)), Ok(value));
    }
}

#[test]
fn unknown_fields_are_skipped() {
    let consumer = from_hex("0000 0000000b 02 00 08 0000000000000001 05 02 abcd");
    let value = ConsumerGroupMetadataValue { epoch: 11, metadata_hash: 1 };
    assert_eq!(ConsumerGroupMetadataValue::decode(&consumer), Ok(value));
    let share = from_hex("0000 0000000b 0000000000000001 01 00 01 ff");
    let value = ShareGroupMetadataValue { epoch: 11, metadata_hash: 1 };
    assert_eq!(ShareGroupMetadataValue::decode(&share), Ok(value));
    // Unknown tags in the value itself, and in one of its assignment configs.
    let value = from_hex("0000 00000003 0000000000000000 02 01 07 02 02 6b 01 01 00 00 04 01 00");
    let config = AssignmentConfig { key: "k".into(), value: String::new() };
    let expected = StreamsGroupMetadataValue {
        last_assignment_configs: Some(vec![config]),
        ..streams_metadata()
    };
    assert_eq!(StreamsGroupMetadataValue::decode(&value), Ok(expected));
}

#[test]
fn malformed_records_return_specific_errors() {
    use GroupRecordError as E;
    let consumer = |hex: &str| ConsumerGroupMetadataValue::decode(&from_hex(hex)).unwrap_err();
    assert_eq!(consumer("0001 0000000b 00"), E::Version { version: 1 });
    assert_eq!(consumer("ffff 0000000b 00"), E::Version { version: -1 });
    assert_eq!(consumer("0000 0000000b 00 00"), E::Trailing { bytes: 1 });
    assert_eq!(consumer("0000 0000000b ffffffff0f"), E::Truncated);
    assert_eq!(consumer("0000 0000000b ffffffff1f"), E::Overlong);
    assert_eq!(consumer("0000 0000000b 8080808080 00"), E::Overlong);
    assert_eq!(consumer("0000 0000000b 01 00 07 00000000000001"), E::TagSize { tag: 0, size: 7 });
    assert_eq!(
        consumer("0000 0000000b 01 00 09 000000000000000100"),
        E::TagSize { tag: 0, size: 9 }
    );
    assert_eq!(consumer("0000 0000000b 01 00 ffffffff0f 00"), E::Truncated);
    let twice = "0000 0000000b 02 00 08 0000000000000001 00 08 0000000000000001";
    assert_eq!(consumer(twice), E::TagOrder { tag: 0 });
    let max_tag_twice = "0000 0000000b 02 ffffffff0f 00 ffffffff0f 00";
    assert_eq!(consumer(max_tag_twice), E::TagOrder { tag: u32::MAX });

    let streams = |tags: &str| {
        let value = from_hex(&format!("0000 00000003 0000000000000000 {tags}"));
        StreamsGroupMetadataValue::decode(&value).unwrap_err()
    };
    assert_eq!(streams("02 02 04 00000001 00 04 00000001"), E::TagOrder { tag: 0 });
    // A list with more entries than bytes, a list that does not fill its tagged field, a null key,
    // and a key that is not UTF-8.
    assert_eq!(streams("01 01 05 ffffffff0f"), E::TagSize { tag: 1, size: 5 });
    assert_eq!(streams("01 01 02 01 00"), E::TagSize { tag: 1, size: 2 });
    assert_eq!(streams("01 01 04 02 00 01 00"), E::Length);
    assert_eq!(streams("01 01 05 02 02 ff 01 00"), E::Text);

    let key = |hex: &str| GroupRecordKey::decode(&from_hex(hex)).map(|_| ()).unwrap_err();
    assert_eq!(key("0003 ffff"), E::Length);
    assert_eq!(key("0003 0002 61"), E::Truncated);
    assert_eq!(key("0003 0001 61 62"), E::Trailing { bytes: 1 });
    assert_eq!(key("0003 0001 ff"), E::Text);
}

#[test]
fn truncated_values_are_rejected() {
    let config = AssignmentConfig { key: "k".into(), value: "v".into() };
    let value = StreamsGroupMetadataValue {
        metadata_hash: 7,
        validated_topology_epoch: 1,
        last_assignment_configs: Some(vec![config.clone(), config]),
        failed_description_topology_epoch: 2,
        ..streams_metadata()
    };
    let value_bytes = encoded(|out| value.encode(out));
    for length in 0..value_bytes.len() {
        assert!(StreamsGroupMetadataValue::decode(&value_bytes[..length]).is_err(), "{length}");
    }
    let value_bytes =
        encoded(|out| ConsumerGroupMetadataValue { epoch: 1, metadata_hash: 2 }.encode(out));
    for length in 0..value_bytes.len() {
        assert!(ConsumerGroupMetadataValue::decode(&value_bytes[..length]).is_err(), "{length}");
    }
}

prop_compose! {
    fn any_streams_metadata()(
        epoch in any::<i32>(),
        metadata_hash in any::<i64>(),
        epochs in any::<[i32; 3]>(),
        configs in option::of(vec((any::<String>(), ".{0,200}"), 0..5)),
    ) -> StreamsGroupMetadataValue {
        let config = |(key, value)| AssignmentConfig { key, value };
        StreamsGroupMetadataValue {
            epoch,
            metadata_hash,
            validated_topology_epoch: epochs[0],
            last_assignment_configs: configs.map(|configs| configs.into_iter().map(config).collect()),
            stored_description_topology_epoch: epochs[1],
            failed_description_topology_epoch: epochs[2],
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn values_round_trip(value in any_streams_metadata()) {
        let (epoch, metadata_hash) = (value.epoch, value.metadata_hash);
        let value_bytes = encoded(|out| value.encode(out));
        prop_assert_eq!(StreamsGroupMetadataValue::decode(&value_bytes), Ok(value));
        let consumer = ConsumerGroupMetadataValue { epoch, metadata_hash };
        let value_bytes = encoded(|out| consumer.encode(out));
        prop_assert_eq!(ConsumerGroupMetadataValue::decode(&value_bytes), Ok(consumer));
        let share = ShareGroupMetadataValue { epoch, metadata_hash };
        let value_bytes = encoded(|out| share.encode(out));
        prop_assert_eq!(ShareGroupMetadataValue::decode(&value_bytes), Ok(share));
    }

    /// Corrupt bytes are rejected, or decode to a value whose encoding is no longer than the input.
    #[test]
    fn any_bytes_are_rejected_or_decoded(value in any_streams_metadata(), at in any::<prop::sample::Index>(), byte in any::<u8>(), random_bytes in vec(any::<u8>(), 0..100)) {
        let mut corrupted = encoded(|out| value.encode(out));
        let at = at.index(corrupted.len());
        corrupted[at] = byte;
        for bytes in [corrupted, random_bytes] {
            let _ = GroupRecordKey::decode(&bytes);
            let _ = ShareGroupMetadataValue::decode(&bytes);
            let _ = ConsumerGroupMetadataValue::decode(&bytes);
            if let Ok(value) = StreamsGroupMetadataValue::decode(&bytes) {
                prop_assert!(encoded(|out| value.encode(out)).len() <= bytes.len());
            }
        }
    }
}

#[test]
fn a_key_that_is_not_utf_8_round_trips() {
    let key = from_hex("0001 0002 67ff 0001 78 00000005");
    let record = GroupRecord::decode(&key, None).unwrap();
    assert_eq!(record.group_id().to_string(), "g\u{fffd}");
    assert_eq!(encoded(|out| record.encode_key(out).unwrap()), key);
    assert_ne!(record.group_id(), Text::from("g\u{fffd}"));
}

#[test]
fn a_string_too_long_for_a_record_is_rejected_and_nothing_written() {
    let long = "x".repeat(32_768);
    let key = OffsetCommitKey { group_id: "g".into(), topic: long.as_str().into(), partition: 0 };
    let mut out = vec![7];
    let error = GroupRecord::OffsetCommit { key, value: None }.encode_key(&mut out).unwrap_err();
    assert_eq!((error.bytes, out.as_slice()), (32_768, [7].as_slice()));

    let value = GroupMetadataValue {
        protocol_type: "consumer".into(),
        generation: 1,
        protocol: Some(long.as_str().into()),
        leader: None,
        state_time: None,
        members: List::default(),
    };
    let record = GroupRecord::GroupMetadata { group_id: "g".into(), value: Some(value) };
    assert_eq!(record.encode_value(&mut out).unwrap_err().bytes, 32_768);
    assert_eq!(out, [7]);
    // Version 4 uses compact strings, which can be longer.
    assert_eq!(value.encode(4, &mut out), Ok(()));
    assert!(out.len() > long.len());
}

#[test]
fn array_lengths_are_checked_against_the_remaining_bytes() {
    // A classic group claims 2^31 - 1 members, and a member claims as many topics.
    let group = from_hex("0003 0000 00000000 ffff ffff 0000000000000000 7fffffff 0000");
    let member = from_hex("0000 00 00 01 01 ffffffff07 00");
    let memory = allocation_counter::measure(|| {
        let read = |key: &[u8], value| GroupRecord::decode(key, Some(value)).err();
        let truncated = Some(GroupRecordError::Truncated);
        assert_eq!(read(&[0, 2, 0, 1, b'g'], &group), truncated);
        assert_eq!(read(&[0, 5, 0, 1, b'g', 0, 1, b'm'], &member), truncated);
    });
    assert_eq!(memory.count_total, 0);
}

/// A short list that a record can borrow.
fn leaked<S: Strategy>(item: S) -> impl Strategy<Value = &'static [S::Value]>
where
    S::Value: 'static,
{
    vec(item, 0..4).prop_map(|items| &*items.leak())
}

fn text() -> impl Strategy<Value = Text<'static>> {
    leaked(any::<u8>()).prop_map(Text::from)
}

/// Asserts that a record round-trips. Its `List`s wrap slices before encoding, and bytes after
/// decoding.
fn assert_round_trip(record: &GroupRecord<'_>) -> Result<(), TestCaseError> {
    let key = encoded(|out| record.encode_key(out).unwrap());
    let value = encoded(|out| assert!(record.encode_value(out).unwrap()));
    prop_assert_eq!(&GroupRecord::decode(&key, Some(&value)), &Ok(*record));
    // No proper prefix of the value decodes.
    for end in 0..value.len() {
        prop_assert!(GroupRecord::decode(&key, value.get(..end)).is_err());
    }
    Ok(())
}

prop_compose! {
    fn classic_member()(
        [member_id, client_id, client_host] in [text(), text(), text()],
        instance_id in option::of(text()),
        [rebalance_timeout_ms, session_timeout_ms] in any::<[i32; 2]>(),
        [subscription, assignment] in [text(), text()].prop_map(|it| it.map(Text::as_bytes)),
    ) -> GroupMetadataMember<'static> {
        GroupMetadataMember {
            member_id, instance_id, client_id, client_host, rebalance_timeout_ms, session_timeout_ms,
            subscription, assignment,
        }
    }
}

prop_compose! {
    fn assigned_partitions()(
        topic_id in any::<u128>().prop_map(TopicId::from_u128),
        [partitions, epochs] in [leaked(any::<i32>()), leaked(any::<i32>())],
    ) -> AssignedPartitions<'static> {
        AssignedPartitions { topic_id, partitions: partitions.into(), epochs: epochs.into() }
    }
}

// Each field is drawn on its own, so that no field can take the value of another.
proptest! {
    #[test]
    fn classic_group_records_round_trip(
        [group_id, protocol_type] in [text(), text()],
        [protocol, leader] in [option::of(text()), option::of(text())],
        generation: i32,
        state_time in option::of(any::<i64>().prop_filter("-1 is no time", |&ms| ms != -1).prop_map(Timestamp::from_millis)),
        members in leaked(classic_member()).prop_map(List::from),
    ) {
        let value = GroupMetadataValue { protocol_type, generation, protocol, leader, state_time, members };
        assert_round_trip(&GroupRecord::GroupMetadata { group_id, value: Some(value) })?;
    }

    #[test]
    fn consumer_group_member_records_round_trip(
        [group_id, member_id, client_id, client_host] in array::uniform4(text()),
        [instance_id, rack_id, regex, assignor] in array::uniform4(option::of(text())),
        topics in leaked(text()).prop_map(List::from),
        classic in option::of((any::<i32>(), vec((text(), text()), 0..4))),
        (rebalance_timeout_ms, epoch, former_epoch, state) in any::<(i32, i32, i32, i8)>(),
        [assigned, revoking] in array::uniform2(leaked(assigned_partitions()).prop_map(List::from)),
    ) {
        let classic = classic.map(|(session_timeout_ms, protocols)| {
            let protocols = protocols.into_iter().map(|(name, it)| ClassicProtocol { name, metadata: it.as_bytes() });
            let protocols = List::from(&*protocols.collect::<Vec<_>>().leak());
            ClassicMemberMetadata { session_timeout_ms, protocols }
        });
        let value = Some(ConsumerGroupMemberMetadataValue {
            instance_id, rack_id, client_id, client_host, topics, regex, rebalance_timeout_ms, assignor, classic,
        });
        assert_round_trip(&GroupRecord::ConsumerGroupMemberMetadata { group_id, member_id, value })?;

        let value = Some(ConsumerGroupCurrentMemberAssignmentValue { epoch, former_epoch, state, assigned, revoking });
        assert_round_trip(&GroupRecord::ConsumerGroupCurrentMemberAssignment { group_id, member_id, value })?;
    }
}
