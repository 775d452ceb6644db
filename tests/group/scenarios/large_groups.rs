//! Groups whose records exceed the maximum batch size, and the backoff after such failures.

use super::classic_client::{Client, join_request};
use super::host::{GROUP, Host, Partitions, REQUEST, SESSION_TIMEOUT_MS, commit, join_heartbeat};
use super::requests::{as_strs, error_code, names};
use kafka_coordination::group::{
    ClassicGroupError, ConsumerGroupError, ConsumerGroupState, ConsumerHeartbeat, GroupConfig,
    GroupProtocol, GroupResponse, LeaveGroup, LeavingMember,
};
use kafka_coordination::{ErrorCode, RequestId, TopicIdPartition};
use std::collections::BTreeSet;

const MAX_BATCH_BYTES: usize = 2_000;
const TOPICS: &[&str] = &["a", "wide"];

fn host() -> Host {
    host_with_batches_of(MAX_BATCH_BYTES)
}

fn host_with_batches_of(bytes: usize) -> Host {
    let mut host = Host::new(GroupConfig::default().with_batch_max_bytes(bytes));
    host.log_max_batch_bytes = bytes;
    host
}

/// Counts the partitions of all target assignments, and asserts that none is assigned twice.
fn count_target_partitions(host: &mut Host) -> usize {
    let members = host.group().members.into_iter();
    let all: Vec<TopicIdPartition> = members.flat_map(|member| member.target).collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
    all.len()
}

/// Creates a group of 20 members, whose target assignments have 2002 partitions in total and need
/// several batches.
fn group_with_many_partitions() -> Host {
    let mut host = host();
    for member in 0..20 {
        host.join_consumer(GROUP, &member.to_string(), TOPICS);
    }
    host.create_topic("wide", 2_000);
    assert_eq!(host.join_consumer(GROUP, "0", TOPICS), ErrorCode::None);
    host
}

#[test]
fn an_assignment_that_exceeds_a_batch_is_split() {
    let mut host = group_with_many_partitions();
    assert_eq!(count_target_partitions(&mut host), 2_002);
    for member in (0..20).chain(0..20) {
        assert_eq!(host.join_consumer(GROUP, &member.to_string(), TOPICS), ErrorCode::None);
    }
    assert_eq!(host.group().state, ConsumerGroupState::Stable);
}

#[test]
fn a_split_assignment_recovers_from_a_failure_after_any_batch() {
    let mut without_failure = group_with_many_partitions();
    let before = without_failure.writes;
    without_failure.join_consumer(GROUP, "00", TOPICS);
    let batches = without_failure.writes - before;
    assert!(batches > 3, "{batches} batches");
    for successful_writes in 0..batches {
        let mut host = group_with_many_partitions();
        host.writes_until_failure = successful_writes;
        assert_eq!(host.join_consumer(GROUP, "00", TOPICS), ErrorCode::CoordinatorNotAvailable);
        host.writes_until_failure = usize::MAX;
        let before_reload = host.group();
        assert!(count_target_partitions(&mut host) >= 20 * 95, "members keep what does not move");
        host.reload();
        assert_eq!(host.group(), before_reload, "after {successful_writes} batches");
        assert_eq!(host.join_consumer(GROUP, "00", TOPICS), ErrorCode::None);
        assert_eq!(count_target_partitions(&mut host), 2_002);
        assert!(host.group().members.iter().all(|member| member.target.len() >= 95));
    }
}

/// Counts the `ConsumerGroupTargetAssignmentMember` records of the log.
fn count_target_records(host: &Host) -> usize {
    host.log.iter().filter(|(key, _)| key[..2] == [0, 7]).count()
}

#[test]
fn a_split_assignment_writes_a_target_that_only_grows_once() {
    let (mut host, topics) = (host(), names("t", 120));
    for id in names("m", 4) {
        host.join_consumer(GROUP, &id, &as_strs(&topics));
    }
    for topic in &topics {
        host.create_topic(topic, 1);
    }
    host.log.clear();
    assert_eq!(host.join_consumer(GROUP, "m-0", &as_strs(&topics)), ErrorCode::None);
    assert_eq!(count_target_records(&host), 4);
}

