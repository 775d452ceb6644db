//! A model of the committed state of several groups, which change their type, are deleted and are
//! created again while the log lags, rejects writes and is loaded.

use super::classic_client::join_request;
use super::host::{REQUEST, commit, join_heartbeat, subscription};
use crate::streams_host::{Record, config_without_delays, join, minimal_heartbeat, topology};
use kafka_coordination::group::streams::{DescriptionEpochs, StreamsHeartbeat};
use kafka_coordination::group::{
    ClassicGroupError, ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupFilter,
    GroupOutput, GroupProtocol, GroupWrite, JoinGroup,
};
use kafka_coordination::metadata::ClusterImage;
use kafka_coordination::{ErrorCode, Monotonic, SeededRandom, Timestamp};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::VecDeque;

const GROUPS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug)]
enum Step {
    /// A member sends this member epoch, which joins or leaves.
    ConsumerHeartbeat(i32),
    StreamsHeartbeat(i32),
    ClassicJoin,
    CommitOffset,
    /// This creates a missing group, and writes no record.
    CommitNoOffset,
    WriteStoredEpoch(i32),
    Delete,
    /// All sessions end, and empty groups expire.
    Expire,
    Append,
    Reject,
    /// The high watermark advances by one write.
    Commit,
    /// Another coordinator loads the committed part of the log.
    Load,
}

fn step() -> impl Strategy<Value = Step> {
    let epoch = || select(&[0, -1][..]);
    prop_oneof![
        6 => epoch().prop_map(Step::ConsumerHeartbeat),
        8 => epoch().prop_map(Step::StreamsHeartbeat),
        2 => Just(Step::ClassicJoin),
        2 => Just(Step::CommitOffset),
        2 => Just(Step::CommitNoOffset),
        4 => (-2..1).prop_map(Step::WriteStoredEpoch),
        5 => Just(Step::Delete),
        1 => Just(Step::Expire),
        8 => Just(Step::Append),
        2 => Just(Step::Reject),
        6 => Just(Step::Commit),
        1 => Just(Step::Load),
    ]
}

struct Model {
    coordinator: GroupCoordinator,
    image: ClusterImage,
    now: i64,
    in_flight: Option<GroupWrite>,
    log: Vec<Record>,
    high_watermark: usize,
    /// The end offsets of the writes that are appended and not committed.
    end_offsets: VecDeque<usize>,
}

