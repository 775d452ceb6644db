//! Groups whose changes exceed one batch of the log, and work that is not repeated at once.

use super::host::{GROUP, Host, SESSION_MS, joining};
use super::requests::{borrowed, code, names};
use kafka_coordination::group::{
    ConsumerGroupError, ConsumerGroupState, ConsumerHeartbeat, GroupAnswer, GroupConfig,
};
use kafka_coordination::{ErrorCode, TopicIdPartition};
use std::collections::BTreeSet;

const MAX_BYTES: usize = 2_000;
const TOPICS: &[&str] = &["a", "wide"];

fn host() -> Host {
    let mut host = Host::new(GroupConfig::default().with_batch_max_bytes(MAX_BYTES));
    host.max_bytes = MAX_BYTES;
    host
}

/// The partitions of all targets. None may be in two.
fn targets(host: &mut Host) -> usize {
    let members = host.group().members.into_iter();
    let all: Vec<TopicIdPartition> = members.flat_map(|member| member.target).collect();
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len());
    all.len()
}

/// 20 members, whose targets have 2002 partitions and need several batches.
fn wide_group() -> Host {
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
    let mut host = wide_group();
    assert_eq!(targets(&mut host), 2_002);
    for member in (0..20).chain(0..20) {
        assert_eq!(host.join_consumer(GROUP, &member.to_string(), TOPICS), ErrorCode::None);
    }
    assert_eq!(host.group().state, ConsumerGroupState::Stable);
}

#[test]
fn a_split_assignment_may_end_after_any_of_its_batches() {
    let mut complete = wide_group();
    let before = complete.writes;
    complete.join_consumer(GROUP, "00", TOPICS);
    let batches = complete.writes - before;
    assert!(batches > 3, "{batches} batches");
    for taken in 0..batches {
        let mut host = wide_group();
        host.writes_left = taken;
        assert_eq!(host.join_consumer(GROUP, "00", TOPICS), ErrorCode::CoordinatorNotAvailable);
        host.writes_left = usize::MAX;
        let live = host.group();
        targets(&mut host);
        host.reload();
        assert_eq!(host.group(), live, "after {taken} batches");
        assert_eq!(host.join_consumer(GROUP, "00", TOPICS), ErrorCode::None);
        assert_eq!(targets(&mut host), 2_002);
        assert!(host.group().members.iter().all(|member| member.target.len() >= 95));
    }
}

#[test]
fn a_target_that_no_batch_holds_is_not_computed_with_each_heartbeat() {
    let mut host = host();
    host.join_consumer(GROUP, "m", TOPICS);
    host.create_topic("wide", 2_000);
    let too_large = GroupAnswer::ConsumerHeartbeat(Err(ConsumerGroupError::TooLarge));
    assert_eq!(host.beat(&joining("m", TOPICS)), [too_large]);
    let writes = host.writes;
    for _ in 0..10 {
        host.pass(300);
        assert_eq!(host.join_consumer(GROUP, "m", TOPICS), ErrorCode::None);
    }
    assert_eq!(host.writes, writes);
    host.max_bytes = usize::MAX;
    host.pass(2_000);
    host.join_consumer(GROUP, "m", TOPICS);
    assert_eq!(targets(&mut host), 2_002);
}

#[test]
fn an_upgrade_that_exceeds_a_batch_is_refused_and_not_tried_again_at_once() {
    let mut host = host();
    for member in 0..20 {
        host.join(&member.to_string(), &["a"], &[]);
    }
    let too_large = GroupAnswer::ConsumerHeartbeat(Err(ConsumerGroupError::TooLarge));
    assert_eq!(host.beat(&joining("m", &["a"])).pop(), Some(too_large.clone()));
    let writes = host.writes;
    assert_eq!(host.beat(&joining("m", &["a"])), [too_large]);
    assert_eq!((host.writes, host.groups.stats().members), (writes, 20));
}

#[test]
fn the_last_consumer_is_removed_although_the_downgrade_exceeds_a_batch() {
    let mut host = host();
    host.join_consumer(GROUP, "m", &["a"]);
    for _ in 0..11 {
        for member in 0..20 {
            host.join(&member.to_string(), &["a"], &[]);
        }
        host.pass(SESSION_MS / 2);
    }
    let group = host.group();
    assert_eq!(group.members.len(), 20);
    assert!(group.members.iter().all(|member| member.is_classic));
    assert_eq!(targets(&mut host), 2);
}

#[test]
fn the_topics_of_many_regular_expressions_are_split() {
    let mut host = host();
    let regexes = names("regex", 10);
    let topics: Vec<_> = regexes.iter().map(|regex| names(regex, 50)).collect();
    let topics: Vec<_> = topics.iter().map(|names| borrowed(names)).collect();
    for regex in &regexes {
        host.join_with_regex(GROUP, regex, regex);
    }
    host.create_topic("regex-9-49", 3);
    let resolved: Vec<_> =
        regexes.iter().zip(&topics).map(|(it, names)| (&**it, &**names)).collect();
    host.resolve(GROUP, &resolved);
    host.join_with_regex(GROUP, "regex-9", "regex-9");
    assert_eq!(targets(&mut host), 3);
}

#[test]
fn a_failed_resolution_is_repeated_after_ten_seconds() {
    let topics = names("t", 1_000);
    let failures: [&dyn Fn(&mut Host); 3] = [
        &|host| _ = host.call(|it, env| it.resolved(GROUP, None, env)),
        &|host| host.resolve(GROUP, &[]),
        &|host| host.resolve(GROUP, &[("t.*", &borrowed(&topics))]),
    ];
    for fail in failures {
        let mut host = host();
        host.join_with_regex(GROUP, "m", "t.*");
        fail(&mut host);
        let member_epoch = host.group().members[0].epoch;
        let heartbeat = ConsumerHeartbeat { member_epoch, ..joining("m", &[]) };
        for second in 1..=10 {
            host.pass(1_000);
            assert_eq!(code(&host.beat(&heartbeat)), ErrorCode::None);
            assert_eq!(host.resolutions, if second < 10 { 1 } else { 2 });
        }
    }
}

#[test]
fn a_regex_that_no_batch_holds_neither_blocks_nor_rebalances_the_others() {
    let mut host = host();
    let topics = names("t", 1_000);
    let resolved = [("a", &["a"][..]), ("t.*", &borrowed(&topics)), ("z|b", &["b"])];
    let join_all = |host: &mut Host| {
        for (regex, _) in resolved {
            assert_eq!(host.join_with_regex(GROUP, regex, regex), ErrorCode::None);
        }
    };
    join_all(&mut host);
    let mut epochs = Vec::new();
    for _ in 0..3 {
        host.resolve(GROUP, &resolved);
        host.pass(10_001);
        join_all(&mut host);
        assert_eq!(targets(&mut host), 4);
        epochs.push(host.group().epoch);
    }
    assert_eq!(epochs, [epochs[0]; 3]);
}
