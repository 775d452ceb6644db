//! Resource limits: new state is rejected at a limit, and existing groups keep working.
//! The memory reserve is the headroom above the memory limit, which only existing groups may use.

use super::classic_client::Client;
use super::host::{GROUP, Host, REQUEST, SESSION_TIMEOUT_MS, join_heartbeat};
use super::requests::{as_strs, error_code, names, offset};
use bytes::Bytes;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::offsets::{OffsetToCommit, OffsetsAnswer, Producer, TransactionEnd};
use kafka_coordination::group::streams::StreamsConfig;
use kafka_coordination::group::{
    ConsumerGroupState, ConsumerHeartbeat, GroupConfig, GroupConfigError, GroupResponse,
    TopicExpression,
};

const NO_ERROR: ErrorCode = ErrorCode::None;
const GROUP_MAX_SIZE_REACHED: ErrorCode = ErrorCode::GroupMaxSizeReached;
const POLICY_VIOLATION: ErrorCode = ErrorCode::PolicyViolation;
const METADATA: Bytes = Bytes::from_static(b"metadata");

fn delete(host: &mut Host, group_id: &str) {
    let responses = host.call(|it, env| it.delete_groups(REQUEST, &[group_id], env));
    assert_eq!(responses, [GroupResponse::DeleteGroups(vec![(group_id.into(), Ok(()))])]);
}

fn abort(host: &mut Host, id: i64) {
    let producer = Producer { id, epoch: 0 };
    let end = TransactionEnd { producer, is_committed: false, coordinator_epoch: 0 };
    host.call(|it, env| it.end_transaction(REQUEST, &end, env));
}

/// Commits offsets for new groups until a commit is rejected.
fn fill_to_memory_limit(host: &mut Host) {
    let mut codes =
        (0..100_000).map(|group| host.commit_offsets(&group.to_string(), None, &[offset("a", 0)]));
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(POLICY_VIOLATION));
}

#[test]
fn no_request_creates_a_group_beyond_the_limit_until_one_is_deleted() {
    let mut host = Host::new(GroupConfig::default().with_groups_max(2));
    assert_eq!(host.commit_offsets("one", None, &[offset("a", 0)]), NO_ERROR);
    assert_eq!(host.join_consumer("two", "m", &["a"]), NO_ERROR);
    let before = (host.coordinator.stats(), host.log.len());
    assert_eq!(host.commit_offsets("three", None, &[]), POLICY_VIOLATION);
    assert_eq!(host.commit_offsets("three", Some(7), &[offset("a", 0)]), POLICY_VIOLATION);
    assert_eq!(host.join_consumer("three", "m", &["a"]), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_classic("three", None, &METADATA), GROUP_MAX_SIZE_REACHED);
    let mut former = Client::new("i", &["a"]);
    former.member_id = "former".into();
    assert_eq!(error_code(&former.join(&mut host)), ErrorCode::UnknownMemberId);
    assert_eq!((host.coordinator.stats(), host.log.len()), before);

    assert_eq!(host.commit_offsets("one", None, &[offset("a", 1)]), NO_ERROR);
    assert_eq!(host.join_consumer("two", "n", &["a"]), NO_ERROR);
    delete(&mut host, "one");
    assert_eq!(host.join_consumer("three", "m", &["a"]), NO_ERROR);
}

#[test]
fn members_and_pending_member_ids_of_all_groups_share_a_limit() {
    let mut host = Host::new(GroupConfig::default().with_members_max(3));
    assert_eq!(host.join_consumer(GROUP, "m", &["a"]), NO_ERROR);
    assert_eq!(host.join_classic("classic", Some("i"), &METADATA), NO_ERROR);
    assert_eq!(host.join_classic("pending", None, &METADATA), ErrorCode::MemberIdRequired);
    let stats = host.coordinator.stats();
    assert_eq!(
        (stats.all_groups, stats.groups, stats.members, stats.pending_members),
        (3, 2, 2, 1)
    );
    assert_eq!(host.join_consumer(GROUP, "n", &["a"]), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_consumer("new", "n", &["a"]), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_classic("classic", Some("j"), &METADATA), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_classic("pending", None, &METADATA), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_classic("new", None, &METADATA), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.coordinator.stats().all_groups, 3);

    assert_eq!(host.join_consumer(GROUP, "m", &["a", "b"]), NO_ERROR, "a member rejoins");
    assert_eq!(
        host.join_classic("classic", Some("i"), &METADATA),
        NO_ERROR,
        "a static member rejoins"
    );
    assert_eq!(
        error_code(&host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: -1,
            ..join_heartbeat("m", &[])
        })),
        NO_ERROR
    );
    assert_eq!(host.join_consumer(GROUP, "n", &["a"]), NO_ERROR);
}

