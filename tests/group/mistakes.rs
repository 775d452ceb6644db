//! A host leaves out one of its calls. The crate warns, or the page of `group` lists the mistake.

mod log;
mod silent;

use crate::WALL_CLOCK_LEAD_MS;
use crate::events::{events, host_mistakes};
use bytes::Bytes;
use kafka_coordination::group::{
    ClassicGroupError, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput,
    GroupProtocol, GroupResponse, Heartbeat, JoinGroup, ResolvedExpressions, SyncGroup,
    TopicExpression,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};

const TICK_MS: i64 = 100;
/// How long librdkafka waits for a `JoinGroup` response by default.
const JOIN_TIMEOUT_MS: i64 = 303_000;
const ORDERS: TopicId = TopicId::from_u128(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Omitted {
    LoadedAt,
    Poll,
    Appended,
    Committed,
    HandleTimeout,
    /// The host reads the monotonic time from a new clock each time.
    Clock,
    ImageChanged,
    Resolved,
}

struct Host {
    omitted: Option<Omitted>,
    groups: GroupCoordinator,
    image: ClusterImage,
    random: SeededRandom,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// The real time, and the real time at which the timer's sleep ends.
    ms: i64,
    wakes_at: Option<i64>,
    responses: Vec<(RequestId, GroupResponse)>,
}

impl Host {
    fn new(omitted: Option<Omitted>) -> Self {
        let mut host = Self {
            omitted,
            groups: GroupCoordinator::new(GroupConfig::default()),
            image: ClusterImage::new(),
            random: SeededRandom::new(1),
            log: Vec::new(),
            ms: 0,
            wakes_at: None,
            responses: Vec::new(),
        };
        if host.makes(Omitted::LoadedAt) {
            host.call(|groups, env| groups.loaded_at(0, 0, env));
        }
        host
    }

    fn makes(&self, call: Omitted) -> bool {
        self.omitted != Some(call)
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let omitted = self.omitted;
        let makes = |call| omitted != Some(call);
        let now = Monotonic::from_millis(if makes(Omitted::Clock) { self.ms } else { 0 });
        let time = Timestamp::from_millis(WALL_CLOCK_LEAD_MS + self.ms);
        let env = &mut GroupEnv { now, time, image: &self.image, random: &mut self.random };
        call(&mut self.groups, env);
        while makes(Omitted::Poll)
            && let Some(output) = self.groups.poll()
        {
            match output {
                GroupOutput::Append(write) => {
                    if makes(Omitted::Appended) {
                        self.groups.appended(write.id(), Ok(self.log.len() as i64), env);
                    }
                    let records = write.records();
                    self.log.extend(records.map(|(key, it)| (key.into(), it.map(Into::into))));
                    if makes(Omitted::Committed) {
                        self.groups.committed(self.log.len() as i64, env);
                    }
                }
                GroupOutput::Respond { request, response } => {
                    self.responses.push((request, response));
                }
                GroupOutput::ResolveRegexes { group_id, .. } if makes(Omitted::Resolved) => {
                    let (image_offset, topics) = (self.image.offset(), &[("o.*", &["orders"][..])]);
                    let resolved = ResolvedExpressions { image_offset, started: time, topics };
                    self.groups.resolved(&group_id, Some(&resolved), env);
                }
                GroupOutput::ResolveRegexes { .. } => {}
                other => panic!("{other:?}"),
            }
        }
        self.wakes_at = self.groups.next_deadline().map(|at| self.ms + at.millis_since(now));
    }

    fn apply(&mut self, delta: &ImageDelta) {
        let changes = self.image.apply(delta).unwrap();
        if self.makes(Omitted::ImageChanged) {
            self.call(|groups, env| groups.image_changed(&changes, env));
        }
    }

    fn create_topic(&mut self) {
        self.apply(ImageDelta::new(1).create_topic(ORDERS, "orders").add_partition(
            ORDERS,
            0,
            &[1],
        ));
    }

    fn run_timer(&mut self) {
        while self.makes(Omitted::HandleTimeout) && self.wakes_at.is_some_and(|at| at <= self.ms) {
            self.call(GroupCoordinator::handle_timeout);
        }
    }

    /// Runs the consumers and the timer. Returns each warning with its time. At each time the
    /// requests come first, which is the worst order for a host whose process was paused.
    fn run(&mut self, consumers: &mut [Consumer], ms: i64) -> Vec<(i64, String)> {
        let (end, mut found) = (self.ms + ms, Vec::new());
        while self.ms < end {
            let logged = warnings(|| {
                for consumer in consumers.iter_mut() {
                    consumer.send(self);
                }
                self.run_timer();
            });
            found.extend(logged.into_iter().map(|event| (self.ms, event)));
            for (request, response) in std::mem::take(&mut self.responses) {
                consumers[request.0 as usize].receive(response, self.ms);
            }
            self.ms += TICK_MS;
        }
        found
    }
}

fn warnings(run: impl FnOnce()) -> Vec<String> {
    events(run).into_iter().filter(|event| event.starts_with("WARN")).collect()
}

/// A consumer that has one request in flight, and waits for its response as librdkafka does.
#[derive(Default)]
struct Consumer {
    index: u64,
    sends_at: i64,
    /// With this subscription it uses the consumer protocol: the topic's name, or a regex.
    subscription: Option<&'static str>,
    member_id: String,
    epoch: i32,
    /// It has a response to `SyncGroup`, or this many partitions of a consumer group.
    assigned: usize,
}

impl Consumer {
    fn modern(subscription: &'static str) -> Self {
        Self { subscription: Some(subscription), member_id: "m".into(), ..Self::default() }
    }

    fn send(&mut self, host: &mut Host) {
        if host.ms < self.sends_at {
            return;
        }
        self.sends_at = host.ms + JOIN_TIMEOUT_MS;
        let (request, generation) = (RequestId(self.index), self.epoch);
        let (group_id, member_id, instance_id) = ("g", &*self.member_id, None);
        if let Some(text) = self.subscription {
            let is_regex = text.ends_with('*');
            let heartbeat = ConsumerHeartbeat {
                group_id,
                member_id,
                member_epoch: self.epoch,
                instance_id,
                rack_id: None,
                rebalance_timeout_ms: 300_000,
                topics: Some(if is_regex { &[] } else { &["orders"] }),
                expression: is_regex.then_some(TopicExpression { text, compiles: true }),
                assignor: None,
                owned: (self.epoch == 0).then_some(&[]),
                client_id: "c",
                client_host: "h",
                version: 1,
            };
            host.call(|groups, env| groups.consumer_heartbeat(request, &heartbeat, env));
        } else if generation == 0 {
            let join = JoinGroup {
                version: 5,
                group_id,
                member_id,
                instance_id,
                client_id: "c",
                client_host: "h",
                session_timeout_ms: 45_000,
                rebalance_timeout_ms: 300_000,
                protocol_type: "consumer",
                protocols: &[GroupProtocol { name: "range", metadata: &Bytes::new() }],
            };
            host.call(|groups, env| groups.join(request, &join, env));
        } else if self.assigned == 0 {
            let (protocol_type, protocol, assignments) = (None, None, &[]);
            let sync = SyncGroup {
                group_id,
                member_id,
                instance_id,
                generation,
                protocol_type,
                protocol,
                assignments,
            };
            host.call(|groups, env| groups.sync(request, &sync, env));
        } else {
            let heartbeat = Heartbeat { group_id, member_id, instance_id, generation };
            host.call(|groups, env| groups.heartbeat(request, &heartbeat, env));
        }
    }

    fn receive(&mut self, response: GroupResponse, ms: i64) {
        self.sends_at = ms;
        match response {
            GroupResponse::JoinGroup(joined)
                if matches!(joined.result, Ok(()) | Err(ClassicGroupError::MemberIdRequired)) =>
            {
                self.member_id = joined.member_id.unwrap().to_string();
                self.epoch = joined.generation.max(0);
            }
            GroupResponse::SyncGroup(Ok(_)) => self.assigned = 1,
            GroupResponse::Heartbeat(Ok(())) => self.sends_at += 3_000,
            GroupResponse::ConsumerGroupHeartbeat(Ok(response)) => {
                self.epoch = response.member_epoch;
                self.assigned = response.assignment.map_or(self.assigned, |it| it.len());
                self.sends_at += i64::from(response.heartbeat_interval_ms);
            }
            _ => *self = Self { index: self.index, sends_at: ms + 1_000, ..Self::default() },
        }
    }
}

/// Asserts that all warnings have this field, that the first comes by `ms`, and that they are at
/// least ten seconds apart.
#[track_caller]
fn assert_warned(warnings: &[(i64, String)], field: &str, ms: i64) {
    assert!(warnings.first().is_some_and(|(at, _)| *at <= ms), "{field}: {warnings:#?}");
    assert!(warnings.iter().all(|(_, event)| event.ends_with(field)), "{field}: {warnings:#?}");
    assert!(warnings.is_sorted_by(|one, next| one.0 + 10_000 <= next.0), "{warnings:#?}");
}

#[test]
fn a_single_consumer_that_hangs_is_explained() {
    for (omitted, field, ms) in [
        (Omitted::LoadedAt, r#"waits_for="GroupCoordinator::loaded_at""#, 7_000),
        (Omitted::Clock, r#"host_must="advance GroupEnv::now""#, 10_000),
        (Omitted::Appended, r#"waits_for="GroupCoordinator::appended""#, 15_000),
        (Omitted::Committed, r#"waits_for="GroupCoordinator::committed""#, 15_000),
        // Only the timer and the client's retries reach the coordinator.
        (Omitted::Poll, r#"host_must="GroupCoordinator::poll""#, 2 * JOIN_TIMEOUT_MS + 1_000),
        // Only the client's retries do.
        (
            Omitted::HandleTimeout,
            r#"host_must="GroupCoordinator::handle_timeout""#,
            3 * JOIN_TIMEOUT_MS + 5_000,
        ),
    ] {
        let (mut host, consumers) = (Host::new(Some(omitted)), &mut [Consumer::default()]);
        let warnings = host.run(consumers, ms + 30_000);
        assert_eq!(consumers[0].assigned, 0, "{omitted:?}");
        assert_warned(&warnings, field, ms);
    }
}

#[test]
fn a_missing_timer_is_noticed_when_more_consumers_start() {
    let starts = |index| Consumer { index, sends_at: 4_000 * index as i64, ..Consumer::default() };
    let warnings =
        Host::new(Some(Omitted::HandleTimeout)).run(&mut [0, 1, 2, 3].map(starts), 30_000);
    assert_warned(&warnings, r#"host_must="GroupCoordinator::handle_timeout""#, 12_000);
}

#[test]
fn a_timer_that_stops_later_is_noticed() {
    let (mut host, consumers) = (Host::new(None), &mut [Consumer::default()]);
    assert_eq!(host.run(consumers, 60_000), []);
    host.omitted = Some(Omitted::HandleTimeout);
    let warnings = host.run(consumers, 90_000);
    assert_warned(&warnings, r#"host_must="GroupCoordinator::handle_timeout""#, 115_000);
}

#[test]
fn a_timer_that_stops_after_a_timeout_is_named_only_after_five_seconds() {
    let mut host = Host::new(None);
    host.ms = host.wakes_at.unwrap();
    host.run_timer();
    let deadline = host.wakes_at.unwrap();
    let heartbeat = Heartbeat { group_id: "g", member_id: "m", instance_id: None, generation: 1 };
    let first_warning = (0..10_000).step_by(100).find(|late_ms| {
        host.ms = deadline + late_ms;
        !warnings(|| host.call(|it, env| it.heartbeat(RequestId(0), &heartbeat, env))).is_empty()
    });
    assert_eq!(first_warning, Some(5_000));
}

#[test]
fn a_new_topic_or_partition_that_is_not_reported_is_noticed() {
    for (is_topic_new, omitted) in [true, false]
        .into_iter()
        .flat_map(|is_new| [(is_new, None), (is_new, Some(Omitted::ImageChanged))])
    {
        let (mut host, consumers) = (Host::new(omitted), &mut [Consumer::modern("orders")]);
        if !is_topic_new {
            host.create_topic();
        }
        assert_eq!(host.run(consumers, 30_000), []);
        let before = consumers[0].assigned;
        if is_topic_new {
            host.create_topic();
        } else {
            host.apply(ImageDelta::new(2).add_partition(ORDERS, 1, &[1]));
        }
        let warnings = host.run(consumers, 30_000);
        if omitted.is_some() {
            assert_eq!(consumers[0].assigned, before);
            assert_warned(&warnings, r#"host_must="GroupCoordinator::image_changed""#, 45_000);
        } else {
            assert_eq!((consumers[0].assigned, warnings), (before + 1, Vec::new()));
        }
    }
}

#[test]
fn a_regex_that_is_never_resolved_is_noticed() {
    let run = |omitted| {
        let (mut host, consumers) = (Host::new(omitted), &mut [Consumer::modern("o.*")]);
        host.create_topic();
        let warnings = host.run(consumers, 30_000);
        (consumers[0].assigned, warnings)
    };
    assert_eq!(run(None), (1, Vec::new()));
    let (assigned, warnings) = run(Some(Omitted::Resolved));
    assert_eq!(assigned, 0);
    assert_warned(&warnings, r#"waits_for="GroupCoordinator::resolved""#, 16_000);
}

/// The host may make these calls from a task that waits for slow I/O.
#[test]
fn a_host_that_has_made_a_call_once_is_not_told_that_it_lacks_it() {
    const OFFERS: TopicId = TopicId::from_u128(2);
    for (late, name) in [
        (Omitted::Poll, "GroupCoordinator::poll"),
        (Omitted::Resolved, "GroupCoordinator::resolved"),
        (Omitted::ImageChanged, "GroupCoordinator::image_changed"),
    ] {
        for was_made in [false, true] {
            let mut host = Host::new((!was_made).then_some(late));
            let consumers = &mut [Consumer::modern("o.*")];
            host.create_topic();
            host.run(consumers, 10_000);
            host.omitted = Some(late);
            // The regex needs a new resolution, and the subscribed topic has changed.
            let mut delta = ImageDelta::new(2);
            delta.create_topic(OFFERS, "offers").add_partition(OFFERS, 0, &[1]);
            host.apply(delta.add_partition(ORDERS, 1, &[1]));
            // A consumer without a response sends nothing, so these calls make the checks.
            let mut logged = Vec::new();
            for _ in 0..10 {
                logged.extend(host.run(consumers, 3_000).into_iter().map(|(_, event)| event));
                logged.extend(warnings(|| host.call(GroupCoordinator::handle_timeout)));
            }
            let is_named = logged.iter().any(|it| it.contains(name));
            assert_eq!(is_named, !was_made, "{late:?}: {logged:#?}");
        }
    }
}

#[test]
fn a_host_whose_process_is_paused_gets_no_warning() {
    let mut host = Host::new(None);
    let consumers = &mut [0, 1, 2, 3, 4].map(|index| Consumer { index, ..Consumer::default() });
    for _ in 0..10 {
        assert_eq!(host.run(consumers, TICK_MS), []);
        host.ms += 2 * JOIN_TIMEOUT_MS;
    }
    assert_eq!(host.run(consumers, 400_000), []);
    assert!(consumers.iter().all(|it| it.assigned == 1));
}

#[test]
fn a_log_that_stalls_after_its_first_write_is_named_when_requests_time_out() {
    for (stalled, field) in [
        (Omitted::Appended, r#"waits_for="GroupCoordinator::appended""#),
        (Omitted::Committed, r#"waits_for="GroupCoordinator::committed""#),
    ] {
        let mut host = Host::new(None);
        let late = Consumer { index: 1, sends_at: 20_000, ..Consumer::default() };
        let consumers = &mut [Consumer::default(), late];
        assert_eq!(host.run(consumers, 10_000), []);
        host.omitted = Some(stalled);
        // The rebalance at 20 s waits for a session of 45 s, and its write then times out after 5 s.
        assert_warned(&host.run(consumers, 120_000), field, 75_000);
        assert_eq!(consumers[1].assigned, 0);
    }
}

#[test]
fn a_long_load_gives_no_warning_until_it_stalls() {
    let mut earlier = Host::new(None);
    earlier.run(&mut [Consumer::default()], 10_000);
    let (key, value) = &earlier.log[0];
    let (mut host, consumers) = (Host::new(Some(Omitted::LoadedAt)), &mut [Consumer::default()]);
    for _ in 0..30 {
        host.groups.replay(key, value.as_deref()).unwrap();
        assert_eq!(host.run(consumers, 4_000), []);
    }
    host.call(|groups, env| groups.loaded_at(30, 29, env));
    let warnings = host.run(consumers, 30_000);
    assert_warned(&warnings, r#"waits_for="GroupCoordinator::committed""#, 130_000);
}

#[test]
fn a_missing_poll_is_named_only_if_a_loaded_coordinator_has_output() {
    for (is_loaded, has_output) in [(true, true), (true, false), (false, true)] {
        let mut host = Host::new(Some(Omitted::Poll));
        if !is_loaded {
            host.groups = GroupCoordinator::new(GroupConfig::default());
        }
        if has_output {
            host.call(|it, env| it.delete_groups(RequestId(0), &["g"], env));
        }
        let logged = warnings(|| {
            for _ in 0..10 {
                host.ms += 3_000;
                host.call(GroupCoordinator::handle_timeout);
            }
        });
        let is_named = logged.iter().any(|it| it.contains("GroupCoordinator::poll"));
        assert_eq!(is_named, is_loaded && has_output, "{logged:?}");
    }
}

#[test]
fn an_invalid_config_is_named() {
    let new = |config| host_mistakes(|| GroupCoordinator::new(config)).1;
    assert_eq!(
        new(GroupConfig::default().with_consumer_assignors(Vec::new())),
        ["GroupConfig::validate"]
    );
    assert_eq!(new(GroupConfig::default()), [""; 0]);
}
