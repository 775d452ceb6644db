//! A new process replaces a static member of a consumer group, and leaves settings out of its join.

use super::classic_client::Client;
use super::host::{Host, join_heartbeat};
use super::regexes::resolve;
use super::requests::error_code;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{
    ConsumerGroupState, ConsumerHeartbeat, ConsumerMemberDescription, GroupConfig, TopicExpression,
};
use kafka_coordination::group_record::GroupRecord;

type Join = ConsumerHeartbeat<'static>;

const TOPICS: Join = Join { instance_id: Some("i"), ..join_heartbeat("new", &["b"]) };
const REGEX: Join = Join { topics: None, expression: Some(regex("a.*")), ..TOPICS };
const EMPTY_REGEX: Join = Join { expression: Some(regex("")), ..TOPICS };
const ALL: Join =
    Join { topics: TOPICS.topics, rack_id: Some("r"), assignor: Some("range"), ..REGEX };
/// The member that keeps running.
const OTHER: Join = Join { member_id: "other", instance_id: Some("j"), ..REGEX };

const fn regex(text: &str) -> TopicExpression<'_> {
    TopicExpression { text, compiles: true }
}

fn send(host: &mut Host, heartbeat: &Join) {
    assert_eq!(error_code(&host.consumer_heartbeat(heartbeat)), ErrorCode::None);
}

fn stabilize(host: &mut Host, join: &Join) {
    for heartbeat in [&OTHER, join, &OTHER, join] {
        send(host, heartbeat);
    }
    assert_eq!(host.group().state, ConsumerGroupState::Stable);
}

/// A stable group of [`OTHER`] and of the member that sends `join`.
fn running(join: &Join) -> Host {
    let mut host = Host::new(GroupConfig::default());
    send(&mut host, &OTHER);
    resolve(&mut host);
    stabilize(&mut host, join);
    host
}

/// The same group after that member has left temporarily.
fn closed(join: &Join) -> Host {
    let mut host = running(join);
    send(&mut host, &Join { member_epoch: -2, ..*join });
    host
}

fn member(host: &mut Host) -> ConsumerMemberDescription {
    let mut members = host.group().members.into_iter();
    members.find(|it| it.instance_id.as_deref() == TOPICS.instance_id).unwrap()
}

/// Asserts that the group is as if its member had always had the settings of `join`.
fn assert_settings(host: &mut Host, join: &Join) {
    let settings = |host: &mut Host| {
        let group = host.group();
        let sizes: Vec<_> = group.members.iter().map(|it| it.assignment.len()).collect();
        let member = member(host);
        (member.topics, member.expression, member.rack_id, group.assignor, sizes)
    };
    stabilize(host, join);
    assert_eq!(settings(host), settings(&mut running(join)));
}

type Restart = fn(&mut Host, &Join);

/// Each restart with the member id that the instance had before: another one, or the same.
fn restarts() -> impl Iterator<Item = (&'static str, Restart)> {
    ["former", TOPICS.member_id].into_iter().flat_map(|id| RESTARTS.map(|restart| (id, restart)))
}

/// The ways in which a join can arrive.
const RESTARTS: [Restart; 5] = [
    send,
    |host, join| {
        host.reload();
        send(host, join);
    },
    |host, join| {
        send(host, join);
        host.reload();
    },
    |host, join| {
        send(host, join);
        let before = member(host);
        send(host, join);
        assert_eq!(member(host), before);
    },
    |host, join| {
        let before = host.group();
        host.writes_until_failure = 0;
        assert_eq!(error_code(&host.consumer_heartbeat(join)), ErrorCode::CoordinatorNotAvailable);
        assert_eq!(host.group(), before);
        host.writes_until_failure = usize::MAX;
        send(host, join);
    },
];

#[test]
fn a_static_member_that_restarts_inherits_no_setting() {
    for (before, after) in [(REGEX, TOPICS), (TOPICS, REGEX), (ALL, TOPICS), (ALL, REGEX)] {
        for (member_id, restart) in restarts() {
            let mut host = closed(&Join { member_id, ..before });
            restart(&mut host, &after);
            assert_settings(&mut host, &after);
        }
    }
}

#[test]
fn a_restart_with_the_same_settings_keeps_the_group_epoch_and_the_partitions() {
    let no_topics = Join { topics: Some(&[]), ..REGEX };
    let equivalent = [(TOPICS, EMPTY_REGEX), (EMPTY_REGEX, TOPICS), (no_topics, REGEX)];
    for (before, after) in [TOPICS, REGEX, ALL].map(|it| (it, it)).into_iter().chain(equivalent) {
        for (member_id, restart) in restarts() {
            let mut host = closed(&Join { member_id, ..before });
            let expected = (host.group().epoch, member(&mut host).assignment);
            let records = host.log.len();
            restart(&mut host, &after);
            stabilize(&mut host, &after);
            assert_eq!((host.group().epoch, member(&mut host).assignment), expected);
            assert_eq!(host.log.len(), records + RECORDS_OF_A_RESTART);
        }
    }
}

/// Three tombstones, the three records under the new member id, and the return to its epoch.
const RECORDS_OF_A_RESTART: usize = 7;

#[test]
fn a_null_regex_in_the_log_is_no_change_at_a_restart() {
    let mut host = closed(&Join { member_id: "former", ..TOPICS });
    let mut rewritten = Vec::new();
    for (key, value) in &host.log {
        let mut record = GroupRecord::decode(key, value.as_deref()).unwrap();
        if let GroupRecord::ConsumerGroupMemberMetadata { value: Some(metadata), .. } = &mut record
            && metadata.regex.take() == Some("".into())
        {
            let mut bytes = Vec::new();
            record.encode_value(&mut bytes).unwrap();
            rewritten.push((key.clone(), Some(bytes)));
        }
    }
    assert_eq!(rewritten.len(), 1);
    host.log.extend(rewritten);
    host.reload();
    let records = host.log.len();
    send(&mut host, &TOPICS);
    assert_eq!(host.log.len(), records + RECORDS_OF_A_RESTART);
}

#[test]
fn a_join_that_replaces_no_member_keeps_what_it_leaves_out() {
    for instance_id in [TOPICS.instance_id, None] {
        let mut host = running(&ALL);
        let before = host.group();
        send(&mut host, &Join { instance_id, ..TOPICS });
        assert_eq!(host.group(), before);
    }
}

#[test]
fn a_classic_member_inherits_settings_but_passes_none_on() {
    for (member_id, restart) in restarts() {
        let mut host = closed(&Join { member_id, ..ALL });
        assert_eq!(error_code(&Client::new("i", &["b"]).join(&mut host)), ErrorCode::None);
        assert_eq!(member(&mut host).rack_id.as_deref(), ALL.rack_id);
        assert_eq!(Some(&*host.group().assignor), ALL.assignor);
        restart(&mut host, &REGEX);
        assert_settings(&mut host, &REGEX);
    }
}

#[test]
fn a_restart_that_upgrades_its_group_inherits_no_topics() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["b"], &[]);
    host.advance(3_000);
    host.sync("i", &[("b", &[0, 1])]);
    send(&mut host, &REGEX);
    resolve(&mut host);
    assert_settings(&mut host, &REGEX);
}
