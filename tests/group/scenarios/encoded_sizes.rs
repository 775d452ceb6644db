//! No estimate of the size of records is below their encoded size. Each test encodes what an
//! operation writes, and repeats the operation with a limit of one byte less. `large_groups` tests
//! the record of a classic group, which has no varints.

use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat};
use super::requests::{as_strs, error_code, names, offset};
use crate::streams_host::{self, Record};
use kafka_coordination::group::offsets::OffsetToCommit;
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig, LeaveGroup, LeavingMember};
use kafka_coordination::producer::{BatchHeader, encode_records};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};

/// A record's varints grow at 64 and 8,192, and the compact lengths of its fields at 127 and 16,383.
const LENGTHS: [usize; 9] = [1, 63, 64, 126, 127, 8_191, 8_192, 16_382, 16_383];
/// Numbers of topics or subtopologies, and of the partitions that a record has of each.
const SHAPES: [(usize, i32); 5] = [(1, 1), (1, 126), (1, 127), (126, 1), (127, 1)];

/// Record types. A target assignment has one for its epoch, and one for its members.
const CONSUMER_GROUP_EPOCH: [u8; 1] = [3];
const CONSUMER_TARGETS: [u8; 2] = [6, 7];
const STREAMS_TARGETS: [u8; 2] = [20, 21];

fn has_type((key, _): &Record, types: &[u8]) -> bool {
    types.contains(&key[1])
}

fn encoded_size<'a>(records: impl IntoIterator<Item = &'a Record>) -> usize {
    let records = records.into_iter().map(|(key, value)| (&**key, value.as_deref()));
    encode_records(BatchHeader::new(Timestamp::from_millis(0)), records).unwrap().len()
}

/// The records that `operation` adds to a copy of `host`, if a batch may have `max` bytes.
fn written(host: &Host, max: usize, operation: impl Fn(&mut Host)) -> Vec<Record> {
    let mut copy = host.clone();
    copy.config = copy.config.with_batch_max_bytes(max);
    copy.log_max_batch_bytes = max;
    copy.reload();
    operation(&mut copy);
    copy.log.split_off(host.log.len())
}

#[test]
fn commits_share_no_batch_that_they_exceed() {
    let host = Host::new(GroupConfig::default());
    let many = [64, 65, 8_192, 8_193].map(|count| (1, count));
    for (length, count) in LENGTHS.map(|length| (length, 2)).into_iter().chain(many) {
        let group_id = "g".repeat(length);
        let commit_all = |host: &mut Host| {
            host.call(|it, env| (0..count).for_each(|_| commit(&group_id, [0])(it, env)));
        };
        let max = encoded_size(&written(&host, usize::MAX, commit_all)) - 1;
        assert_eq!(written(&host, max, commit_all).len(), count, "an id of {length} bytes");
    }
}

#[test]
fn a_leave_that_exceeds_a_batch_is_split() {
    for (length, count) in LENGTHS.map(|length| (length, 3)).into_iter().chain([(1, 30)]) {
        let (mut host, group_id) = (Host::new(GroupConfig::default()), &*"g".repeat(length));
        let ids: Vec<_> = (0..count).map(|index| format!("{index:0length$}")).collect();
        let members = ids.iter().map(|member_id| {
            assert_eq!(host.join_with_regex(group_id, member_id, member_id), ErrorCode::None);
            LeavingMember { member_id, instance_id: None }
        });
        let request = LeaveGroup { group_id, members: &members.collect::<Vec<_>>() };
        let leave = |host: &mut Host| {
            host.call(|it, env| it.leave(REQUEST, &request, env));
            assert_eq!(host.coordinator.stats().members, 0, "{count} ids of {length} bytes");
        };
        let max = encoded_size(&written(&host, usize::MAX, leave)) - 1;
        written(&host, max, leave);
    }
}

#[test]
fn a_regex_resolution_that_exceeds_a_batch_bumps_the_epoch_first() {
    let mut host = Host::new(GroupConfig::default());
    host.join_with_regex(GROUP, "m", ".*");
    host.join_with_regex(GROUP, "n", ".+");
    for (length, count) in [(1, 1), (126, 126), (127, 127), (16_382, 100), (16_383, 100)] {
        let topics: Vec<_> = (0..count).map(|index| format!("{index:0length$}")).collect();
        let topics = as_strs(&topics);
        let resolved = [".*", ".+"].map(|regex| (regex, &*topics));
        let resolve = |host: &mut Host| host.resolve_regexes(GROUP, &resolved);
        let whole = written(&host, usize::MAX, resolve);
        let split = written(&host, encoded_size(&whole) - 1, resolve);
        let is_epoch_first = [whole, split].map(|it| has_type(&it[0], &CONSUMER_GROUP_EPOCH));
        assert_eq!(is_epoch_first, [false, true], "{count} names of {length} bytes");
    }
}

