//! A coordinator over many retentions, while clients come and go and its records are loaded again.

use super::classic_client::{call_without_appending, join_request};
use super::host::{GROUP, Host, REQUEST, commit, join_heartbeat, subscription};
use super::regexes::resolve;
use super::requests::{error_code, offset};
use crate::seed::seeds;
use crate::streams_host;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::offsets::{Caller, CommitOffsets};
use kafka_coordination::group::streams::{StreamsGroupError, StreamsHeartbeat, TaskRole};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupProtocol, GroupResponse, Heartbeat,
    JoinGroup, LeaveGroup, LeavingMember, SyncGroup,
};
use kafka_coordination::group_record::{StreamsTopology, Subtopology};
use rand::{RngExt, SeedableRng};
use rand_pcg::Pcg64Mcg;
use std::collections::BTreeMap;

const HOUR_MS: i32 = 3_600_000;

/// Times in hours. Offsets expire once an hour.
const DAY: i32 = 24;
const RETENTION: i32 = 7 * DAY;
const SESSION: i32 = 2;

/// A load starts each session and the interval of the expiration again. So a coordinator has to stay
/// loaded for the longer of the two.
const LEAST_BETWEEN_LOADS: i32 = SESSION + 1;

/// A member without heartbeats is removed within this time, since one load can renew its session.
const REMOVED_WITHIN: i32 = 2 * SESSION;

/// The time from a group's last use until nothing is left of it. A load can postpone one expiration.
const GONE_WITHIN: i32 = REMOVED_WITHIN + RETENTION + 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Classic,
    Consumer,
    Streams,
}

const KINDS: [Kind; 3] = [Kind::Classic, Kind::Consumer, Kind::Streams];

/// A member that consumes the topic "a".
#[derive(Debug)]
struct Member {
    kind: Kind,
    group_id: String,
    id: String,
    epoch: i32,
}

fn config() -> GroupConfig {
    let (session_ms, bounds) = (SESSION * HOUR_MS, (1, i32::MAX));
    let streams = streams_host::config_without_delays().with_session_timeout_ms(session_ms, bounds);
    GroupConfig::default()
        .with_retention_check_interval_ms(HOUR_MS.into())
        .with_initial_rebalance_delay_ms(0)
        .with_session_timeouts_ms(1, i32::MAX)
        .with_consumer_session_timeout_ms(session_ms, bounds)
        .with_streams_groups(streams)
}

impl Member {
    fn new(kind: Kind, group_id: &str, id: &str) -> Self {
        Self { kind, group_id: group_id.into(), id: id.into(), epoch: 0 }
    }

    fn join(host: &mut Host, kind: Kind, group_id: &str) -> Result<Self, ErrorCode> {
        let mut member = Self::new(kind, group_id, "m");
        if kind == Kind::Classic {
            member.join_classic(host)?;
        } else {
            member.heartbeat(host)?;
        }
        Ok(member)
    }

    fn join_classic(&mut self, host: &mut Host) -> Result<(), ErrorCode> {
        let (group_id, metadata) = (&*self.group_id, &subscription(&["a"], &[]));
        let protocols = [GroupProtocol { name: "range", metadata }];
        let session_timeout_ms = SESSION * HOUR_MS;
        let join = JoinGroup { group_id, session_timeout_ms, ..join_request("i", &protocols) };
        let mut responses = host.call(|it, env| it.join(REQUEST, &join, env));
        responses.extend(host.call(GroupCoordinator::handle_timeout));
        let [GroupResponse::JoinGroup(joined)] = &*responses else { panic!("{responses:?}") };
        joined.result.map_err(|error| error.code())?;
        self.id = joined.member_id.as_deref().unwrap().into();
        self.epoch = joined.generation;
        let sync = SyncGroup {
            group_id,
            member_id: &self.id,
            instance_id: Some("i"),
            generation: self.epoch,
            protocol_type: None,
            protocol: None,
            assignments: &[],
        };
        assert_eq!(error_code(&host.call(|it, env| it.sync(REQUEST, &sync, env))), ErrorCode::None);
        Ok(())
    }

