//! Control records, their batches and the control batches of snapshots: valid and malformed bytes.

use crate::nodes::{key, voters};
use kafka_coordination::Timestamp;
#[cfg(feature = "raft")]
use kafka_coordination::kraft::format::DynamicVoters;
use kafka_coordination::kraft::log::{
    BatchError, ControlBatch, ControlMessage, ControlRecord, ControlRecordType, EncodeError,
    InvalidControlRecord, LeaderChange, LeaderChangeMessage, MetadataBatches,
    MetadataSnapshotError, RecordEndpoint, RecordError, RecordVoter, SnapshotHeader,
    SnapshotReader, VotersRecord, encode_control_batch, encode_data_batch, encode_snapshot_footer,
    encode_snapshot_header, encode_voters,
};
use kafka_coordination::kraft::voters::{
    BlankListenerName, Endpoint, Endpoints, KRaftVersion, ListenerName, ReplicaKey,
    SupportedVersions, UnknownKRaftVersion, VoterNode, VoterSet,
};
#[cfg(feature = "raft")]
use kafka_coordination::kraft::{
    log::encode_log_batch,
    message::{BatchContent, LogBatch},
};
use proptest::prelude::*;

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::new(), |string, byte| format!("{string}{byte:02x}"))
}

fn bytes(hex: &str) -> Vec<u8> {
    let digits = |at: usize| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
    (0..hex.len()).step_by(2).map(digits).collect()
}

fn leader_change() -> ControlRecord {
    let (voters, granting_voters) = (vec![1], vec![1]);
    ControlRecord::LeaderChange(LeaderChange { leader_id: 1, voters, granting_voters })
}

fn record_voter(
    endpoints: Vec<RecordEndpoint<'_>>,
) -> RecordVoter<std::vec::IntoIter<RecordEndpoint<'_>>> {
    let endpoints = endpoints.into_iter();
    RecordVoter { key: key(1), endpoints, min_supported_version: 0, max_supported_version: 1 }
}

fn batch(base_offset: i64, epoch: i32, timestamp_ms: i64, records: &[ControlRecord]) -> Vec<u8> {
    let mut out = Vec::new();
    encode_control_batch(
        base_offset,
        epoch,
        Timestamp::from_millis(timestamp_ms),
        records,
        &mut out,
    )
    .unwrap();
    out
}

#[test]
fn a_snapshot_has_voters_only_from_kraft_version_1() {
    let now = Timestamp::from_millis(1);
    let header = |kraft_version, voters| SnapshotHeader {
        last_contained_log_timestamp: now,
        kraft_version,
        voters,
    };
    let mut out = vec![7];
    let rejected = header(KRaftVersion::V0, Some(voters([1])));
    let result = encode_snapshot_header(&rejected, 0, now, &mut out);
    assert_eq!((result, out.as_slice()), (Err(EncodeError::VotersAtLevelZero), [7].as_slice()));
    let mut encode = |header| encode_snapshot_header(&header, 0, now, &mut out);
    assert_eq!(encode(header(KRaftVersion::V0, None)), Ok(1));
    assert_eq!(encode(header(KRaftVersion::V1, None)), Ok(2));
}

#[test]
fn a_snapshot_starts_with_its_header() {
    let open = |bytes: &[u8]| SnapshotReader::open(bytes).map(|_| ());
    assert_eq!(open(&[]), Err(MetadataSnapshotError::Empty));
    let footer_first = batch(0, 0, 1, &[ControlRecord::SnapshotFooter]);
    assert_eq!(open(&footer_first), Err(MetadataSnapshotError::NoHeader));
    let header =
        ControlRecord::SnapshotHeader { last_contained_log_timestamp: Timestamp::from_millis(1) };
    let mut corrupted = batch(0, 0, 1, &[header]);
    *corrupted.last_mut().unwrap() ^= 1;
    assert!(matches!(
        open(&corrupted),
        Err(MetadataSnapshotError::Batch(error @ BatchError::Checksum { .. })) if error.is_corrupt()
    ));
}