#[test]
fn existing_offsets_can_be_committed_at_the_offset_limit() {
    let mut host = Host::new(GroupConfig::default().with_offsets_max(2));
    let both = [offset("a", 0), offset("a", 1)];
    assert_eq!(host.commit_offsets(GROUP, None, &both), NO_ERROR);
    assert_eq!(
        host.commit_offsets(GROUP, None, &[offset("a", 0), offset("b", 0)]),
        POLICY_VIOLATION
    );
    assert_eq!(host.commit_offsets(GROUP, Some(7), &[offset("b", 0)]), POLICY_VIOLATION);
    assert_eq!(host.commit_offsets(GROUP, None, &both), NO_ERROR);
    assert_eq!(host.commit_offsets(GROUP, Some(7), &both), NO_ERROR);
    let stats = host.coordinator.stats();
    assert_eq!((stats.offsets, stats.pending_offsets), (2, 2));
    host.call(|it, env| it.delete_offsets(REQUEST, GROUP, &[("a", 0), ("a", 1)], env));
    assert_eq!(host.commit_offsets(GROUP, None, &[offset("b", 0)]), NO_ERROR);
}

#[test]
fn at_the_memory_limit_groups_rebalance_commit_and_are_deleted() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(200_000));
    host.create_topic("wide", 300);
    for member in ["m", "n"] {
        assert_eq!(host.join_consumer(GROUP, member, &["wide"]), NO_ERROR);
    }
    fill_to_memory_limit(&mut host);
    assert_eq!(host.join_consumer("new", "m", &["wide"]), GROUP_MAX_SIZE_REACHED);
    assert_eq!(
        host.join_classic("new", Some("i"), &vec![0; 10_000].into()),
        GROUP_MAX_SIZE_REACHED
    );

    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -1, ..join_heartbeat("m", &[]) });
    assert_eq!(host.join_consumer(GROUP, "n", &["wide"]), NO_ERROR);
    assert_eq!(host.group().members[0].assignment.len(), 300);
    assert_eq!(host.commit_offsets("0", None, &[offset("a", 0)]), NO_ERROR);
    assert_eq!(host.commit_offsets("0", Some(7), &[offset("a", 0)]), NO_ERROR);
    abort(&mut host, 7);
    // The test host's log does not count a transaction marker, so commit the marker explicitly.
    assert_eq!(
        host.call(|it, env| it.committed(i64::MAX, env)),
        [GroupResponse::Offsets(OffsetsAnswer::EndTransaction(Ok(())))]
    );
    for group in 0..3 {
        delete(&mut host, &group.to_string());
    }
    assert_eq!(host.commit_offsets("new", None, &[offset("a", 0)]), NO_ERROR);
}

#[test]
fn existing_groups_cannot_grow_beyond_the_memory_reserve() {
    const MAX: u64 = 200_000;
    let mut host = Host::new(GroupConfig::default().with_bytes_max(MAX as usize));
    host.join_consumer(GROUP, "m", &["a"]);
    host.join_with_regex("regex", "m", "t.*");
    host.join_classic("classic", Some("i"), &METADATA);
    fill_to_memory_limit(&mut host);
    let topics = names("t", 2_000);
    assert_eq!(host.join_consumer(GROUP, "m", &as_strs(&topics)), GROUP_MAX_SIZE_REACHED);
    assert_eq!(
        host.join_classic("classic", Some("i"), &vec![0; 100_000].into()),
        GROUP_MAX_SIZE_REACHED
    );
    host.resolve_regexes("regex", &[("t.*", &as_strs(&topics))]);
    let metadata = "m".repeat(4_000);
    let long = [OffsetToCommit { metadata: &metadata, ..offset("a", 0) }];
    let mut codes = (0..50).map(|group| host.commit_offsets(&group.to_string(), None, &long));
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(POLICY_VIOLATION));
    let mut codes = (0..1_000).map(|id| host.commit_offsets("0", Some(id), &[offset("a", 0)]));
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(POLICY_VIOLATION));
    assert_eq!(host.commit_offsets("0", None, &long), NO_ERROR, "metadata of the same length");
    // Spare capacity counts in the stats, but not towards the limit. Small tables grow by doubling.
    assert!(host.coordinator.stats().bytes < 2 * MAX, "{:?}", host.coordinator.stats());
}

