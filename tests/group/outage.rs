//! The work that a coordinator still owes after the log has rejected writes. It is in flags, queues
//! and schedules that no record has, so a lost entry shows only much later.
//!
//! Each simulation ends with an [`Outage`] of a copy of its coordinator. The simulation's clients
//! are silent from then on. Writes then succeed again, and these must hold:
//!
//! - GW-1: after one expiration, no deleted topic has an offset.
//! - GW-2: the target of a consumer that stays becomes exactly the topics that it subscribes to.
//! - GW-3: after all retention times, only empty share groups are left, in memory and in the log.
//!   Each request has its response, and the next expiration is the only deadline.

use crate::WALL_CLOCK_LEAD_MS;
use crate::events::without_host_mistakes;
use crate::mixed_protocols::Record;
use crate::{seed, streams_host};
use bytes::Bytes;
use kafka_coordination::group::offsets::{
    Caller, CommitOffsets, OffsetToCommit, Producer, TransactionEnd,
};
use kafka_coordination::group::streams::{
    DescriptionEpochs, StreamsConfig, StreamsHeartbeat, StreamsSettings,
};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter, GroupOutput,
    GroupProtocol, GroupSettings, GroupWrite, GroupWriteKind, JoinGroup, ResolvedExpressions,
    TopicExpression,
};
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage as _, TopicView};
use kafka_coordination::{ErrorCode, Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use std::collections::BTreeSet;

const GROUPS: [&str; 2] = ["a", "b"];
/// No topic is created twice, so an offset's topic name tells whether its topic is deleted.
const TOPICS: [&str; 8] = ["t0", "t1", "t2", "t3", "t4", "t5", "t6", "t7"];
const REGEX: &str = "t[0-9]";
const MEMBER: &str = "survivor";
const PRODUCER: Producer = Producer { id: 1, epoch: 0 };
/// More than any timeout, and than the retention of offsets.
const EIGHT_DAYS_MS: i64 = 8 * 24 * 60 * 60 * 1_000;
const RETENTION_CHECK_INTERVAL_MS: i64 = 600_000;

#[derive(Clone, Copy, Debug)]
pub(crate) enum Step {
    /// The log rejects or appends the write in flight, whatever has caused it.
    Reject,
    Append,
    /// The log appends and commits all writes.
    Flush,
    /// Time passes, and then the timers fire.
    Wait(i64),
    Expire,
    CreateTopic,
    DeleteTopic,
    Commit {
        is_transactional: bool,
    },
    EndTransaction {
        is_committed: bool,
    },
    DeleteOffsets,
    DeleteGroup,
    JoinConsumer {
        by_regex: bool,
    },
    JoinStreams,
    JoinClassic,
    /// The consumer's next heartbeat, after the minimum time between two resolutions.
    Heartbeat,
    LeaveConsumer,
    LeaveStreams,
    Resolve {
        succeeds: bool,
    },
}

/// The group that the requests are for, the host, and the steps.
pub(crate) type Outage = (&'static str, MetadataHost, Vec<Step>);

/// How the host provides its metadata.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MetadataHost {
    /// The image's offset never rises, so only the count of created topics makes a resolution due.
    keeps_offset: bool,
    /// A resolution has the topics from the time of its request, not from that of its result.
    resolves_at_request: bool,
}

/// Lists of inputs that act on the same state.
const THEMES: &[&[Step]] = {
    use Step::{
        Commit, CreateTopic, DeleteGroup, EndTransaction, JoinConsumer, LeaveConsumer, Resolve,
        Wait,
    };
    &[
        &[CreateTopic, Step::DeleteTopic, Step::DeleteOffsets],
        &[CreateTopic, Step::DeleteTopic, DeleteGroup],
        &[CreateTopic, JoinConsumer { by_regex: true }, Resolve { succeeds: true }, LeaveConsumer],
        &[Commit { is_transactional: false }, Wait(EIGHT_DAYS_MS), DeleteGroup],
        &[
            Commit { is_transactional: true },
            EndTransaction { is_committed: true },
            EndTransaction { is_committed: false },
        ],
        &[JoinConsumer { by_regex: false }, LeaveConsumer, CreateTopic],
        &[
            JoinConsumer { by_regex: true },
            Resolve { succeeds: true },
            Resolve { succeeds: false },
            LeaveConsumer,
            Wait(10_001),
        ],
        &[Step::JoinStreams, Step::LeaveStreams, Wait(25_000)],
        &[Step::JoinClassic, Wait(25_000)],
    ]
};

pub(crate) fn outage() -> impl Strategy<Value = Outage> {
    let metadata = (prop::bool::weighted(0.7), any::<bool>()).prop_map(
        |(keeps_offset, resolves_at_request)| MetadataHost { keeps_offset, resolves_at_request },
    );
    (select(&GROUPS[..]), metadata, prop_oneof![mixed_steps(), repeated_rejections()])
}

/// A group with some state, and then several rejected writes that change it. Timers fire while
/// each write is in flight, and may take its work for done.
fn repeated_rejections() -> impl Strategy<Value = Vec<Step>> {
    use Step::{CreateTopic, DeleteGroup, DeleteOffsets, DeleteTopic, Expire, Heartbeat, Wait};
    const STAGE: Step = Step::Commit { is_transactional: true };
    const BY_NAME: Step = Step::JoinConsumer { by_regex: false };
    const RESOLVE: Step = Step::Resolve { succeeds: true };
    const RESOLVING: &[Step] =
        &[Step::JoinConsumer { by_regex: true }, RESOLVE, CreateTopic, Heartbeat];
    const STATES_AND_INPUTS: &[(&[Step], &[Step])] = &[
        (&[Step::Commit { is_transactional: false }], &[DeleteTopic, DeleteOffsets, DeleteGroup]),
        (&[BY_NAME], &[Step::LeaveConsumer, CreateTopic, Heartbeat, DeleteGroup]),
        (&[BY_NAME, Step::LeaveConsumer], &[DeleteGroup, BY_NAME, Step::JoinStreams]),
        (&[Step::JoinClassic, Wait(25_000)], &[Wait(25_000), DeleteGroup, BY_NAME]),
        (RESOLVING, &[STAGE, CreateTopic, RESOLVE]),
        (RESOLVING, &[RESOLVE, Step::LeaveConsumer, Heartbeat, Step::Resolve { succeeds: false }]),
    ];
    select(STATES_AND_INPUTS).prop_flat_map(|(state, inputs)| {
        let timers = vec(select(&[Expire, Expire, Wait(10_001)]), 0..4);
        // An input that seems unrelated can also clear the note of work that is owed.
        let unrelated = prop_oneof![1 => Just(Vec::new()), 2 => vec(select(THEMES.concat()), 1..5)];
        let round = (subsequence(inputs, 1..=3), unrelated, timers, Just(vec![Step::Reject]));
        vec(round, 2..4).prop_map(|rounds| {
            let rounds = rounds.into_iter().flat_map(<[_; 4]>::from).flatten();
            state.iter().flat_map(|&input| [input, Step::Flush]).chain(rounds).collect()
        })
    })
}

/// A few inputs whose writes succeed, and then rounds of inputs whose writes mostly fail. All are of
/// one or two themes, so that a chain of particular steps is likely.
fn mixed_steps() -> impl Strategy<Value = Vec<Step>> {
    use Step::{Append, Commit, Flush, Reject};
    let steps = subsequence(THEMES, 1..=2).prop_flat_map(|themes| {
        let inputs = vec(select([&themes.concat()[..], &[Step::Expire]].concat()), 1..5);
        let rounds = vec((inputs, select(&[Reject, Reject, Reject, Reject, Append, Flush])), 2..7);
        (any::<bool>(), vec(select(themes.concat()), 0..5), rounds)
    });
    steps.prop_map(|(has_offsets, before, rounds)| {
        let before =
            has_offsets.then_some(Commit { is_transactional: false }).into_iter().chain(before);
        let rounds =
            rounds.into_iter().flat_map(|(inputs, result)| inputs.into_iter().chain([result]));
        before.flat_map(|input| [input, Flush]).chain(rounds).collect()
    })
}

/// The group, its regexes, and the image and the time of the request.
type Resolution = (Box<str>, Vec<Box<str>>, ClusterImage, Timestamp);

/// A coordinator that has finished its load, with all that its host keeps.
#[derive(Clone)]
pub(crate) struct Host {
    coordinator: GroupCoordinator,
    image: ClusterImage,
    now: Monotonic,
    time: Timestamp,
    in_flight: Option<GroupWrite>,
    log_end_offset: i64,
    /// The keys whose last record outside of a transaction is no tombstone.
    live_keys: BTreeSet<Vec<u8>>,
    metadata: MetadataHost,
    resolutions: Vec<Resolution>,
    created_topics: usize,
    open_requests: BTreeSet<RequestId>,
    last_request: u64,
}

impl Host {
    /// `log` has an item for each log offset: the record, unless it belongs to a transaction.
    pub(crate) fn new<'a>(
        coordinator: &GroupCoordinator,
        image: &ClusterImage,
        (now, time): (i64, Timestamp),
        in_flight: Option<&GroupWrite>,
        log: impl ExactSizeIterator<Item = Option<&'a Record>>,
    ) -> Self {
        let mut host = Self {
            coordinator: coordinator.clone(),
            image: image.clone(),
            now: Monotonic::from_millis(now),
            time,
            in_flight: in_flight.cloned(),
            log_end_offset: log.len() as i64,
            live_keys: BTreeSet::new(),
            metadata: MetadataHost::default(),
            resolutions: Vec::new(),
            created_topics: 0,
            open_requests: BTreeSet::new(),
            last_request: u32::MAX.into(),
        };
        log.flatten().for_each(|(key, value)| host.store(key, value.is_some()));
        host
    }

    fn store(&mut self, key: &[u8], has_value: bool) {
        _ = if has_value { self.live_keys.insert(key.into()) } else { self.live_keys.remove(key) };
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let random = &mut SeededRandom::new(self.last_request);
        let env = &mut GroupEnv { now: self.now, time: self.time, image: &self.image, random };
        call(&mut self.coordinator, env);
        while let Some(output) = self.coordinator.poll() {
            match output {
                GroupOutput::Append(write) => assert_eq!(self.in_flight.replace(write), None),
                GroupOutput::Respond { request, .. } => _ = self.open_requests.remove(&request),
                GroupOutput::ResolveRegexes { group_id, regexes, .. } => {
                    self.resolutions.push((group_id, regexes, self.image.clone(), self.time));
                }
                // The share coordinators are silent too.
                _ => {}
            }
        }
        while self.coordinator.poll_description_event().is_some() {}
    }

    fn request(&mut self, send: impl FnOnce(&mut GroupCoordinator, RequestId, &mut GroupEnv<'_>)) {
        self.last_request += 1;
        let request = RequestId(self.last_request);
        self.open_requests.insert(request);
        self.call(|it, env| send(it, request, env));
    }

    fn change_image(&mut self, change: impl FnOnce(&mut ImageDelta)) {
        let mut delta =
            ImageDelta::new(self.image.offset() + i64::from(!self.metadata.keeps_offset));
        change(&mut delta);
        let changes = self.image.apply(&delta).unwrap();
        self.call(|it, env| it.image_changed(&changes, env));
    }

    /// Those of `TOPICS` that exist.
    fn topics(&self) -> Vec<(&'static str, TopicId)> {
        TOPICS.into_iter().filter_map(|it| Some((it, self.image.topic_by_name(it)?.id()))).collect()
    }

    /// Commits an offset of each topic.
    fn commit(&mut self, group_id: &str, is_transactional: bool) {
        let offsets = self.topics().into_iter().map(|(topic, topic_id)| {
            let (partition, offset, leader_epoch, metadata) = (0, 7, None, "");
            OffsetToCommit { topic, topic_id, partition, offset, leader_epoch, metadata }
        });
        let offsets = &offsets.collect::<Vec<_>>();
        let caller = Caller { version: 5, member_id: "", instance_id: None, epoch: -1 };
        let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
        if is_transactional {
            self.request(|it, id, env| it.stage_offsets(id, PRODUCER, &commit, env));
        } else {
            self.request(|it, id, env| it.commit_offsets(id, &commit, env));
        }
    }

    fn run(&mut self, group_id: &str, step: Step) {
        match step {
            Step::Reject => {
                let Some(write) = self.in_flight.take() else { return };
                let result = Err(ErrorCode::NotEnoughReplicas);
                self.call(|it, env| it.appended(write.id(), result, env));
            }
            Step::Append => {
                let Some(write) = self.in_flight.take() else { return };
                let base_offset = self.log_end_offset;
                self.log_end_offset += write.records().count().max(1) as i64;
                let records = write.records().filter(|_| write.kind() == GroupWriteKind::Plain);
                records.for_each(|(key, value)| self.store(key, value.is_some()));
                self.call(|it, env| it.appended(write.id(), Ok(base_offset), env));
            }
            Step::Flush => loop {
                self.run(group_id, Step::Append);
                let high_watermark = self.log_end_offset;
                self.call(|it, env| it.committed(high_watermark, env));
                if self.in_flight.is_none() {
                    break;
                }
            },
            Step::Wait(ms) => {
                self.now = self.now.saturating_add(ms);
                self.time = self.time.saturating_add(ms);
                while self.coordinator.next_deadline().is_some_and(|it| it <= self.now) {
                    self.call(GroupCoordinator::handle_timeout);
                }
            }
            Step::Expire => self.call(|it, env| it.inspect().sweep(env)),
            Step::CreateTopic => {
                let Some(name) = TOPICS.get(self.created_topics) else { return };
                self.created_topics += 1;
                let id = TopicId::from_u128(u128::MAX - self.created_topics as u128);
                self.change_image(|it| _ = it.create_topic(id, *name).add_partition(id, 0, &[1]));
            }
            Step::DeleteTopic => {
                let Some(&(_, id)) = self.topics().first() else { return };
                self.change_image(|delta| _ = delta.delete_topic(id));
            }
            Step::Commit { is_transactional } => self.commit(group_id, is_transactional),
            Step::EndTransaction { is_committed } => {
                let end = TransactionEnd { producer: PRODUCER, is_committed, coordinator_epoch: 0 };
                self.request(|it, id, env| it.end_transaction(id, &end, env));
            }
            Step::DeleteOffsets => {
                let partitions = TOPICS.map(|topic| (topic, 0));
                self.request(|it, id, env| it.delete_offsets(id, group_id, &partitions, env));
            }
            Step::DeleteGroup => self.request(|it, id, env| it.delete_groups(id, &[group_id], env)),
            Step::JoinConsumer { by_regex } => {
                let (topics, text) = if by_regex { (&[][..], REGEX) } else { (&TOPICS[..], "") };
                let join = ConsumerHeartbeat {
                    topics: Some(topics),
                    expression: Some(TopicExpression { text, compiles: true }),
                    owned: Some(&[]),
                    ..consumer_heartbeat(group_id, 0)
                };
                self.request(|it, id, env| it.consumer_heartbeat(id, &join, env));
            }
            Step::Heartbeat => {
                self.run(group_id, Step::Wait(10_001));
                self.send_heartbeat(group_id);
            }
            Step::LeaveConsumer => {
                let leave = consumer_heartbeat(group_id, -1);
                self.request(|it, id, env| it.consumer_heartbeat(id, &leave, env));
            }
            Step::JoinStreams => {
                let topology = streams_host::topology(1);
                let join = StreamsHeartbeat { group_id, ..streams_host::join(MEMBER, &topology) };
                self.request(|it, id, env| it.streams_heartbeat(id, &join, env));
            }
            Step::LeaveStreams => {
                let leave =
                    StreamsHeartbeat { group_id, ..streams_host::minimal_heartbeat(MEMBER, -1) };
                self.request(|it, id, env| it.streams_heartbeat(id, &leave, env));
            }
            Step::JoinClassic => {
                let join = JoinGroup {
                    // From version 4 on, the client only gets a pending member id.
                    version: 3 + (self.last_request % 2) as i16,
                    group_id,
                    member_id: "",
                    instance_id: None,
                    client_id: "client",
                    client_host: "host",
                    session_timeout_ms: 10_000,
                    rebalance_timeout_ms: 20_000,
                    protocol_type: "connect",
                    protocols: &[GroupProtocol { name: "eager", metadata: &Bytes::new() }],
                };
                self.request(|it, id, env| it.join(id, &join, env));
            }
            Step::Resolve { succeeds } => self.resolve(succeeds),
        }
    }

    fn resolve(&mut self, succeeds: bool) {
        let Some((group_id, regexes, image, time)) = self.resolutions.pop() else { return };
        let (image, started) = if self.metadata.resolves_at_request {
            (&image, time)
        } else {
            (&self.image, self.time)
        };
        let names: Vec<_> =
            TOPICS.into_iter().filter(|it| image.topic_by_name(it).is_some()).collect();
        let matching = |regex: &str| if regex == REGEX { &names[..] } else { &[] };
        let topics = &regexes.iter().map(|it| (&**it, matching(it))).collect::<Vec<_>>();
        let resolved = ResolvedExpressions { image_offset: image.offset(), started, topics };
        self.call(|it, env| it.resolved(&group_id, succeeds.then_some(&resolved), env));
    }

    /// Returns whether the group has the consumer.
    fn send_heartbeat(&mut self, group_id: &str) -> bool {
        let members = self.coordinator.inspect().consumer_members(group_id);
        let epoch =
            members.iter().find(|it| &*it.member_id == MEMBER).map(|it| it.assignment.epoch);
        // At epoch 0 only a part of its join is written, and a client would join again.
        let Some(epoch @ 1..) = epoch else { return false };
        let heartbeat = consumer_heartbeat(group_id, epoch);
        self.request(|it, id, env| it.consumer_heartbeat(id, &heartbeat, env));
        true
    }

    /// Runs the outage. A later input often redoes the work that a rollback has lost, so a copy
    /// recovers directly after each rejected write.
    pub(crate) fn survive(mut self, &(group_id, metadata, ref steps): &Outage) {
        self.metadata = metadata;
        // The simulation's own resolutions fail.
        for id in GROUPS {
            self.call(|it, env| it.resolved(id, None, env));
        }
        if self.coordinator.stats().all_groups > 0 {
            // The simulation has rejected writes too.
            self.clone().recover(group_id);
        }
        for &step in [Step::CreateTopic; 3].iter().chain(steps) {
            let is_rejection = matches!(step, Step::Reject) && self.in_flight.is_some();
            self.run(group_id, step);
            if is_rejection {
                self.clone().recover(group_id);
            }
        }
        self.recover(group_id);
    }

    fn recover(mut self, group_id: &str) {
        for step in [Step::Flush, Step::Expire, Step::Flush] {
            self.run(group_id, step);
        }
        let offsets = self.coordinator.inspect().offsets();
        for offset in offsets.committed.iter().chain(offsets.staged.iter().map(|(_, it)| it)) {
            let exists = self.image.topic_by_name(&offset.topic).is_some();
            assert!(exists || !TOPICS.contains(&&*offset.topic), "GW-1: {offset:?}");
        }
        self.check_target(group_id);
        self.check_all_expires();
    }

    /// GW-2. The heartbeats outlast the back-offs, and the minimum time between two resolutions.
    fn check_target(&mut self, group_id: &str) {
        for _ in 0..5 {
            self.run(group_id, Step::Resolve { succeeds: true });
            if !self.send_heartbeat(group_id) {
                return;
            }
            self.run(group_id, Step::Flush);
            self.run(group_id, Step::Wait(10_001));
        }
        let members = self.coordinator.inspect().consumer_members(group_id);
        let target = members.into_iter().find(|it| &*it.member_id == MEMBER).expect("GW-2").target;
        let target: BTreeSet<_> = target.iter().map(|it| it.topic_id).collect();
        assert_eq!(target, self.topics().into_iter().map(|(_, id)| id).collect(), "GW-2");
    }

    /// GW-3.
    fn check_all_expires(&mut self) {
        for id in GROUPS {
            self.run(id, Step::Resolve { succeeds: true });
            self.coordinator.configure(id, GroupSettings::default());
            self.coordinator.configure_streams(id, StreamsSettings::default());
            // The plugin has deleted the description that would keep a streams group.
            self.call(|it, env| {
                it.write_description_epochs(0, &[(id, DescriptionEpochs::NONE)], env);
            });
        }
        self.run("", Step::EndTransaction { is_committed: false });
        // A downgrade, the sessions, a rebalance and the retention each take one round.
        for step in [[Step::Flush, Step::Wait(EIGHT_DAYS_MS)]; 5].concat() {
            self.run("", step);
        }
        let topics: Vec<_> = self.image.topics().map(TopicView::id).collect();
        self.change_image(|delta| topics.into_iter().for_each(|id| _ = delta.delete_topic(id)));
        self.run("", Step::Flush);

        let filter = GroupFilter::default();
        for group in self.coordinator.list(&filter).unwrap() {
            assert_eq!((group.group_type, group.state), ("share", "Empty"), "GW-3: {group:?}");
        }
        let stats = self.coordinator.stats();
        let counts = [stats.members, stats.pending_members, stats.offsets, stats.pending_offsets];
        assert_eq!((counts, stats.pending_bytes), ([0; 4], 0), "GW-3");
        assert_eq!(self.coordinator.inspect().offsets().groups, [], "GW-3");
        assert_eq!(self.open_requests, BTreeSet::new(), "GW-3");
        let next_expiration = self.now.saturating_add(RETENTION_CHECK_INTERVAL_MS);
        assert_eq!(self.coordinator.next_deadline(), Some(next_expiration), "GW-3");
        if stats.all_groups == 0 {
            assert_eq!(self.live_keys, BTreeSet::new(), "GW-3");
            // No call shows the tables of subscriptions, resolutions and deleted topics.
            let dump = format!("{:?}", self.coordinator);
            for name in GROUPS.iter().chain(&TOPICS) {
                assert!(!dump.contains(&format!("{name:?}")), "GW-3: {name} is in {dump}");
            }
        }
    }
}

/// A heartbeat of `MEMBER` that changes nothing.
const fn consumer_heartbeat(group_id: &str, member_epoch: i32) -> ConsumerHeartbeat<'_> {
    ConsumerHeartbeat {
        group_id,
        member_id: MEMBER,
        member_epoch,
        instance_id: None,
        rack_id: None,
        rebalance_timeout_ms: 300_000,
        topics: None,
        expression: None,
        assignor: None,
        owned: None,
        client_id: "client",
        client_host: "host",
        version: 1,
    }
}

proptest! {
    #![proptest_config(seed::cases(1_000))]

    /// The simulations are slow, so most outages begin with a new group.
    #[test]
    fn a_coordinator_finishes_its_work_after_an_outage(
        outage in outage(),
        batch_max_bytes in prop_oneof![Just(1 << 20), 150..400_usize],
    ) {
        let config = GroupConfig::default().with_batch_max_bytes(batch_max_bytes);
        let groups = GroupCoordinator::new(config.with_streams_groups(StreamsConfig::default()));
        let clocks = (0, Timestamp::from_millis(WALL_CLOCK_LEAD_MS));
        let mut host = Host::new(&groups, &ClusterImage::new(), clocks, None, [].into_iter());
        host.call(|it, env| it.loaded_at(0, 0, env));
        without_host_mistakes(|| host.survive(&outage));
    }
}