#[test]
fn an_assignment_that_fits_a_batch_writes_each_target_once() {
    let (mut host, group_id) = (host(), &*"g".repeat(60));
    host.create_topic("wide", 90);
    for id in names("member", 3) {
        let join = join_heartbeat(&id, TOPICS);
        host.consumer_heartbeat(&ConsumerHeartbeat { group_id, assignor: Some("range"), ..join });
    }
    assert_eq!(count_target_records(&host), 1 + 2 + 3);
}

#[test]
fn an_oversized_target_assignment_is_not_recomputed_with_each_heartbeat() {
    let mut host = host();
    host.join_consumer(GROUP, "m", TOPICS);
    host.create_topic("wide", 2_000);
    let too_large = GroupResponse::ConsumerGroupHeartbeat(Err(ConsumerGroupError::TooLarge));
    assert_eq!(host.consumer_heartbeat(&join_heartbeat("m", TOPICS)), [too_large]);
    let writes = host.writes;
    for _ in 0..10 {
        host.advance(300);
        assert_eq!(host.join_consumer(GROUP, "m", TOPICS), ErrorCode::None);
    }
    assert_eq!(host.writes, writes);
    host.log_max_batch_bytes = usize::MAX;
    host.advance(2_000);
    host.join_consumer(GROUP, "m", TOPICS);
    assert_eq!(count_target_partitions(&mut host), 2_002);
}

#[test]
fn an_oversized_upgrade_fails_and_is_not_retried_immediately() {
    let mut host = host();
    for member in 0..20 {
        host.join(&member.to_string(), &["a"], &[]);
    }
    let too_large = GroupResponse::ConsumerGroupHeartbeat(Err(ConsumerGroupError::TooLarge));
    assert_eq!(
        host.consumer_heartbeat(&join_heartbeat("m", &["a"])).pop(),
        Some(too_large.clone())
    );
    let writes = host.writes;
    assert_eq!(host.consumer_heartbeat(&join_heartbeat("m", &["a"])), [too_large]);
    assert_eq!((host.writes, host.coordinator.stats().members), (writes, 20));
    host.call(|it, env| assert!(it.inspect().end_rebalance_backoff(GROUP, env)));
}

#[test]
fn an_oversized_upgrade_is_too_large_only_if_the_log_has_said_so() {
    let mut host = host();
    for member in 0..20 {
        host.join(&member.to_string(), &["a"], &[]);
    }
    host.writes_until_failure = 0;
    let writes = host.writes;
    for _ in 0..2 {
        let response = host.consumer_heartbeat(&join_heartbeat("m", &["a"])).pop();
        let error = ConsumerGroupError::Unavailable { code: ErrorCode::CoordinatorNotAvailable };
        assert_eq!(response, Some(GroupResponse::ConsumerGroupHeartbeat(Err(error))));
    }
    assert_eq!(host.writes, writes + 1);
}

#[test]
fn an_upgrade_that_is_rolled_back_behind_the_oversized_write_of_another_group_is_retried() {
    for is_commit in [false, true] {
        let mut host = host();
        host.join("classic", &["a"], &[]);
        host.create_topic("wide", 2_000);
        let wide = ConsumerHeartbeat { group_id: "other", ..join_heartbeat("m", TOPICS) };
        // The group exists after this, so that its next commit has nothing to roll back but offsets.
        host.call(commit("other", [0]));
        host.call(|it, env| {
            if is_commit {
                commit("other", 0..200)(it, env);
            } else {
                it.consumer_heartbeat(REQUEST, &wide, env);
            }
            it.consumer_heartbeat(RequestId(2), &join_heartbeat("m", &["a"]), env);
        });
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        assert_eq!(host.join_consumer(GROUP, "m", &["a"]), unavailable, "{is_commit}");
        host.advance(5_000);
        assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::None);
    }
}

#[test]
fn the_last_consumer_is_removed_although_the_downgrade_exceeds_a_batch() {
    let mut host = host();
    host.join_consumer(GROUP, "m", &["a"]);
    for _ in 0..11 {
        for member in 0..20 {
            host.join(&member.to_string(), &["a"], &[]);
        }
        host.advance(SESSION_TIMEOUT_MS / 2);
    }
    let group = host.group();
    assert_eq!(group.members.len(), 20);
    assert!(group.members.iter().all(|member| member.is_classic));
    assert_eq!(count_target_partitions(&mut host), 2);
}