#[test]
fn a_group_whose_topics_exceed_the_memory_limit_keeps_its_assignment_until_memory_is_freed() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(200_000));
    host.join_consumer(GROUP, "m", &["a", "wide"]);
    host.join_classic("large", Some("i"), &vec![0; 150_000].into());
    host.create_topic("wide", 1_000);
    assert_eq!(host.join_consumer("new", "m", &["wide"]), GROUP_MAX_SIZE_REACHED);
    assert_eq!(host.join_consumer(GROUP, "m", &["a", "wide"]), NO_ERROR);
    let group = host.group();
    assert_eq!(
        (group.state, group.members[0].assignment.len()),
        (ConsumerGroupState::Assigning, 2)
    );

    host.advance(3 * SESSION_TIMEOUT_MS);
    assert_eq!(host.join_consumer(GROUP, "m", &["a", "wide"]), NO_ERROR);
    assert_eq!(host.group().members[0].assignment.len(), 1_002);
}

/// The assignor's input has a list of topics for each distinct subscription.
#[test]
fn members_that_add_different_topics_to_one_regex_are_charged_for_its_matches() {
    let topics = names("t", 1_000);
    for (has_distinct_topics, assigned) in [(false, 1_000), (true, 0)] {
        let mut host = Host::new(GroupConfig::default().with_bytes_max(1_200_000));
        for topic in &topics {
            host.create_topic(topic, 1);
        }
        let expression = Some(TopicExpression { text: "t.*", compiles: true });
        let join = |host: &mut Host, id: &str| {
            let topics = [if has_distinct_topics { id } else { "missing" }];
            let join = ConsumerHeartbeat { expression, ..join_heartbeat(id, &topics) };
            assert_eq!(error_code(&host.consumer_heartbeat(&join)), NO_ERROR);
        };
        for id in names("m", 250) {
            join(&mut host, &id);
        }
        host.resolve_regexes(GROUP, &[("t.*", &as_strs(&topics))]);
        join(&mut host, "m-0");
        let members = host.group().members;
        assert_eq!(members.iter().map(|it| it.target.len()).sum::<usize>(), assigned);
    }
}

#[test]
fn a_full_coordinator_reassigns_a_group_whose_temporary_topic_lists_are_small() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(1_200_000));
    let topics = names("t", 1_000);
    for topic in &topics {
        host.create_topic(topic, 1);
    }
    let expression = Some(TopicExpression { text: "t.*", compiles: true });
    let heartbeat = |host: &mut Host, id: &str, member_epoch| {
        let topics = [id];
        let request = ConsumerHeartbeat { expression, member_epoch, ..join_heartbeat(id, &topics) };
        assert_eq!(error_code(&host.consumer_heartbeat(&request)), NO_ERROR);
    };
    let target_partitions =
        |host: &mut Host| host.group().members.iter().map(|it| it.target.len()).sum::<usize>();
    for id in names("m", 10) {
        heartbeat(&mut host, &id, 0);
    }
    host.resolve_regexes(GROUP, &[("t.*", &as_strs(&topics))]);
    heartbeat(&mut host, "m-0", 0);

    // New groups use the memory up to the limit, and longer offset metadata uses the reserve.
    fill_to_memory_limit(&mut host);
    let metadata = "m".repeat(4_000);
    let long = [OffsetToCommit { metadata: &metadata, ..offset("a", 0) }];
    let mut codes = (0..100).map(|group| host.commit_offsets(&group.to_string(), None, &long));
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(POLICY_VIOLATION));

    heartbeat(&mut host, "m-9", -1);
    assert_eq!(target_partitions(&mut host), 900);
    heartbeat(&mut host, "m-0", 0);
    assert_eq!(target_partitions(&mut host), 1_000);
}

#[test]
fn a_load_ignores_limits_and_loaded_groups_keep_working() {
    let mut host = Host::new(GroupConfig::default());
    for group in 0..100 {
        host.commit_offsets(&group.to_string(), None, &[offset("a", 0), offset("a", 1)]);
        host.join_consumer(GROUP, &group.to_string(), &["a"]);
    }
    let config = GroupConfig::default().with_groups_max(1).with_members_max(1);
    host.replay(config.with_offsets_max(1).with_bytes_max(1));
    host.call(|it, env| it.loaded_at(0, 0, env));
    let stats = host.coordinator.stats();
    assert_eq!((stats.all_groups, stats.members, stats.offsets), (101, 100, 200));
    assert_eq!(host.commit_offsets("0", Some(7), &[offset("a", 0)]), NO_ERROR);
    assert_eq!(host.join_consumer(GROUP, "0", &["a", "b"]), NO_ERROR);
    assert_eq!(host.commit_offsets("new", None, &[offset("a", 0)]), POLICY_VIOLATION);
}