fn with_env(image: &ClusterImage, now: i64, call: impl FnOnce(&mut GroupEnv<'_>)) {
    call(&mut GroupEnv {
        now: Monotonic::from_millis(now),
        time: Timestamp::from_millis(now),
        image,
        random: &mut SeededRandom::new(now.unsigned_abs()),
    });
}

/// A coordinator that has loaded `log`. Its batches are small, so that few operations share one.
fn load(log: &[Record], image: &ClusterImage, now: i64) -> GroupCoordinator {
    let config = GroupConfig::default().with_streams_groups(config_without_delays());
    let mut coordinator = GroupCoordinator::new(config.with_batch_max_bytes(600));
    for (key, value) in log {
        coordinator.replay(key, value.as_deref()).unwrap();
    }
    with_env(image, now, |env| coordinator.loaded_at(log.len() as i64, log.len() as i64, env));
    coordinator
}

impl Model {
    fn new() -> Self {
        let (image, now) = (ClusterImage::new(), 1_000_000);
        Self {
            coordinator: load(&[], &image, now),
            image,
            now,
            in_flight: None,
            log: Vec::new(),
            high_watermark: 0,
            end_offsets: VecDeque::new(),
        }
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        with_env(&self.image, self.now, |env| call(&mut self.coordinator, env));
        while let Some(output) = self.coordinator.poll() {
            if let GroupOutput::Append(write) = output {
                self.in_flight = Some(write);
            }
        }
    }

    fn apply(&mut self, step: Step, group_id: &str, member_id: &str) {
        self.now += 1;
        match step {
            Step::ConsumerHeartbeat(member_epoch) => {
                let heartbeat = ConsumerHeartbeat {
                    group_id,
                    member_epoch,
                    ..join_heartbeat(member_id, &["t"])
                };
                self.call(|it, env| it.consumer_heartbeat(REQUEST, &heartbeat, env));
            }
            Step::StreamsHeartbeat(epoch) => {
                let topology = topology(1);
                let heartbeat = match epoch {
                    0 => join(member_id, &topology),
                    _ => minimal_heartbeat(member_id, epoch),
                };
                let heartbeat = StreamsHeartbeat { group_id, ..heartbeat };
                self.call(|it, env| it.streams_heartbeat(REQUEST, &heartbeat, env));
            }
            Step::ClassicJoin => {
                let protocols =
                    [GroupProtocol { name: "range", metadata: &subscription(&["t"], &[]) }];
                let join = JoinGroup { group_id, ..join_request("i", &protocols) };
                self.call(|it, env| it.join(REQUEST, &join, env));
            }
            Step::CommitOffset => self.call(commit(group_id, [0])),
            Step::CommitNoOffset => self.call(commit(group_id, [])),
            Step::WriteStoredEpoch(stored) => {
                let epochs = [(group_id, DescriptionEpochs { stored, failed: -1 })];
                self.call(|it, env| it.write_description_epochs(0, &epochs, env));
            }
            Step::Delete => self.call(|it, env| it.delete_groups(REQUEST, &[group_id], env)),
            Step::Expire => {
                self.now += 600_000;
                while self.coordinator.next_deadline().is_some_and(|it| it.as_millis() <= self.now)
                {
                    self.call(GroupCoordinator::handle_timeout);
                }
            }
            Step::Append => {
                let Some(write) = self.in_flight.take() else { return };
                let offset = self.log.len() as i64;
                self.log.extend(write.records().map(|(key, it)| (key.into(), it.map(Into::into))));
                self.end_offsets.push_back(self.log.len());
                self.call(|it, env| it.appended(write.id(), Ok(offset), env));
            }
            Step::Reject => {
                let Some(write) = self.in_flight.take() else { return };
                self.call(|it, env| {
                    it.appended(write.id(), Err(ErrorCode::NotEnoughReplicas), env);
                });
            }
            Step::Commit => {
                let Some(offset) = self.end_offsets.pop_front() else { return };
                self.high_watermark = offset;
                self.call(|it, env| it.committed(offset as i64, env));
            }
            Step::Load => {
                self.in_flight = None;
                self.end_offsets.clear();
                self.log.truncate(self.high_watermark);
                self.coordinator = load(&self.log, &self.image, self.now);
                self.call(|_, _| {});
            }
        }
    }

    /// Compares the reads of each group with `list`, which scans all uncommitted changes, and with a
    /// load of the committed records.
    fn check(&self) {
        let loaded = load(&self.log[..self.high_watermark], &self.image, self.now);
        for id in GROUPS {
            let read = |it: &GroupCoordinator| {
                let consumer = it.describe_consumer_group(id, &self.image).ok();
                let members = it.describe_streams_group(id).ok().map(|it| it.members.len());
                (consumer, members, it.committed_topology_epochs(id))
            };
            assert_eq!(read(&self.coordinator), read(&loaded), "{id}");

            let groups = &self.coordinator;
            let described = match (groups.describe(id), read(groups).0) {
                (Ok(group), _) => Some(("classic", group.state().name())),
                (Err(ClassicGroupError::NoSuchGroup), _) => None,
                (_, Some(group)) => Some(("consumer", group.state.name())),
                (_, None) => {
                    Some(("streams", groups.describe_streams_group(id).unwrap().state.name()))
                }
            };
            let filter = GroupFilter::default();
            let listed = groups.list(&filter).unwrap().filter(|it| it.group_id == id);
            let listed: Vec<_> = listed.map(|it| (it.group_type, it.state)).collect();
            assert_eq!(described.as_slice(), listed, "{id}");
        }
    }
}

#[test]
fn a_deleted_group_exists_once_until_its_deletion_commits() {
    use Step::{Append, Commit, CommitNoOffset, ConsumerHeartbeat, Delete};
    let mut model = Model::new();
    let mut run = |group_id, steps: &[Step]| {
        for step in steps {
            model.apply(*step, group_id, "m");
            model.check();
        }
    };
    run("a", &[ConsumerHeartbeat(0), Append, Commit, ConsumerHeartbeat(-1), Append, Commit]);
    run("a", &[Delete, Append]);
    run("b", &[ConsumerHeartbeat(0), Append]);
    run("a", &[CommitNoOffset, Commit, Commit]);
}

proptest! {
    #![proptest_config(crate::seed::cases(128))]

    #[test]
    fn a_read_of_one_group_returns_exactly_its_committed_state(
        steps in vec((step(), select(&GROUPS[..]), select(&["m", "m", "m", "n"][..])), 1..100),
    ) {
        let mut model = Model::new();
        for (step, group_id, member_id) in steps {
            model.apply(step, group_id, member_id);
            model.check();
        }
    }
}