#[test]
fn the_topics_of_many_regular_expressions_are_split() {
    let mut host = host();
    let regexes = names("regex", 10);
    let topics: Vec<_> = regexes.iter().map(|regex| names(regex, 50)).collect();
    let topics: Vec<_> = topics.iter().map(|names| as_strs(names)).collect();
    for regex in &regexes {
        host.join_with_regex(GROUP, regex, regex);
    }
    host.create_topic("regex-9-49", 3);
    let resolved: Vec<_> =
        regexes.iter().zip(&topics).map(|(it, names)| (&**it, &**names)).collect();
    host.resolve_regexes(GROUP, &resolved);
    host.join_with_regex(GROUP, "regex-9", "regex-9");
    assert_eq!(count_target_partitions(&mut host), 3);
}

#[test]
fn a_failed_resolution_is_retried_after_ten_seconds() {
    let topics = names("t", 1_000);
    let failures: [&dyn Fn(&mut Host); 3] = [
        &|host| _ = host.call(|it, env| it.resolved(GROUP, None, env)),
        &|host| host.resolve_regexes(GROUP, &[]),
        &|host| host.resolve_regexes(GROUP, &[("t.*", &as_strs(&topics))]),
    ];
    for fail in failures {
        let mut host = host();
        host.join_with_regex(GROUP, "m", "t.*");
        fail(&mut host);
        let member_epoch = host.group().members[0].epoch;
        let heartbeat = ConsumerHeartbeat { member_epoch, ..join_heartbeat("m", &[]) };
        for second in 1..=10 {
            host.advance(1_000);
            assert_eq!(error_code(&host.consumer_heartbeat(&heartbeat)), ErrorCode::None);
            assert_eq!(host.regex_resolutions, if second < 10 { 1 } else { 2 });
        }
    }
}

#[test]
fn an_oversized_regex_resolution_neither_blocks_nor_rebalances_the_others() {
    let mut host = host();
    let topics = names("t", 1_000);
    let resolved = [("a", &["a"][..]), ("t.*", &as_strs(&topics)), ("z|b", &["b"])];
    let join_all = |host: &mut Host| {
        for (regex, _) in resolved {
            assert_eq!(host.join_with_regex(GROUP, regex, regex), ErrorCode::None);
        }
    };
    join_all(&mut host);
    let mut epochs = Vec::new();
    for _ in 0..3 {
        host.resolve_regexes(GROUP, &resolved);
        host.advance(10_001);
        join_all(&mut host);
        assert_eq!(count_target_partitions(&mut host), 4);
        epochs.push(host.group().epoch);
    }
    assert_eq!(epochs, [epochs[0]; 3]);
}

/// Creates `members` classic members that have joined the first generation. The first is the
/// leader.
fn classic_group(host: &mut Host, members: usize) -> Vec<Client> {
    let names = names("i", members).into_iter();
    let mut clients: Vec<_> = names.map(|name| Client::new(name.leak(), &["a"])).collect();
    rejoin(host, &mut clients);
    for _ in 0..members.min(2) {
        let responses = host.call(|groups, env| groups.inspect().end_phase(GROUP, env));
        for client in &mut clients {
            client.handle_join_responses(&responses);
        }
    }
    clients
}

fn rejoin(host: &mut Host, clients: &mut [Client]) {
    for index in 0..clients.len() {
        let responses = clients[index].join(host);
        for client in &mut *clients {
            client.handle_join_responses(&responses);
        }
    }
}

/// Sends the leader's `SyncGroup`, with the same assignment for every member.
fn assign(host: &mut Host, clients: &[Client], assigned: Partitions<'_>) -> Result<(), ErrorCode> {
    let assignments: Vec<_> = clients.iter().map(|client| (client, assigned)).collect();
    clients[0].sync(host, &assignments).map(drop).map_err(|error| error.code())
}

const ONE_PARTITION: Partitions<'_> = &[("a", &[0])];