#[test]
fn targets_of_consumers_that_exceed_a_batch_are_split() {
    let long_ids = LENGTHS.map(|length| (length, (1, 1)));
    for (length, (topics, partitions)) in SHAPES.map(|it| (1, it)).into_iter().chain(long_ids) {
        let (mut host, group_id) = (Host::new(GroupConfig::default()), &*"g".repeat(length));
        let topics = names("t", topics);
        let topics = as_strs(&topics);
        let join = |host: &mut Host, member: i32| {
            let (id, assignor) = (format!("{member:0length$}"), Some("range"));
            let request = ConsumerHeartbeat { group_id, assignor, ..join_heartbeat(&id, &topics) };
            let code = error_code(&host.consumer_heartbeat(&request));
            assert_eq!(code, ErrorCode::None, "{length}, {}, {partitions}", topics.len());
        };
        (0..3).for_each(|member| join(&mut host, member));
        for topic in &topics {
            host.create_topic(topic, 3 * partitions);
        }
        let whole = written(&host, usize::MAX, |host| join(host, 0));
        let max = encoded_size(whole.iter().filter(|it| has_type(it, &CONSUMER_TARGETS))) - 1;
        written(&host, max, |host| join(host, 0));
    }
}

#[test]
fn targets_of_stream_threads_that_exceed_a_batch_are_split() {
    for (subtopologies, partitions) in SHAPES {
        let topology = streams_host::topology(subtopologies);
        let batch_sizes = |max| {
            let streams = streams_host::config_without_delays();
            let config = GroupConfig::default().with_streams_groups(streams);
            let config = config.with_batch_max_bytes(max);
            let mut host = streams_host::Host::new(config, &topology, partitions);
            host.heartbeat(&streams_host::join("m", &topology)).unwrap();
            for batch in &mut host.log {
                batch.retain(|it| has_type(it, &STREAMS_TARGETS));
            }
            host.log.iter().filter(|it| !it.is_empty()).map(encoded_size).collect::<Vec<_>>()
        };
        let [whole] = *batch_sizes(usize::MAX) else { panic!("one batch has the assignment") };
        assert_eq!(batch_sizes(whole - 1).len(), 2, "{subtopologies} times {partitions} tasks");
    }
}

#[cfg(feature = "share")]
#[test]
fn share_partitions_whose_record_exceeds_a_batch_are_not_initialized() {
    use crate::share_group_host::{Host, heartbeat};
    use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};

    const STATE_PARTITIONS: [u8; 1] = [15];
    for (length, (count, partitions)) in SHAPES.into_iter().flat_map(|it| [(126, it), (127, it)]) {
        let topics: Vec<_> = (0..count).map(|index| format!("{index:0length$}")).collect();
        let topics = as_strs(&topics);
        let state_record = |max| {
            let config = GroupConfig::default().with_share_groups(ShareGroupConfig::default());
            let mut host = Host::new(config.with_batch_max_bytes(max));
            (1..).zip(&topics).for_each(|(id, name)| host.add_partitions(id, name, partitions));
            let join = ShareHeartbeat { topics: Some(&topics), ..heartbeat(GROUP, "m", 0) };
            host.heartbeat(&join).unwrap();
            host.records.into_iter().find(|it| has_type(it, &STATE_PARTITIONS))
        };
        let max = encoded_size(&state_record(usize::MAX)) - 1;
        assert!(state_record(max).is_none(), "{length}, {count}, {partitions}");
    }
}

#[test]
fn offsets_whose_records_exceed_the_log_limit_are_refused() {
    const BATCH_HEADER_BYTES: usize = 61;
    let cases = [(1, 0, 8_193), (63, 126, 1_000), (64, 127, 1_000), (8_192, 0, 65)];
    for (id_length, metadata_length, count) in cases {
        let (group_id, metadata) = ("g".repeat(id_length), &*"m".repeat(metadata_length));
        let topic_id = TopicId::from_u128(1);
        let offsets = (0..count).map(|it| OffsetToCommit { topic_id, metadata, ..offset("a", it) });
        let offsets: Vec<_> = offsets.collect();
        let mut host = Host::new(GroupConfig::default());
        assert_eq!(host.commit_offsets(&group_id, None, &offsets), ErrorCode::None);
        let max = encoded_size(&host.log) - BATCH_HEADER_BYTES - 1;
        let mut host = Host::new(GroupConfig::default().with_log_bytes_max(max));
        let code = host.commit_offsets(&group_id, None, &offsets);
        assert_eq!(code, ErrorCode::PolicyViolation, "an id of {id_length} bytes");
    }
}