#[test]
fn a_snapshot_ends_with_its_footer() {
    let now = Timestamp::from_millis(1);
    let (kraft_version, voters) = (KRaftVersion::V1, Some(voters([1])));
    let header = SnapshotHeader { last_contained_log_timestamp: now, kraft_version, voters };
    let (mut snapshot, mut data) = (Vec::new(), Vec::new());
    let offset = encode_snapshot_header(&header, 0, now, &mut snapshot).unwrap();
    let header_size = snapshot.len();
    for offset in [offset, offset + 1] {
        encode_data_batch(offset, 0, now, [b"value"], &mut data).unwrap();
    }
    snapshot.extend(&data);
    encode_snapshot_footer(offset + 2, 0, now, &mut snapshot).unwrap();

    // The number of control records, and of batches.
    let read = |bytes: &[u8]| {
        let reader = SnapshotReader::open(bytes).unwrap();
        let batches: Vec<_> = reader.clone().collect();
        assert!(batches.iter().filter(|it| it.is_err()).count() <= 1, "an error is the last item");
        let batches: Result<Vec<_>, _> = batches.into_iter().collect();
        (reader.control_records().ok().map(|it| it.len()), batches.ok().map(|it| it.len()))
    };
    assert_eq!(read(&snapshot), (Some(4), Some(4)));
    for end in header_size..snapshot.len() {
        assert_eq!(read(&snapshot[..end]), (None, None), "cut at {end}");
    }
    for end in 1..=data.len() {
        assert_eq!(read(&[&snapshot, &data[..end]].concat()), (None, None), "{end} more bytes");
    }
}

#[test]
fn every_truncated_value_is_rejected() {
    let mut value = Vec::new();
    voters(1..5).encode(&mut value).unwrap();
    for end in 0..value.len() {
        assert!(VotersRecord::decode(&mut &value[..end]).is_err(), "{end}");
    }
    let mut rest = value.as_slice();
    VotersRecord::decode(&mut rest).unwrap();
    assert!(rest.is_empty());

    let keys: Vec<_> = voters(1..5).keys().collect();
    let message = LeaderChangeMessage {
        voters: keys.clone(),
        granting_voters: keys,
        ..LeaderChangeMessage::default()
    };
    let mut value = Vec::new();
    message.encode(1, &mut value).unwrap();
    for end in 0..value.len() {
        assert!(LeaderChangeMessage::decode(1, &mut &value[..end]).is_err(), "{end}");
    }
    assert_eq!(LeaderChangeMessage::decode(1, &mut value.as_slice()), Ok(message.clone()));
    // Logs contain version 0, which has no directory ids.
    assert_eq!(message.encode(0, &mut value), Err(EncodeError::DirectoryId { id: 1 }));
    assert_eq!(message.encode(2, &mut value), Err(EncodeError::Version { version: 2 }));
    let unknown_version = LeaderChangeMessage::decode(2, &mut value.as_slice());
    assert_eq!(unknown_version, Err(RecordError::Version { version: 2 }));
}

// Kafka allocates an array for the declared length before it checks the remaining bytes.
#[test]
fn a_huge_array_length_causes_no_large_allocation() {
    // Array lengths of 2147483646: of the voters, of the first voter's endpoints, and of the voters
    // in a `LeaderChangeMessage`.
    let huge_voters = bytes("0000ffffffff07");
    let mut endpoints = bytes("000002");
    endpoints.extend([0; 4 + 16]);
    endpoints.extend(bytes("ffffffff0700000000"));
    let change_message = bytes("000000000001ffffffff0700");
    let measured = allocation_counter::measure(|| {
        let rejected = VotersRecord::decode(&mut huge_voters.as_slice()).map(|_| ());
        assert_eq!(
            rejected,
            Err(RecordError::Count { field: "voters", count: 2_147_483_646, remaining: 0 })
        );
        let rejected = VotersRecord::decode(&mut endpoints.as_slice()).map(|_| ());
        assert!(matches!(rejected, Err(RecordError::Count { field: "endpoints", .. })));
        let rejected = LeaderChangeMessage::decode(0, &mut change_message.as_slice()).map(|_| ());
        assert!(matches!(rejected, Err(RecordError::Count { field: "voters", .. })));
    });
    assert_eq!(measured.bytes_total, 0);

    // A batch that claims 2147483647 records, with a recomputed checksum.
    let mut oversized = batch(0, 1, 1, &[leader_change()]);
    oversized[57..61].copy_from_slice(&i32::MAX.to_be_bytes());
    let checksum = crc32c::crc32c(&oversized[21..]);
    oversized[17..21].copy_from_slice(&checksum.to_be_bytes());
    let measured = allocation_counter::measure(|| {
        let error = MetadataBatches::new(&oversized).next().unwrap().unwrap_err();
        assert!(matches!(error, BatchError::Record(RecordError::Truncated { .. })), "{error}");
        assert!(!error.is_corrupt());
    });
    assert!(measured.bytes_total < 4_096, "{}", measured.bytes_total);
}