#[test]
fn a_classic_group_that_exceeds_a_batch_continues_without_its_newest_members() {
    let mut host = host();
    let mut clients = classic_group(&mut host, 24);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Err(ErrorCode::RebalanceInProgress));
    let kept = host.coordinator.stats().members as usize;
    assert!((14..24).contains(&kept), "{kept}");
    for mut removed in clients.split_off(kept) {
        assert_eq!(removed.heartbeat(&mut host), Err(ClassicGroupError::UnknownMember));
        removed.member_id.clear();
        assert_eq!(error_code(&removed.join(&mut host)), ErrorCode::GroupMaxSizeReached);
    }
    rejoin(&mut host, &mut clients);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Ok(()));

    let mut restarted = Client::new("i-1", &["a"]);
    assert_eq!(error_code(&restarted.join(&mut host)), ErrorCode::None);
    let mut new = Client::new("i-99", &["a"]);
    assert_eq!(error_code(&new.join(&mut host)), ErrorCode::GroupMaxSizeReached);
    assert_eq!(clients[0].heartbeat(&mut host), Ok(()));
    leave(&mut host, &names("i", 2));
    assert_eq!(error_code(&new.join(&mut host)), ErrorCode::None);
}

/// The size of a batch with the record of four members, if the record's framing is the longest.
fn batch_of_four_members() -> usize {
    let mut host = host();
    let clients = classic_group(&mut host, 4);
    assign(&mut host, &clients, ONE_PARTITION).unwrap();
    let (key, value) = host.log.pop().unwrap();
    61 + 23 + key.len() + value.unwrap().len()
}

#[test]
fn a_classic_group_keeps_and_admits_exactly_the_members_that_fit_a_batch() {
    let four = batch_of_four_members();
    for (max, kept) in [(four, 4), (four - 1, 3)] {
        let mut host = host_with_batches_of(max);
        let clients = classic_group(&mut host, 5);
        assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Err(ErrorCode::RebalanceInProgress));
        assert_eq!(host.coordinator.stats().members, kept);
        // The record has only the metadata of the selected protocol.
        let unselected = GroupProtocol { name: "range", metadata: &vec![0; max].into() };
        let protocols =
            [unselected, GroupProtocol { name: "sticky", metadata: &clients[0].metadata }];
        leave(&mut host, &names("i", 1));
        let codes = ["i-8", "i-9"].map(|id| {
            error_code(&host.call(|it, env| it.join(REQUEST, &join_request(id, &protocols), env)))
        });
        assert_eq!(codes, [ErrorCode::None, ErrorCode::GroupMaxSizeReached]);
    }
    // No removal helps if the log rejects a record that fits.
    let mut host = host_with_batches_of(four);
    let clients = classic_group(&mut host, 4);
    host.log_max_batch_bytes = 0;
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Err(ErrorCode::UnknownServerError));
}

#[test]
fn a_classic_member_is_removed_before_newer_members_only_if_it_is_twice_as_large() {
    // A member takes about 110 bytes, and each partition 4.
    for (partitions, removed) in [(15, 3), (40, 1)] {
        let mut host = host_with_batches_of(batch_of_four_members());
        let clients = classic_group(&mut host, 4);
        let larger = [("a", &[0; 40][..partitions])];
        let assigned = [ONE_PARTITION, &larger, ONE_PARTITION, ONE_PARTITION];
        clients[0].sync(&mut host, &clients.iter().zip(assigned).collect::<Vec<_>>()).unwrap_err();
        assert_eq!(clients[removed].heartbeat(&mut host), Err(ClassicGroupError::UnknownMember));
    }
}

#[test]
fn a_classic_member_whose_metadata_outgrows_a_batch_is_removed_alone() {
    let mut host = host();
    let mut clients = classic_group(&mut host, 4);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Ok(()));
    clients[0].metadata = vec![0; MAX_BATCH_BYTES].into();
    rejoin(&mut host, &mut clients);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Err(ErrorCode::GroupMaxSizeReached));
    let mut large = clients.remove(0);
    large.member_id.clear();
    assert_eq!(error_code(&large.join(&mut host)), ErrorCode::GroupMaxSizeReached);
    clients.insert(1, Client::new("new", &["a"]));
    rejoin(&mut host, &mut clients);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Ok(()));
    assert_eq!(host.coordinator.stats().members, 4);
}

#[test]
fn an_oversized_classic_assignment_is_rejected_and_the_group_recovers() {
    let mut host = host();
    let clients = classic_group(&mut host, 1);
    let oversized = [("a", &[0; MAX_BATCH_BYTES][..])];
    assert_eq!(assign(&mut host, &clients, &oversized), Err(ErrorCode::GroupMaxSizeReached));
    let clients = classic_group(&mut host, 1);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Ok(()));
}