    /// Outside a classic group, this joins with the epoch 0, and leaves with -1.
    fn send_heartbeat(&self, host: &mut Host) -> Vec<GroupResponse> {
        let (group_id, member_id, member_epoch) = (&*self.group_id, &*self.id, self.epoch);
        host.call(|groups, env| match self.kind {
            Kind::Classic => {
                let request =
                    Heartbeat { group_id, member_id, instance_id: None, generation: member_epoch };
                groups.heartbeat(REQUEST, &request, env);
            }
            Kind::Consumer => {
                let join = join_heartbeat(member_id, &["a"]);
                let owned = join.owned.filter(|_| member_epoch == 0);
                let request = ConsumerHeartbeat { group_id, member_epoch, owned, ..join };
                groups.consumer_heartbeat(REQUEST, &request, env);
            }
            Kind::Streams => {
                let source = Subtopology { source_topics: vec!["a".into()], ..Default::default() };
                let topology = StreamsTopology { epoch: 0, subtopologies: vec![source] };
                let request = match member_epoch {
                    0 => streams_host::join(member_id, &topology),
                    _ => streams_host::minimal_heartbeat(member_id, member_epoch),
                };
                groups.streams_heartbeat(REQUEST, &StreamsHeartbeat { group_id, ..request }, env);
            }
        })
    }

    fn heartbeat(&mut self, host: &mut Host) -> Result<(), ErrorCode> {
        let responses = self.send_heartbeat(host);
        match &*responses {
            [GroupResponse::Heartbeat(result)] => result.map_err(|error| error.code())?,
            [GroupResponse::ConsumerGroupHeartbeat(result)] => {
                self.epoch = result.as_ref().map_err(|error| error.code())?.member_epoch;
            }
            [GroupResponse::StreamsGroupHeartbeat(result)] => {
                self.epoch = result.as_ref().map_err(StreamsGroupError::code)?.member_epoch;
            }
            _ => panic!("{responses:?}"),
        }
        Ok(())
    }

    fn commit(&self, host: &mut Host) -> ErrorCode {
        let (group_id, offsets) = (&*self.group_id, &[offset("a", 0)]);
        let caller =
            Caller { version: 9, member_id: &self.id, instance_id: None, epoch: self.epoch };
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
        error_code(&host.call(|it, env| it.commit_offsets(REQUEST, &commit, env)))
    }

    fn leave(mut self, host: &mut Host) {
        if self.kind == Kind::Classic {
            let members = &[LeavingMember { member_id: &self.id, instance_id: None }];
            let leave = LeaveGroup { group_id: &self.group_id, members };
            let responses = host.call(|it, env| it.leave(REQUEST, &leave, env));
            assert!(matches!(*responses, [GroupResponse::LeaveGroup(Ok(_))]), "{responses:?}");
        } else {
            self.epoch = -1;
            self.heartbeat(host).unwrap();
        }
    }
}

impl Host {
    fn advance_hours(&mut self, hours: i32) {
        (0..hours).for_each(|_| self.advance(HOUR_MS));
    }

    /// Keeps only the last value of each key, and loads those.
    fn compact_and_load(&mut self) {
        let table: BTreeMap<_, _> = self.log.drain(..).collect();
        self.log.extend(table.into_iter().filter(|(_, value)| value.is_some()));
        assert_eq!(self.reload(), 0);
    }

    fn is_stored(&self, group_id: &str) -> bool {
        let is_of_group = |key: &[u8]| key[4..].starts_with(group_id.as_bytes());
        let records = self.log.iter().filter(|(key, _)| is_of_group(key));
        records
            .map(|(key, value)| (key, value))
            .collect::<BTreeMap<_, _>>()
            .values()
            .any(|it| it.is_some())
    }

    /// How many groups with a member and an offset are accepted.
    fn fill(&mut self) -> usize {
        let is_accepted = |index: &usize| {
            let member = Member::join(self, KINDS[index % 3], &format!("last-{index}"));
            member.is_ok_and(|member| member.commit(self) == ErrorCode::None)
        };
        (0..100).take_while(is_accepted).count()
    }
}

/// What the clients know of a group.
#[derive(Debug)]
struct Group {
    kind: Kind,
    /// Its running member, with the hour at which that stops.
    member: Option<(Member, i32)>,
    /// The hour of its last commit, heartbeat or leave.
    used_at: i32,
    /// Until this hour it must have its offset.
    retained_until: i32,
}