/// Checks that `decode` refuses the count of an array exactly if the bytes after it cannot hold
/// that many elements of `size` bytes. `prefix` has the bytes before the count.
fn check_count_limit(prefix: &[u8], size: usize, decode: fn(&[u8]) -> Option<RecordError>) {
    for (remaining, is_refused) in [(3 * size - 1, true), (3 * size, false)] {
        // The count of three elements, which cannot be read.
        let value = [prefix, &[4], &vec![0xff; remaining]].concat();
        let error = decode(&value).unwrap();
        assert_eq!(matches!(error, RecordError::Count { .. }), is_refused, "{remaining}: {error}");
    }
}

#[test]
fn an_array_is_refused_at_once_if_even_its_smallest_elements_do_not_fit() {
    let size = |voters: &[&[RecordEndpoint<'_>]]| {
        let voters = voters.iter().map(|endpoints| record_voter(endpoints.to_vec()));
        let mut value = Vec::new();
        encode_voters(0, voters, &mut value).unwrap();
        value.len()
    };
    let voter_size = size(&[&[]]) - size(&[]);
    let endpoint_size = size(&[&[RecordEndpoint { name: "", host: "", port: 0 }]]) - size(&[&[]]);
    let voters: fn(&[u8]) -> _ = |mut value| VotersRecord::decode(&mut value).err();
    check_count_limit(&[0, 0], voter_size, voters);
    // One voter, up to its directory id.
    check_count_limit(&[&[0, 0, 2], &[0; 4 + 16][..]].concat(), endpoint_size, voters);
    // An id, from version 1 on a directory id, and the count of tagged fields.
    check_count_limit(&[0; 6], 4 + 1, |mut it| LeaderChangeMessage::decode(0, &mut it).err());
    check_count_limit(&[0; 6], 4 + 16 + 1, |mut it| LeaderChangeMessage::decode(1, &mut it).err());
}

#[test]
fn the_endpoints_of_a_record_know_how_many_remain() {
    let mut value = Vec::new();
    let voter = record_voter(vec![RecordEndpoint { name: "c", host: "h", port: 1 }; 2]);
    encode_voters(0, [voter].into_iter(), &mut value).unwrap();
    let record = VotersRecord::decode(&mut value.as_slice()).unwrap();
    let mut endpoints = record.voters().next().unwrap().endpoints;
    for remaining in [2, 1, 0] {
        assert_eq!(endpoints.len(), remaining);
        assert_eq!(endpoints.next().is_some(), remaining > 0);
    }
}

#[test]
fn every_control_record_round_trips_through_its_key_and_value() {
    let (ids, granting_voters) = (vec![3, i32::MIN, 3], vec![i32::MAX]);
    for record in [
        ControlRecord::LeaderChange(LeaderChange { leader_id: -1, voters: ids, granting_voters }),
        ControlRecord::SnapshotHeader { last_contained_log_timestamp: Timestamp::from_millis(-7) },
        ControlRecord::SnapshotFooter,
        ControlRecord::KRaftVersion(KRaftVersion::V0),
        ControlRecord::KRaftVersion(KRaftVersion::V1),
        ControlRecord::Voters(VoterSet::empty()),
        ControlRecord::Voters(voters(0..3)),
    ] {
        let mut value = Vec::new();
        record.encode_value(&mut value).unwrap();
        let message = ControlMessage::decode(&record.control_type().key(), &value).unwrap();
        assert_eq!(message.to_record(), Ok(record));
    }
}

#[test]
fn a_record_whose_upper_cased_listener_name_is_too_long_is_invalid() {
    // Upper-cased, each of these characters has six bytes instead of two: 32,766 in all.
    let prefix = "\u{390}".repeat(5_461);
    for (suffix, rejected_length) in [("a", None), ("aa", Some(32_768)), ("aaa", Some(32_769))] {
        let name = format!("{prefix}{suffix}");
        let voter = record_voter(vec![RecordEndpoint { name: &name, host: "h", port: 1 }]);
        let mut bytes = Vec::new();
        encode_voters(0, [voter].into_iter(), &mut bytes).unwrap();
        let record = VotersRecord::decode(&mut bytes.as_slice()).unwrap();
        let too_long = |length| RecordError::StringTooLong { field: "name", length }.into();
        assert_eq!(record.to_voter_set().err(), rejected_length.map(too_long));
    }
}

/// Strings that are ordinary, blank, or near the limit before or after they are upper-cased.
fn endpoint_string() -> impl Strategy<Value = String> {
    let characters = vec![' ', '\t', '\0', '\u{a0}', 'a', 'A', '\u{131}', '\u{390}'];
    let short = prop::collection::vec(prop::sample::select(characters), 0..4);
    // Upper-cased, U+0131 has one byte instead of two, and U+0390 has six.
    let starts = vec![("a", 32_765), ("\u{131}", 16_382), ("\u{390}", 5_461)];
    let start = prop::option::weighted(0.15, prop::sample::select(starts));
    (start, short).prop_map(|(start, end)| {
        let mut string = start.map_or_else(String::new, |(letter, count)| letter.repeat(count));
        string.extend(end);
        string
    })
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]
    #[test]
    fn a_voter_set_is_encoded_exactly_if_its_record_can_be_decoded(
        addresses in prop::collection::vec(prop::collection::vec((endpoint_string(), endpoint_string()), 0..3), 0..3),
    ) {
        let set = VoterSet::new(addresses.iter().zip(0..).map(|(addresses, id)| VoterNode {
            key: ReplicaKey::without_directory(id),
            endpoints: addresses.iter().map(|(name, host)| Endpoint::new(&**name, &**host, 1)).collect(),
            supported_versions: SupportedVersions::ALL,
        }));
        let unchecked = set.iter().map(|voter| RecordVoter {
            key: voter.key,
            endpoints: voter.endpoints.iter().map(|it| {
                RecordEndpoint { name: it.listener.as_str(), host: &it.host, port: it.port }
            }),
            min_supported_version: voter.supported_versions.min(),
            max_supported_version: voter.supported_versions.max(),
        });
        let (mut record, mut encoded) = (Vec::new(), Vec::new());
        let is_readable = encode_voters(0, unchecked, &mut record).is_ok()
            && VoterSet::decode(&mut record.as_slice()).is_ok();
        prop_assert_eq!(set.encode(&mut encoded).is_ok(), is_readable);
        let expected: &[u8] = if is_readable { &record } else { &[] };
        prop_assert!(encoded == expected);
    }
}

