//! Arbitrary operations and records on a group coordinator, with all group protocols: nothing
//! panics, each request gets one response, and the next coordinator can load what was written.
#![no_main]

#[path = "../support/input.rs"]
mod input;

use bytes::Bytes;
use input::Input;
use kafka_coordination::group::streams::{
    DescriptionEpochs, StreamsConfig, StreamsHeartbeat, TaskOffset,
};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput,
    GroupProtocol, GroupResponse, GroupWrite, Heartbeat, JoinGroup, LeaveGroup, LeavingMember,
    MemberAssignment, ResolvedExpressions, SyncGroup, TopicExpression,
};
use kafka_coordination::group_record::{InternalTopic, StreamsTopology, Subtopology};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage as _};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use libfuzzer_sys::fuzz_target;
use std::collections::BTreeSet;

const TOPICS: [&str; 2] = ["x", "y"];
/// A subscription to the topic "x", and malformed bytes.
const MEMBER_METADATA: [&[u8]; 2] = [b"\0\0\0\0\0\x01\0\x01x\xff\xff\xff\xff", b"what?"];

impl Input<'_> {
    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::from(self.byte()) % choices.len()]
    }

    fn integer(&mut self) -> i64 {
        self.small_or_near_limit(i64::from(i32::MAX))
    }
}

/// The coordinator and its simulated host (the embedding broker).
struct Host {
    groups: GroupCoordinator,
    image: ClusterImage,
    random: SeededRandom,
    now: i64,
    /// The member ids that requests choose from.
    member_ids: Vec<String>,
    pending_requests: BTreeSet<u64>,
    last_request_id: u64,
    /// The write in flight.
    in_flight_write: Option<GroupWrite>,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    /// Groups whose regexes are being resolved.
    pending_regexes: Vec<Box<str>>,
}

impl Host {
    fn call(&mut self, time: i64, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let mut env = GroupEnv {
            now: Monotonic::from_millis(self.now),
            time: Timestamp::from_millis(time),
            image: &self.image,
            random: &mut self.random,
        };
        call(&mut self.groups, &mut env);
        while let Some(output) = self.groups.poll() {
            match output {
                GroupOutput::Append(write) => {
                    assert!(
                        self.in_flight_write.replace(write).is_none(),
                        "two writes are in flight"
                    );
                }
                GroupOutput::Respond { request, response } => {
                    assert!(
                        self.pending_requests.remove(&request.0),
                        "a second response, or one without a request"
                    );
                    if let GroupResponse::JoinGroup(response) = response {
                        self.member_ids.extend(response.member_id.map(|id| id.to_string()));
                    }
                }
                GroupOutput::ResolveRegexes { group_id, .. } => self.pending_regexes.push(group_id),
                output => panic!("unknown output {output:?}"),
            }
        }
    }

    fn send(
        &mut self,
        time: i64,
        send: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>),
    ) {
        self.last_request_id += 1;
        let request = RequestId(self.last_request_id);
        self.pending_requests.insert(self.last_request_id);
        self.call(time, |groups, env| send(groups, request, env));
    }

    /// Completes the write in flight.
    fn complete_write(&mut self, error: Option<ErrorCode>, is_replicated: bool) {
        let Some(write) = self.in_flight_write.take() else { return };
        let base_offset = i64::try_from(self.log.len()).expect("a short log");
        if error.is_none() {
            let records = write.records();
            self.log.extend(records.map(|(key, value)| (key.into(), value.map(Into::into))));
        }
        let end = i64::try_from(self.log.len()).expect("a short log");
        self.call(self.now, |groups, env| {
            groups.appended(write.id(), error.map_or(Ok(base_offset), Err), env);
            if is_replicated {
                groups.committed(end, env);
            }
        });
    }
}