struct Run {
    host: Host,
    rng: Pcg64Mcg,
    hour: i32,
    groups: BTreeMap<String, Group>,
    refusals: usize,
    served_after_refusal: usize,
}

impl Run {
    /// A client uses a new group, or one that has been idle. Some commit without being members.
    fn start_client(&mut self) {
        let is_idle = |group: &Group| self.hour > group.used_at + REMOVED_WITHIN;
        let idle: Vec<_> = self.groups.iter().filter(|(_, group)| is_idle(group)).collect();
        let (group_id, kind) = match idle.get(self.rng.random_range(0..=3 * idle.len())) {
            Some((group_id, group)) => ((*group_id).clone(), group.kind),
            None => (format!("group-{:05}", self.hour), KINDS[self.rng.random_range(0..3)]),
        };
        let (member, code) = if self.rng.random_ratio(1, 4) {
            (None, self.host.commit_offsets(&group_id, None, &[offset("a", 0)]))
        } else {
            match Member::join(&mut self.host, kind, &group_id) {
                Ok(member) => {
                    let code = member.commit(&mut self.host);
                    (Some(member), code)
                }
                Err(code) => (None, code),
            }
        };
        let is_served = code == ErrorCode::None;
        if is_served {
            self.served_after_refusal += usize::from(self.refusals > 0);
        } else {
            let limits = [ErrorCode::GroupMaxSizeReached, ErrorCode::PolicyViolation];
            assert!(limits.contains(&code), "{code:?}");
            self.refusals += 1;
        }
        if is_served || member.is_some() {
            let longest = if self.rng.random_ratio(1, 4) { 2 * RETENTION } else { DAY };
            let stops_at = self.hour + self.rng.random_range(1..longest);
            let retained_until = if is_served { self.hour + RETENTION } else { 0 };
            let member = member.map(|member| (member, stops_at));
            self.groups
                .insert(group_id, Group { kind, member, used_at: self.hour, retained_until });
        }
    }

    /// Each member sends its heartbeat. Most of those that stop do not leave their group.
    fn run_members(&mut self) {
        for group in self.groups.values_mut() {
            let Some((mut member, stops_at)) = group.member.take() else { continue };
            member.heartbeat(&mut self.host).unwrap();
            group.used_at = self.hour;
            if group.retained_until > self.hour {
                group.retained_until = self.hour + RETENTION;
            }
            if self.hour < stops_at {
                group.member = Some((member, stops_at));
            } else if self.rng.random_ratio(1, 4) {
                member.leave(&mut self.host);
            }
        }
    }

    fn check(&mut self, seed: u64) {
        let (host, hour) = (&self.host, self.hour);
        self.groups.retain(|id, group| {
            let has_offsets = host.coordinator.has_offsets(id);
            let is_retained = hour < group.retained_until;
            assert!(has_offsets || !is_retained, "seed {seed}: lost at hour {hour}: {group:?}");
            let is_overdue = hour >= group.used_at + GONE_WITHIN;
            let is_kept = is_overdue && (has_offsets || host.is_stored(id));
            assert!(!is_kept, "seed {seed}: still kept at hour {hour}: {group:?}");
            !is_overdue
        });
        assert!(host.group_count() <= self.groups.len(), "seed {seed}: hour {hour}");
    }
}