#[test]
fn a_blank_listener_name_is_reported_as_such_wherever_it_stands() {
    for names in [["", "C"], ["C", ""]] {
        let voter =
            record_voter(names.map(|name| RecordEndpoint { name, host: "h", port: 1 }).into());
        let mut bytes = Vec::new();
        encode_voters(0, [voter].into_iter(), &mut bytes).unwrap();
        assert_eq!(VoterSet::decode(&mut bytes.as_slice()), Err(BlankListenerName.into()));

        let voter = VoterNode {
            key: ReplicaKey::without_directory(1),
            endpoints: Endpoints::new(names.map(|name| Endpoint::new(name, "h", 1))),
            supported_versions: SupportedVersions::ALL,
        };
        let error = VoterSet::new([voter]).encode(&mut bytes).unwrap_err();
        assert_eq!(error.to_string(), BlankListenerName.to_string());
    }
}

#[test]
fn reading_voters_copies_nothing() {
    let mut value = Vec::new();
    voters(1..9).encode(&mut value).unwrap();
    let measured = allocation_counter::measure(|| {
        let record = VotersRecord::decode(&mut value.as_slice()).unwrap();
        let endpoints = record.voters().flat_map(|voter| voter.endpoints);
        assert_eq!(endpoints.filter(|endpoint| endpoint.name == "CONTROLLER").count(), 8);
    });
    assert_eq!(measured.count_total, 0);
}

#[test]
fn decoded_voters_share_their_listener_names() {
    let mut value = Vec::new();
    voters(1..9).encode(&mut value).unwrap();
    let read = VotersRecord::decode(&mut value.as_slice()).unwrap().to_voter_set().unwrap();
    let names = read.iter().flat_map(|voter| &voter.endpoints);
    let mut names = names.map(|endpoint| endpoint.listener.as_str().as_ptr());
    let first = names.next().unwrap();
    assert!(names.all(|name| name == first));
}