/// Sends a `StreamsGroupHeartbeat` that is usually valid.
#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn streams_heartbeat(
    host: &mut Host,
    input: &mut Input<'_>,
    base_request: StreamsHeartbeat<'_>,
    time: i64,
) {
    let changelog =
        InternalTopic { name: input.choose(&["y", "y", "y", "z"]).into(), ..Default::default() };
    let subtopology = Subtopology {
        id: "0".into(),
        source_topics: vec!["x".into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    let topology =
        StreamsTopology { epoch: input.choose(&[1, 1, 1, 0]), subtopologies: vec![subtopology] };
    let member = host.groups.inspect().streams_groups().find_map(|(id, group)| {
        let members = group.description.members;
        members
            .into_iter()
            .find(|it| (id, &*it.member_id) == (base_request.group_id, base_request.member_id))
    });
    let (current_epoch, arbitrary) =
        (member.map_or(0, |member| member.epoch), input.integer() as i32);
    let member_epoch = input.choose(&[
        0,
        0,
        current_epoch,
        current_epoch,
        current_epoch,
        current_epoch.saturating_sub(1),
        -1,
        -2,
        arbitrary,
    ]);
    let task_lists: [&[(&str, &[i32])]; 4] =
        [&[], &[("0", &[0])], &[("0", &[1, 0])], &[("0", &[arbitrary])]];
    let reports_tasks = member_epoch == 0 || input.choose(&[false, true]);
    let mut choose_tasks = || {
        reports_tasks
            .then(|| if member_epoch == 0 { task_lists[0] } else { input.choose(&task_lists) })
    };
    let (active_tasks, standby_tasks, warmup_tasks) =
        (choose_tasks(), choose_tasks(), reports_tasks.then_some(task_lists[0]));
    let offsets = [TaskOffset {
        subtopology: "0",
        partition: input.choose(&[0, arbitrary]),
        offset: input.integer(),
    }];
    let heartbeat = StreamsHeartbeat {
        member_epoch,
        endpoint_epoch: input.integer() as i32,
        rebalance_timeout_ms: input.integer() as i32,
        topology: (member_epoch == 0).then_some(&topology),
        active_tasks,
        standby_tasks,
        warmup_tasks,
        process_id: input.choose(&[None, None, Some("p"), Some("q")]),
        user_endpoint: input.choose(&[None, None, Some(("host", 80))]),
        task_offsets: input.choose(&[None, Some(&offsets[..])]),
        shutdown_application: input.byte() == 1,
        ..base_request
    };
    host.send(time, |groups, request, env| groups.streams_heartbeat(request, &heartbeat, env));
}

#[allow(clippy::cast_possible_truncation, reason = "any value is a valid test input")]
fn run(mut input: Input<'_>) {
    let streams = StreamsConfig::default()
        .with_initial_rebalance_delay_ms(input.choose(&[0, 100]))
        .with_assignment_interval_ms(input.choose(&[0, 100]), (0, 100))
        .with_session_timeout_ms(input.choose(&[1_000, 45_000]), (0, 45_000))
        .with_standby_replicas(input.choose(&[0, 1, i32::MAX]), i32::MAX)
        .with_description_plugin(input.choose(&[false, true]));
    let config = GroupConfig::default()
        .with_streams_groups(streams)
        .with_group_max_size(3)
        .with_session_timeouts_ms(0, i32::MAX)
        .with_initial_rebalance_delay_ms(input.integer() as i32);
    let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
    for (number, topic) in (1..).zip(TOPICS) {
        let id = TopicId::from_u128(number);
        delta.create_topic(id, topic).add_partition(id, 0, &[1]).add_partition(id, 1, &[1]);
    }
    let changes = image.apply(&delta).expect("new topics");
    let mut host = Host {
        groups: GroupCoordinator::new(config.clone()),
        image,
        random: SeededRandom::new(1),
        now: 0,
        member_ids: vec![String::new(), "one".into(), "two".into()],
        pending_requests: BTreeSet::new(),
        last_request_id: 0,
        in_flight_write: None,
        log: Vec::new(),
        pending_regexes: Vec::new(),
    };
    while input.byte() % 4 != 0 {
        let length = usize::from(input.byte()).min(input.0.len());
        let (value, rest) = input.0.split_at(length);
        input.0 = rest;
        let key = [0, input.byte() % 24, 0, 1, b'a', 0, 1, b'm'];
        let _ = host.groups.replay(&key, (length != 3).then_some(value));
    }
    host.call(0, |it, env| it.loaded_at(0, 0, env));
    host.call(0, |groups, env| groups.image_changed(&changes, env));
    while !input.0.is_empty() {
        let operation = input.byte();
        host.now = host.now.saturating_add(input.integer());
        let time = if operation & 128 == 0 { host.now } else { input.integer() };
        let group_id = input.choose(&["a", "b", ""]);
        let member = host.member_ids[usize::from(input.byte()) % host.member_ids.len()].clone();
        let instance_id = input.choose(&[None, None, Some("i")]);
        match operation % 24 {
            0..=2 => {
                let metadata = MEMBER_METADATA.map(Bytes::from_static);
                let protocols = [("p", &metadata[0]), ("q", &metadata[1])]
                    .map(|(name, metadata)| GroupProtocol { name, metadata });
                let join = JoinGroup {
                    version: i16::from(input.byte() % 10),
                    group_id,
                    member_id: &member,
                    instance_id,
                    client_id: "c",
                    client_host: "/",
                    session_timeout_ms: input.integer() as i32,
                    rebalance_timeout_ms: input.integer() as i32,
                    protocol_type: input.choose(&["consumer", "consumer", "connect", ""]),
                    protocols: &protocols[..usize::from(input.byte() % 3)],
                };
                host.send(time, |groups, request, env| groups.join(request, &join, env));
            }
            3 | 4 => {
                let assignment = Bytes::from_static(input.choose(&MEMBER_METADATA));
                let member_assignment =
                    MemberAssignment { member_id: &member, assignment: &assignment };
                let sync = SyncGroup {
                    group_id,
                    member_id: &member,
                    instance_id,
                    generation: input.integer() as i32,
                    protocol_type: input.choose(&[None, Some("consumer")]),
                    protocol: input.choose(&[None, Some("p")]),
                    assignments: &[member_assignment],
                };
                host.send(time, |groups, request, env| groups.sync(request, &sync, env));
            }
            5 => {
                let generation = input.integer() as i32;
                let heartbeat = Heartbeat { group_id, member_id: &member, instance_id, generation };
                host.send(time, |groups, request, env| groups.heartbeat(request, &heartbeat, env));
            }
            6 => {
                let members = [LeavingMember { member_id: &member, instance_id }];
                let leave = LeaveGroup { group_id, members: &members };
                host.send(time, |groups, request, env| groups.leave(request, &leave, env));
            }
            7..=10 => {
                let partition_indexes = [input.integer() as i32, input.integer() as i32];
                let owned =
                    [(TopicId::from_u128(u128::from(input.byte() % 4)), &partition_indexes[..])];
                let text = input.choose(&["x.*", ""]);
                let expression = TopicExpression { text, compiles: input.byte() % 4 != 0 };
                let heartbeat = ConsumerHeartbeat {
                    group_id,
                    member_id: &member,
                    member_epoch: input.integer() as i32,
                    instance_id,
                    rack_id: None,
                    rebalance_timeout_ms: input.integer() as i32,
                    topics: input.choose(&[None, Some(&TOPICS[..]), Some(&TOPICS[..1]), Some(&[])]),
                    expression: (operation & 64 == 0).then_some(expression),
                    assignor: input.choose(&[None, Some("range"), Some("none")]),
                    owned: input.choose(&[None, Some(&[][..]), Some(&owned[..])]),
                    client_id: "c",
                    client_host: "/",
                    version: i16::from(input.byte() % 2),
                };
                host.send(time, |groups, request, env| {
                    groups.consumer_heartbeat(request, &heartbeat, env);
                });
            }
            11 => host.send(time, |groups, request, env| {
                groups.delete_groups(request, &[group_id, "a"], env);
            }),
            12 => {
                let code = ErrorCode::from_code(input.integer() as i16);
                let error = code.filter(|code| input.byte() % 4 == 0 && !code.is_none());
                host.complete_write(error, input.byte() % 4 != 0);
            }
            13 => host.call(time, GroupCoordinator::handle_timeout),
            14 => {
                if let Some(group) = host.pending_regexes.pop() {
                    let matching_topics = [("x.*", &TOPICS[..1])];
                    let resolved = ResolvedExpressions {
                        image_offset: host.image.offset(),
                        started: Timestamp::from_millis(time),
                        topics: &matching_topics,
                    };
                    let resolved = (input.byte() % 4 != 0).then_some(&resolved);
                    host.call(time, |groups, env| groups.resolved(&group, resolved, env));
                }
            }
            15..=21 => {
                let base_request = StreamsHeartbeat {
                    group_id,
                    member_id: &member,
                    instance_id,
                    ..Default::default()
                };
                streams_heartbeat(&mut host, &mut input, base_request, time);
            }
            22 => {
                let epochs = DescriptionEpochs {
                    stored: input.choose(&[-2, -1, 0]),
                    failed: input.integer() as i32,
                };
                host.call(time, |groups, env| {
                    groups.write_description_epochs(0, &[(group_id, epochs)], env)
                });
            }
            _ => {
                let _ = host.groups.describe_streams_group(group_id);
                let _ = host.groups.list(&GroupFilter::default()).map(Iterator::count);
                let _ = host.groups.describe(group_id);
                let _ = host.groups.describe_consumer_group(group_id, &host.image);
            }
        }
    }
    let mut next_coordinator = GroupCoordinator::new(config);
    for (key, value) in &host.log {
        next_coordinator.replay(key, value.as_deref()).expect("a decodable record");
    }
    host.in_flight_write = None;
    host.call(host.now, GroupCoordinator::close);
    assert!(
        host.pending_requests.is_empty(),
        "requests without a response: {:?}",
        host.pending_requests
    );
}

fuzz_target!(|data: &[u8]| run(Input(data)));