#[test]
fn abandoned_groups_go_in_time_across_loads_and_free_each_limit() {
    let limits: [fn(GroupConfig) -> GroupConfig; 5] = [
        |config| config.with_groups_max(8),
        |config| config.with_members_max(2),
        |config| config.with_offsets_max(8),
        |config| config.with_bytes_max(25_000),
        |config| config.with_log_bytes_max(20_000),
    ];
    let runs = limits.into_iter().flat_map(|limit| seeds(1).map(move |seed| (limit, seed)));
    let runs = runs.flat_map(|run| [(run, true), (run, false)]);
    for (index, ((limit, seed), has_loads)) in (0..).zip(runs) {
        let mut run = Run {
            host: Host::new(limit(config())),
            rng: Pcg64Mcg::seed_from_u64(seed + index),
            hour: 0,
            groups: BTreeMap::new(),
            refusals: 0,
            served_after_refusal: 0,
        };
        let mut loads_at = 0;
        while run.hour < 10 * RETENTION || !run.groups.is_empty() {
            run.run_members();
            if run.hour < 10 * RETENTION && run.rng.random_ratio(1, 4) {
                run.start_client();
            }
            if has_loads && run.hour == loads_at {
                run.host.compact_and_load();
                let longest = if run.rng.random() { DAY } else { 6 * DAY };
                loads_at += run.rng.random_range(LEAST_BETWEEN_LOADS..longest);
            }
            run.host.advance_hours(1);
            run.hour += 1;
            run.check(seed);
        }
        assert!(run.served_after_refusal > 0, "seed {seed}, run {index}: {}", run.refusals);
        // A load would rebuild the counters, and so hide a leak.
        let room = run.host.clone().fill();
        assert!(room > 0, "seed {seed}, run {index}");
        assert_eq!(room, Host::new(limit(config())).fill(), "seed {seed}, run {index}");
        run.host.compact_and_load();
        assert_eq!(run.host.log, [], "seed {seed}");
    }
}

/// A group whose member has committed, and has then run for two retentions.
fn aged(kind: Kind) -> (Host, Member) {
    let mut host = Host::new(config());
    let mut member = Member::join(&mut host, kind, GROUP).unwrap();
    assert_eq!(member.commit(&mut host), ErrorCode::None);
    for _ in 0..2 * RETENTION {
        host.advance_hours(1);
        member.heartbeat(&mut host).unwrap();
    }
    (host, member)
}

/// An aged group whose member has just left.
fn emptied(kind: Kind) -> Host {
    let (mut host, member) = aged(kind);
    member.leave(&mut host);
    host
}

#[track_caller]
fn assert_expires_in(host: &mut Host, hours: i32, kind: Kind) {
    host.advance_hours(hours - 1);
    assert!(host.coordinator.has_offsets(GROUP), "{kind:?} expires early");
    host.advance_hours(1);
    assert_eq!((host.group_count(), host.is_stored(GROUP)), (0, false), "{kind:?} expires late");
}

#[test]
fn a_commit_to_a_group_that_has_long_been_empty_has_the_whole_retention() {
    for (kind, is_loaded) in KINDS.into_iter().flat_map(|kind| [(kind, false), (kind, true)]) {
        let mut host = emptied(kind);
        host.advance_hours(RETENTION - 1);
        assert_eq!(host.commit_offsets(GROUP, None, &[offset("a", 0)]), ErrorCode::None);
        if is_loaded {
            host.compact_and_load();
        }
        assert_expires_in(&mut host, RETENTION, kind);
    }
}

#[test]
fn a_load_does_not_change_when_an_empty_group_expires() {
    for kind in KINDS {
        for hours in [0, 1, RETENTION - 1] {
            let mut host = emptied(kind);
            host.advance_hours(hours);
            host.compact_and_load();
            assert_expires_in(&mut host, RETENTION - hours, kind);
        }
    }
}

#[test]
fn a_rejected_write_does_not_change_when_an_empty_group_expires() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let mut host = emptied(kind);
        host.advance_hours(DAY);
        host.writes_until_failure = 0;
        assert!(Member::join(&mut host, kind, GROUP).is_err());
        host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env));
        host.advance_hours(RETENTION - DAY);
        host.writes_until_failure = usize::MAX;
        assert_expires_in(&mut host, 1, kind);
    }
}

/// A request of another client than the group's member.
#[derive(Clone, Copy, Debug)]
enum Input {
    Join(Kind),
    Commit { producer_id: Option<i64> },
    DeleteOffsets,
    DeleteGroup,
}

impl Input {
    /// No rollback undoes a classic member's join of a classic group, so that is left out.
    fn all(kind: Kind) -> impl Iterator<Item = Self> {
        let joins = KINDS.into_iter().filter(move |&it| [it, kind] != [Kind::Classic; 2]);
        let commits = [None, Some(1)].map(|producer_id| Self::Commit { producer_id });
        joins.map(Self::Join).chain(commits).chain([Self::DeleteOffsets, Self::DeleteGroup])
    }