#[test]
fn strings_are_bounded_and_utf_8() {
    let long = "h".repeat(32_768);
    let record = |host: &str| VoterSet::from_addresses(&ListenerName::new("C"), [(1, host, 1)]);
    let mut out = vec![7];
    let rejected = record(&long).encode(&mut out);
    assert_eq!(rejected, Err(EncodeError::StringTooLong { length: 32_768 }));
    assert_eq!(out, [7]);
    let longest = record(&long[1..]);
    let mut out = Vec::new();
    longest.encode(&mut out).unwrap();
    assert!(VotersRecord::decode(&mut out.as_slice()).is_ok());

    // Corrupt the one-byte host of a voter whose listener name has one byte.
    let mut out = Vec::new();
    record("h").encode(&mut out).unwrap();
    let at = 2 + 1 + 4 + 16 + 1 + 2 + 1;
    assert_eq!(out[at], b'h');
    out[at] = 0xff;
    let error = VotersRecord::decode(&mut out.as_slice()).map(|_| ());
    assert_eq!(error, Err(RecordError::NotUtf8 { field: "host" }));
    out[at - 1] = 0;
    let error = VotersRecord::decode(&mut out.as_slice()).map(|_| ());
    assert_eq!(error, Err(RecordError::Null { field: "host" }));
}

// `VoterSet::decode` and `ControlMessage::decode` take one pass. They must agree with
// `VotersRecord::decode` followed by `to_voter_set`.
#[test]
fn voter_set_decode_agrees_with_voters_record_decode() {
    let mut written = Vec::new();
    let listener = ListenerName::new("C");
    let voters = VoterSet::from_addresses(&listener, [(1, "h", 0), (2, "i", 0)]);
    voters.encode(&mut written).unwrap();
    assert_eq!(VoterSet::decode(&mut written.as_slice()), Ok(voters));
    for at in 0..written.len() {
        for byte in [0, 1, 2, 3, 0x7f, 0x80, 0xff] {
            let mut corrupted = written.clone();
            corrupted[at] = byte;
            let record = VotersRecord::decode(&mut corrupted.as_slice());
            let message = ControlMessage::decode(&ControlRecordType::KRaftVoters.key(), &corrupted);
            assert_eq!(
                message.map(|it| it.to_record()),
                record.map(|it| Ok(ControlRecord::Voters(it.to_voter_set()?))),
            );
            let set = record.ok().and_then(|record| record.to_voter_set().ok());
            assert_eq!(VoterSet::decode(&mut corrupted.as_slice()).ok(), set, "{byte} at {at}");
        }
    }
}

#[test]
fn a_varint_of_more_than_five_bytes_is_rejected() {
    // A varint may be padded with zeros to five bytes.
    let padded = bytes("0000818080800000");
    assert_eq!(VotersRecord::decode(&mut padded.as_slice()).map(|it| it.voters().count()), Ok(0));
    let error = VotersRecord::decode(&mut bytes("000081808080800000").as_slice()).map(|_| ());
    assert_eq!(error, Err(RecordError::VarintTooLong { field: "voters" }));
}

#[test]
fn a_well_formed_record_may_be_invalid() {
    let level = bytes("0000000700");
    let read = ControlMessage::decode(&ControlRecordType::KRaftVersion.key(), &level).unwrap();
    let error = InvalidControlRecord::Version(UnknownKRaftVersion { level: 7 });
    assert_eq!(read.to_record(), Err(error));

    let voter = |name, max_supported_version| RecordVoter {
        key: ReplicaKey::without_directory(1),
        endpoints: vec![RecordEndpoint { name, host: "h", port: 1 }].into_iter(),
        min_supported_version: 1,
        max_supported_version,
    };
    for (voter, is_valid) in [(voter("c", 1), true), (voter(" ", 1), false), (voter("c", 0), false)]
    {
        let mut value = Vec::new();
        encode_voters(0, [voter].into_iter(), &mut value).unwrap();
        let read = ControlMessage::decode(&ControlRecordType::KRaftVoters.key(), &value).unwrap();
        assert_eq!(read.to_record().is_ok(), is_valid);
    }
}