#[test]
fn replication_lag_rejects_joins_and_commits_until_the_log_catches_up() {
    const MAX: u64 = 100_000;
    let mut host = Host::new(GroupConfig::default().with_pending_bytes_max(MAX as usize));
    host.commit_offsets("old", None, &[offset("a", 0)]);
    host.advances_high_watermark = false;
    let mut codes = (0..10_000).map(|_| host.commit_offsets(GROUP, None, &[offset("a", 0)]));
    let retriable_error = ErrorCode::CoordinatorNotAvailable;
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(retriable_error));
    assert!((MAX..MAX + 2_000).contains(&host.coordinator.stats().pending_bytes));
    assert_eq!(host.join_consumer("new", "m", &["a"]), retriable_error);
    assert_eq!(host.join_classic("new", None, &METADATA), retriable_error);

    let writes = host.writes;
    host.call(|it, env| it.delete_groups(REQUEST, &["old"], env));
    abort(&mut host, 7);
    assert_eq!(host.writes, writes + 2, "deletions and markers are accepted");
    host.advances_high_watermark = true;
    host.call(|it, env| it.committed(i64::MAX, env));
    assert_eq!(host.coordinator.stats().pending_bytes, 0);
    assert_eq!(host.commit_offsets(GROUP, None, &[offset("a", 0)]), NO_ERROR);
}

#[test]
fn replication_lag_rejects_static_rejoins_to_a_consumer_group() {
    let mut host = Host::new(GroupConfig::default().with_pending_bytes_max(50_000));
    host.join_consumer(GROUP, "m", &["a"]);
    host.advances_high_watermark = false;
    let mut codes = (0..200).map(|_| error_code(&Client::new("i", &["a"]).join(&mut host)));
    assert_eq!(codes.find(|&code| code != NO_ERROR), Some(ErrorCode::CoordinatorNotAvailable));
}

#[test]
fn a_static_member_can_leave_temporarily_while_replication_lags() {
    let mut host = Host::new(GroupConfig::default().with_pending_bytes_max(1));
    let join = |id| ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat(id, &["a"]) };
    let leave = ConsumerHeartbeat { member_epoch: -2, ..join("m") };
    host.consumer_heartbeat(&join("m"));
    host.advances_high_watermark = false;
    host.commit_offsets("other", None, &[offset("a", 0)]);
    assert_eq!(error_code(&host.consumer_heartbeat(&leave)), NO_ERROR);
    assert_eq!(
        error_code(&host.consumer_heartbeat(&leave)),
        ErrorCode::CoordinatorNotAvailable,
        "a repeated leave"
    );
    host.call(|it, env| it.committed(i64::MAX, env));
    assert_eq!(error_code(&host.consumer_heartbeat(&join("restarted"))), NO_ERROR);
}

#[test]
fn a_static_member_cannot_exceed_the_memory_reserve_with_a_longer_member_id() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(100_000));
    let long = "m".repeat(30_000);
    let join = |id| ConsumerHeartbeat { instance_id: Some("i"), ..join_heartbeat(id, &["a"]) };
    host.consumer_heartbeat(&join("m"));
    host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -2, ..join("m") });
    fill_to_memory_limit(&mut host);
    assert_eq!(error_code(&host.consumer_heartbeat(&join(&long))), GROUP_MAX_SIZE_REACHED);
    assert_eq!(error_code(&host.consumer_heartbeat(&join("n"))), NO_ERROR);
}

#[test]
fn a_config_that_contradicts_itself_is_invalid() {
    let default = GroupConfig::default;
    assert_eq!(default().validate(), Ok(()));
    let error = |config: GroupConfig| config.validate().unwrap_err().to_string();
    assert_eq!(
        error(default().with_consumer_heartbeat_interval_ms(45_000, (1, 50_000))),
        "group.consumer.heartbeat.interval.ms is 45000, and must be less than \
         group.consumer.session.timeout.ms, which is 45000"
    );
    for (config, name) in [
        (default().with_session_timeouts_ms(2, 1), "group.min.session.timeout.ms"),
        (
            default().with_consumer_session_timeout_ms(70_000, (45_000, 60_000)),
            "group.consumer.session",
        ),
        (default().with_consumer_heartbeat_interval_ms(0, (0, 1)), "group.consumer.min.heartbeat"),
        (
            default().with_consumer_assignment_interval_ms(1, (2, 3)),
            "group.consumer.min.assignment",
        ),
        (default().with_commit_timeout_ms(0), "offsets.commit.timeout.ms"),
        (default().with_offsets_retention_ms(-1), "retention_ms"),
        (default().with_bytes_max(0), "bytes_max"),
    ] {
        assert!(error(config).starts_with(name), "{name}");
    }
    let without_assignors = default().with_consumer_assignors(Vec::new());
    assert_eq!(without_assignors.validate(), Err(GroupConfigError::Assignors));
}