    fn send(self, host: &mut Host) {
        match self {
            Self::Join(Kind::Classic) => host.join("j", &["a"], &[]),
            Self::Join(kind) => _ = Member::new(kind, GROUP, "o").send_heartbeat(host),
            Self::Commit { producer_id } => {
                host.commit_offsets(GROUP, producer_id, &[offset("a", 0)]);
            }
            Self::DeleteOffsets => {
                host.call(|it, env| it.delete_offsets(REQUEST, GROUP, &[("a", 0)], env));
            }
            Self::DeleteGroup => _ = host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env)),
        }
    }
}

/// The log rejects all that `inputs` and the timers of the following `ms` have written.
fn reject_after(host: &mut Host, ms: i32, inputs: impl FnOnce(&mut Host)) {
    let write = call_without_appending(host, commit("other", [0]));
    inputs(host);
    host.advance(ms);
    host.call(|it, env| it.appended(write, Err(ErrorCode::NotEnoughReplicas), env));
}

#[test]
fn an_empty_group_expires_on_time_whatever_is_rolled_back() {
    for kind in KINDS {
        let check = |host: &Host, from: i32, until: i32| {
            for input in Input::all(kind) {
                println!("{input:?} is in flight from hour {from} to {until}");
                let mut host = host.clone();
                host.advance_hours(from);
                reject_after(&mut host, (until - from) * HOUR_MS, |host| input.send(host));
                assert_expires_in(&mut host, (RETENTION - until).max(1), kind);
            }
        };
        let mut host = emptied(kind);
        check(&host, DAY, DAY + SESSION);
        check(&host, RETENTION - 1, RETENTION);
        // From here on, the offset is not due before its group.
        host.call(commit(GROUP, [0]));
        check(&host, DAY, RETENTION);
        // After a skipped record, the stored time of the group does not count.
        host.log.push((vec![0xff; 4], None));
        assert_eq!(host.reload(), 1);
        check(&host, DAY, DAY);
        check(&host, RETENTION - 1, RETENTION);
    }
}

#[track_caller]
fn assert_removes_member_in(host: &mut Host, ms: i32) {
    let members = host.coordinator.stats().members;
    host.advance(ms - 1);
    assert_eq!(host.coordinator.stats().members, members, "removed early");
    host.advance(1);
    assert_eq!(host.coordinator.stats().members, members - 1, "removed late");
}

#[test]
fn a_member_is_removed_on_time_whatever_is_rolled_back() {
    let sessions = KINDS.map(|kind| (kind, false, SESSION * HOUR_MS));
    let revocations = [(Kind::Consumer, true, 60_000), (Kind::Streams, true, 300_000)];
    for (kind, revokes, timeout_ms) in sessions.into_iter().chain(revocations) {
        let (mut host, mut member) = aged(kind);
        if revokes {
            Member::new(kind, GROUP, "n").heartbeat(&mut host).unwrap();
            member.heartbeat(&mut host).unwrap();
        }
        for input in Input::all(kind) {
            println!("{kind:?}, {timeout_ms} ms, {input:?}");
            let mut host = host.clone();
            reject_after(&mut host, timeout_ms / 2, |host| {
                // The new partition changes the members' targets.
                host.add_partition();
                input.send(host);
            });
            assert_removes_member_in(&mut host, timeout_ms / 2);
        }
        if kind != Kind::Classic {
            // The removal itself is rejected.
            host.advance(timeout_ms - 1);
            reject_after(&mut host, 1, |_| {});
            assert_removes_member_in(&mut host, 500);
        }
    }
}

#[test]
fn a_rolled_back_leave_hides_neither_a_later_heartbeat_nor_a_new_partition() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let (mut host, mut member) = aged(kind);
        let leaving = Member { epoch: -1, ..Member::new(kind, GROUP, "m") };
        reject_after(&mut host, HOUR_MS, |host| {
            leaving.send_heartbeat(host);
            Member::new(kind, GROUP, "m").send_heartbeat(host);
        });
        assert_removes_member_in(&mut host.clone(), (SESSION - 1) * HOUR_MS);
        member.heartbeat(&mut host).unwrap();
        reject_after(&mut host, 0, |host| {
            leaving.send_heartbeat(host);
            Input::DeleteGroup.send(host);
            host.add_partition();
        });
        member.heartbeat(&mut host).unwrap();
        assert_eq!(assigned_partitions(&mut host), 3, "{kind:?}");
    }
}