#[test]
fn the_last_voter_with_a_duplicate_id_wins() {
    let voter = |directory, host| RecordVoter {
        key: ReplicaKey::from_wire(1, directory),
        endpoints: vec![RecordEndpoint { name: "c", host, port: 1 }].into_iter(),
        min_supported_version: 0,
        max_supported_version: 1,
    };
    let mut value = Vec::new();
    encode_voters(0, [voter(1, "a"), voter(2, "b")].into_iter(), &mut value).unwrap();
    let read = VotersRecord::decode(&mut value.as_slice()).unwrap();
    assert_eq!(read.voters().count(), 2);
    let set = read.to_voter_set().unwrap();
    assert_eq!(set.keys().collect::<Vec<_>>(), [ReplicaKey::from_wire(1, 2)]);
    assert_eq!(set.endpoint(1, &ListenerName::new("C")).map(|it| &*it.host), Some("b"));
}

#[test]
fn a_failed_encode_leaves_the_buffer_unchanged() {
    let mut out = vec![7];
    let now = Timestamp::from_millis(0);
    let two_records = [leader_change(), leader_change()];
    let overflowing = encode_control_batch(i64::MAX, 1, now, &two_records, &mut out);
    assert_eq!(overflowing, Err(EncodeError::Offsets { base_offset: i64::MAX, count: 2 }));
    let empty = encode_control_batch(3, 1, now, &[], &mut out);
    assert_eq!(empty, Err(EncodeError::Offsets { base_offset: 3, count: 0 }));
    #[cfg(feature = "raft")]
    {
        let content = BatchContent::Control(two_records.to_vec());
        let one_offset = LogBatch { base_offset: 5, last_offset: 5, epoch: 1, content };
        let mismatched = encode_log_batch(&one_offset, now, &mut out);
        assert_eq!(mismatched, Err(EncodeError::Offsets { base_offset: 5, count: 2 }));
    }
    assert_eq!(out, [7]);
    // A rejected record leaves the batch unchanged.
    let mut batch = ControlBatch::new(i64::MAX, 1, now, &mut out);
    batch.push(&two_records[0]).unwrap();
    assert!(batch.push(&two_records[1]).is_err());
    batch.finish().unwrap();
    let read = MetadataBatches::new(&out[1..]).next().unwrap().unwrap();
    assert_eq!((read.base_offset, read.last_offset), (i64::MAX, i64::MAX));
}

#[cfg(feature = "raft")]
#[test]
fn an_ipv6_host_is_formatted_as_in_java() {
    let parsed: DynamicVoters = "1@[::ffff:1.2.3.4]:1:AAAAAAAAAAcAAAAAAAAAZQ,\
                                 2@[fe80::1]:1:AAAAAAAAAAcAAAAAAAAAyQ"
        .parse()
        .unwrap();
    let set = parsed.to_voter_set(&ListenerName::new("C"));
    let hosts: Vec<_> = set.iter().flat_map(|voter| &voter.endpoints).map(|it| &*it.host).collect();
    assert_eq!(hosts, ["1.2.3.4", "fe80:0:0:0:0:0:0:1"]);
}

/// Compares a data batch with the record batch format, byte by byte.
#[test]
fn a_data_batch_has_null_keys_and_one_timestamp() {
    let mut out = vec![7];
    let now = Timestamp::from_millis(1_000);
    encode_data_batch(40, 5, now, ["ab", "c"], &mut out).unwrap();
    let expected = "07\
        0000000000000028 00000042 00000005 02 ???????? 0000 00000001\
        00000000000003e8 00000000000003e8 ffffffffffffffff ffff ffffffff 00000002\
        10 00 00 00 01 04 6162 00\
        0e 00 00 02 01 02 63 00";
    let expected: String = expected.split_whitespace().collect();
    let written = hex(&out);
    assert_eq!(written.len(), expected.len());
    let checksum = expected.find('?').unwrap();
    assert_eq!(written[..checksum], expected[..checksum]);
    assert_eq!(written[checksum + 8..], expected[checksum + 8..]);

    let batch = MetadataBatches::new(&out[1..]).next().unwrap().expect("the checksum is right");
    assert_eq!((batch.base_offset, batch.last_offset, batch.epoch), (40, 41, 5));
    assert_eq!(batch.append_timestamp, now);
    assert!(batch.control_records.is_none());
}

#[test]
fn an_empty_data_batch_is_not_written() {
    let mut out = vec![7];
    let none: [&[u8]; 0] = [];
    assert!(encode_data_batch(0, 1, Timestamp::from_millis(0), none, &mut out).is_err());
    assert_eq!(out, [7]);
}