#[test]
fn a_classic_group_may_exceed_the_batch_size_if_the_write_succeeds() {
    let mut host = host();
    host.log_max_batch_bytes = usize::MAX;
    let clients = classic_group(&mut host, 24);
    assert_eq!(assign(&mut host, &clients, ONE_PARTITION), Ok(()));
    assert_eq!(error_code(&Client::new("new", &["a"]).join(&mut host)), ErrorCode::None);
}

/// An administrator removes static members. Returns whether all have left.
fn leave(host: &mut Host, instance_ids: &[String]) -> bool {
    let members =
        instance_ids.iter().map(|id| LeavingMember { member_id: "", instance_id: Some(id) });
    let leave = LeaveGroup { group_id: GROUP, members: &members.collect::<Vec<_>>() };
    let response = host.call(|groups, env| groups.leave(REQUEST, &leave, env)).pop();
    matches!(response, Some(GroupResponse::LeaveGroup(Ok(all))) if all.iter().all(|it| it.result.is_ok()))
}

#[test]
fn an_oversized_leave_is_split_and_recovers_from_a_failure_after_any_batch() {
    let instance_ids = names("i", 100);
    for successful_writes in 0.. {
        assert!(successful_writes < 20, "the members never leave");
        let mut host = host();
        for id in &instance_ids {
            host.consumer_heartbeat(&ConsumerHeartbeat {
                instance_id: Some(id),
                ..join_heartbeat(id, &["a"])
            });
        }
        host.join("classic", &["a"], &[]);
        host.writes_until_failure = successful_writes;
        let has_left = leave(&mut host, &instance_ids);
        host.writes_until_failure = usize::MAX;
        let before_reload = host.group();
        host.reload();
        assert_eq!(host.group(), before_reload, "after {successful_writes} batches");
        host.join("classic", &["a"], &[]);
        assert_eq!(count_target_partitions(&mut host), 2);
        if has_left {
            assert!(
                successful_writes > 2 && before_reload.members.len() == 1,
                "{successful_writes} batches"
            );
            break;
        }
    }
}

#[test]
fn a_regex_beyond_the_memory_limit_neither_blocks_nor_rebalances_the_others() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(100_000));
    let topics = names("t", 2_000);
    let resolved = [("a", &["a"][..]), ("t.*", &as_strs(&topics)), ("z|b", &["b"])];
    let mut epochs = Vec::new();
    for round in 0..4 {
        for (regex, _) in resolved {
            assert_eq!(host.join_with_regex(GROUP, regex, regex), ErrorCode::None);
        }
        if round > 0 {
            assert_eq!(count_target_partitions(&mut host), 4);
            epochs.push(host.group().epoch);
        }
        host.resolve_regexes(GROUP, &resolved);
        assert!(host.coordinator.stats().bytes < 100_000);
        host.advance(10_001);
    }
    assert_eq!(epochs, [epochs[0]; 3]);
}

#[test]
fn a_resolution_or_a_leave_that_fits_a_batch_bumps_the_epoch_once() {
    let (mut host, group_id) = (host(), &*"g".repeat(60));
    let members = ["first-member", "second-member"].map(|member_id| {
        host.join_with_regex(group_id, member_id, "t.*");
        LeavingMember { member_id, instance_id: None }
    });
    let before = host.coordinator.stats();
    host.resolve_regexes(group_id, &[("t.*", &as_strs(&names(&"t".repeat(30), 30)))]);
    host.call(|it, env| it.leave(REQUEST, &LeaveGroup { group_id, members: &members }, env));
    let after = host.coordinator.stats();
    assert_eq!((after.epochs, after.comparisons), (before.epochs + 2, before.comparisons + 2));
}

#[test]
fn a_member_cannot_subscribe_to_more_partitions_than_fit_the_memory_limit() {
    let mut host = Host::new(GroupConfig::default().with_bytes_max(50_000));
    host.create_topic("wide", 2_000);
    assert_eq!(host.join_consumer(GROUP, "m", &["a"]), ErrorCode::None);
    assert_eq!(host.join_consumer(GROUP, "m", TOPICS), ErrorCode::GroupMaxSizeReached);
}