#[test]
fn a_regex_is_refreshed_on_time_whatever_is_rolled_back() {
    let assert_resolves_in = |host: &mut Host, ms: i32| {
        let before = host.regex_resolutions;
        for (ms, resolutions) in [(ms - 1, before), (1, before + 1)] {
            host.advance(ms);
            assert_eq!(host.join_with_regex(GROUP, "m", "a.*"), ErrorCode::None);
            assert_eq!(host.regex_resolutions, resolutions);
        }
    };
    for input in Input::all(Kind::Consumer) {
        println!("{input:?}");
        let mut host = Host::new(config());
        host.join_with_regex(GROUP, "m", "a.*");
        resolve(&mut host);
        reject_after(&mut host, 599_000, |host| input.send(host));
        assert_resolves_in(&mut host, 1_001);
        reject_after(&mut host, 1_000, resolve);
        reject_after(&mut host, 1_000, |host| input.send(host));
        assert_resolves_in(&mut host, 9_000);
    }
}

#[test]
fn a_member_that_a_load_finds_keeps_the_offsets_of_a_group_that_was_empty_before() {
    for kind in KINDS {
        let mut host = emptied(kind);
        host.advance_hours(RETENTION - 1);
        Member::join(&mut host, kind, GROUP).unwrap();
        host.compact_and_load();
        assert_expires_in(&mut host, SESSION + RETENTION, kind);
    }
}

#[test]
fn a_group_that_became_empty_in_the_future_has_the_retention_from_its_load() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let mut host = emptied(kind);
        host.wall_clock_lead_ms -= i64::from(RETENTION * HOUR_MS);
        host.compact_and_load();
        assert_expires_in(&mut host, RETENTION, kind);
    }
}

/// Kafka 4.4 writes the time 0. Kafka 4.3 writes no such record, so that of the last assignment stays.
#[test]
fn a_group_that_kafka_has_emptied_has_the_retention_from_its_load() {
    for kind in [Kind::Consumer, Kind::Streams] {
        for writes_record in [true, false] {
            let mut host = emptied(kind);
            let (key, value) = host.log.pop().unwrap();
            // The time is the only tagged field, after the version and the assignment epoch.
            let value = value.unwrap();
            assert_eq!(value[6..9], [1, 0, 8]);
            if writes_record {
                host.log.push((key, Some([&value[..6], &[0]].concat())));
            }
            host.advance_hours(DAY);
            host.compact_and_load();
            assert_expires_in(&mut host, RETENTION, kind);
        }
    }
}

#[test]
fn a_group_whose_members_cannot_be_read_has_the_retention_from_its_load() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let (mut host, member) = aged(kind);
        for (key, value) in &mut host.log {
            if key.ends_with(member.id.as_bytes()) {
                *value = Some(Vec::new());
            }
        }
        assert!(host.reload() > 0);
        assert_eq!(host.coordinator.stats().members, 0);
        host.advance_hours(RETENTION - 1);
        assert!(host.coordinator.has_offsets(GROUP), "{kind:?} expires early");
        host.advance_hours(1);
        assert_eq!(host.group_count(), 0, "{kind:?} expires late");
    }
}

#[test]
fn the_first_member_of_an_empty_group_does_not_wait_for_the_assignment_interval() {
    for kind in [Kind::Consumer, Kind::Streams] {
        let mut host = emptied(kind);
        let streams =
            streams_host::config_without_delays().with_assignment_interval_ms(15_000, (0, 15_000));
        let config = config().with_consumer_assignment_interval_ms(15_000, (0, 15_000));
        host.replay(config.with_streams_groups(streams));
        host.call(|it, env| it.loaded_at(0, 0, env));
        Member::join(&mut host, kind, GROUP).unwrap();
        assert_eq!(assigned_partitions(&mut host), 2, "{kind:?}");
    }
}

/// How many partitions or active tasks the first member has.
fn assigned_partitions(host: &mut Host) -> usize {
    match host.coordinator.describe_streams_group(GROUP) {
        Ok(group) => group.members[0].assignment.of(TaskRole::Active).len(),
        Err(_) => host.group().members[0].assignment.len(),
    }
}