#[test]
fn a_config_has_its_documented_defaults_and_minimums() {
    let config = |size, delay_ms| {
        let config = GroupConfig::default().with_initial_rebalance_delay_ms(delay_ms);
        config
            .with_group_max_size(size)
            .with_consumer_group_max_size(size)
            .with_pending_members_max(size)
    };
    assert_eq!(config(0, -1), config(1, 0));
    let (default, streams) = (GroupConfig::default(), StreamsConfig::default());
    assert_eq!(default.streams_groups(), None);
    assert_eq!(default.with_streams_groups(streams.clone()).streams_groups(), Some(&streams));
}

/// Each record key repeats the group id, and deleting a group or converting it to another type
/// builds all of its records at once.
#[test]
fn the_keys_of_a_group_with_a_long_id_count_against_the_memory_limit() {
    const MAX: usize = 4 << 20;
    let (group_id, config) = ("g".repeat(32_767), GroupConfig::default().with_bytes_max(MAX));
    for producer_id in [None, Some(7)] {
        let mut host = Host::new(config.clone());
        let commit = |&partition: &i32| {
            host.commit_offsets(&group_id, producer_id, &[offset("a", partition)]) == NO_ERROR
        };
        let offsets = (0..1_000).take_while(commit).count();
        assert!((MAX / 2..=MAX).contains(&(offsets * group_id.len())), "{offsets}");
        if producer_id.is_none() {
            delete(&mut host, &group_id);
            assert_eq!(host.commit_offsets(&group_id, None, &[offset("a", 0)]), NO_ERROR);
        }
    }
    let mut host = Host::new(config);
    let join = |id: &&String| host.join_consumer(&group_id, id, &["a"]) == NO_ERROR;
    let members = names("m", 1_000).iter().take_while(join).count();
    assert!((MAX / 2..=MAX + MAX / 8).contains(&(3 * members * group_id.len())), "{members}");
}

#[test]
fn the_log_limit_counts_names_and_metadata_for_each_offset_and_is_freed_by_deletions() {
    let (long_name, long_metadata) = ("t".repeat(249), "m".repeat(1_000));
    for (topic, metadata, producer_id) in
        [(&*long_name, "", None), ("a", &*long_metadata, None), (&*long_name, "", Some(1))]
    {
        let max = 100_000;
        let mut host = Host::new(GroupConfig::default().with_log_bytes_max(max));
        let offsets = (0..20).map(|it| OffsetToCommit { metadata, ..offset(topic, it) });
        let offsets: Vec<_> = offsets.collect();
        let fill = |host: &mut Host| {
            let mut results =
                (0..100).map(|it| host.commit_offsets(&format!("g{it}"), producer_id, &offsets));
            results.position(|code| code == ErrorCode::PolicyViolation).unwrap()
        };
        let groups = fill(&mut host);
        let sizes =
            host.log.iter().map(|(key, value)| key.len() + value.as_ref().map_or(0, Vec::len));
        assert!((max / 3..max).contains(&sizes.sum::<usize>()));
        if producer_id.is_none() {
            assert_eq!(host.commit_offsets("g0", None, &offsets), ErrorCode::None);
        }
        let ids: Vec<_> = (0..groups).map(|it| format!("g{it}")).collect();
        let ids: Vec<_> = ids.iter().map(String::as_str).collect();
        host.call(|it, env| it.delete_groups(REQUEST, &ids, env));
        assert_eq!(fill(&mut host), groups);
    }
}

#[test]
fn deleted_topics_and_repeated_partitions_use_up_no_memory() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(50_000));
    for name in &names(&"t".repeat(200), 200) {
        assert_eq!(host.commit_offsets(name, Some(7), &[offset(name, 0)]), NO_ERROR);
        assert!(host.coordinator.has_offsets(name));
        assert_eq!(host.commit_offsets(name, None, &[offset(name, 0)]), NO_ERROR);
        delete(&mut host, name);
    }
    for name in &names("g", 5) {
        assert_eq!(host.commit_offsets(name, None, &vec![offset("a", 0); 500]), NO_ERROR);
    }
}
