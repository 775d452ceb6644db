//! A coordinator runs on a host's own metadata image, and gets changes that the host lists itself.

use crate::events::{host_mistakes, without_host_mistakes};
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, GroupCoordinator, GroupEnv, GroupOutput, GroupResponse,
    ResolvedExpressions, TopicExpression,
};
use kafka_coordination::metadata::{ImageChanges, MetadataImage, TopicView};
use kafka_coordination::{Monotonic, RequestId, SeededRandom, Timestamp, TopicId};
use std::collections::BTreeMap;

const FIRST: TopicId = TopicId::from_u128(1);
const SECOND: TopicId = TopicId::from_u128(2);
const BROKER: i32 = 1;
const REGEX: &str = "ev-.*";

#[derive(Clone, Default)]
struct Image {
    offset: i64,
    topics: BTreeMap<&'static str, (TopicId, Vec<[i32; 1]>)>,
    rack: Option<&'static str>,
}

impl MetadataImage for Image {
    fn offset(&self) -> i64 {
        self.offset
    }

    fn topic_by_id(&self, id: TopicId) -> Option<TopicView<'_>> {
        self.topics.keys().filter_map(|name| self.topic_by_name(name)).find(|it| it.id() == id)
    }

    fn topic_by_name(&self, name: &str) -> Option<TopicView<'_>> {
        let (name, (id, partitions)) = self.topics.get_key_value(name)?;
        Some(TopicView::new(*id, name, partitions))
    }

    fn rack(&self, broker: i32) -> Option<&str> {
        self.rack.filter(|_| broker == BROKER)
    }
}

/// A broker whose group has one member.
struct Host {
    groups: GroupCoordinator,
    image: Image,
    log: Vec<(Vec<u8>, Option<Vec<u8>>)>,
    now: i64,
    has_regex: bool,
    resolutions: usize,
    /// How many of the next resolutions fail.
    failing_resolutions: usize,
    /// Whether the test reports the result of a resolution itself.
    defers_resolution: bool,
    epoch: i32,
    assigned: Vec<(TopicId, i32)>,
}

impl Host {
    /// The member subscribes to "ev-0", by name or by `REGEX`, and gets its only partition.
    fn new(has_regex: bool, offset: i64) -> Self {
        let topics = [("ev-0", (FIRST, vec![[BROKER]]))].into();
        let mut host = Self {
            groups: GroupCoordinator::new(GroupConfig::default()),
            image: Image { offset, topics, rack: None },
            log: Vec::new(),
            now: 0,
            has_regex,
            resolutions: 0,
            failing_resolutions: 0,
            defers_resolution: false,
            epoch: 0,
            assigned: Vec::new(),
        };
        host.restart();
        host.run();
        assert_eq!(host.assigned, [(FIRST, 0)]);
        host
    }

    fn restart(&mut self) {
        self.groups = GroupCoordinator::new(GroupConfig::default());
        for (key, value) in &self.log {
            self.groups.replay(key, value.as_deref()).unwrap();
        }
        let end_offset = self.log.len() as i64;
        self.call(|groups, env| groups.loaded_at(end_offset, end_offset, env));
    }

    fn call(&mut self, call: impl FnOnce(&mut GroupCoordinator, &mut GroupEnv<'_>)) {
        let (now, time) = (Monotonic::from_millis(self.now), Timestamp::from_millis(self.now));
        let random = &mut SeededRandom::new(1);
        let env = &mut GroupEnv { now, time, image: &self.image, random };
        call(&mut self.groups, env);
        while let Some(output) = self.groups.poll() {
            match output {
                GroupOutput::Append(write) => {
                    self.groups.appended(write.id(), Ok(self.log.len() as i64), env);
                    let records = write.records();
                    self.log.extend(records.map(|(key, it)| (key.into(), it.map(Into::into))));
                    self.groups.committed(self.log.len() as i64, env);
                }
                GroupOutput::ResolveRegexes { .. } if self.defers_resolution => {
                    self.resolutions += 1;
                }
                GroupOutput::ResolveRegexes { group_id, .. } => {
                    let names: Vec<_> = self.image.topics.keys().copied().collect();
                    let (image_offset, topics) = (self.image.offset, &[(REGEX, &*names)]);
                    let resolved = ResolvedExpressions { image_offset, started: time, topics };
                    let resolved = Some(&resolved).filter(|_| self.failing_resolutions == 0);
                    self.groups.resolved(&group_id, resolved, env);
                    self.failing_resolutions = self.failing_resolutions.saturating_sub(1);
                    self.resolutions += 1;
                }
                GroupOutput::Respond {
                    response: GroupResponse::ConsumerGroupHeartbeat(response),
                    ..
                } => {
                    let response = response.unwrap();
                    self.epoch = response.member_epoch;
                    if let Some(partitions) = response.assignment {
                        self.assigned = partitions
                            .iter()
                            .map(|it| it.partition)
                            .map(|it| (it.topic_id, it.partition))
                            .collect();
                    }
                }
                GroupOutput::Respond { .. } => {}
                other => panic!("{other:?}"),
            }
        }
    }

    /// The member sends heartbeats for a minute.
    fn run(&mut self) {
        for _ in 0..12 {
            self.now += 5_000;
            while self.groups.next_deadline().is_some_and(|due| due.as_millis() <= self.now) {
                self.call(GroupCoordinator::handle_timeout);
            }
            let assigned = self.assigned.clone();
            let owned: Vec<_> =
                assigned.iter().map(|(id, it)| (*id, std::slice::from_ref(it))).collect();
            let regex = TopicExpression { text: REGEX, compiles: true };
            let heartbeat = ConsumerHeartbeat {
                group_id: "g",
                member_id: "m",
                member_epoch: self.epoch,
                instance_id: None,
                rack_id: None,
                rebalance_timeout_ms: 300_000,
                topics: Some(if self.has_regex { &[] } else { &["ev-0"] }),
                expression: self.has_regex.then_some(regex),
                assignor: None,
                owned: Some(&owned),
                client_id: "c",
                client_host: "h",
                version: 1,
            };
            self.call(|groups, env| groups.consumer_heartbeat(RequestId(0), &heartbeat, env));
        }
    }

    /// Creates or replaces a topic, reports that, and lets the member react.
    fn put_topic(&mut self, name: &'static str, id: TopicId, partitions: usize) {
        let before = self.image.topics.insert(name, (id, vec![[BROKER]; partitions]));
        self.report(&ImageChanges::new([(name, before.map(|it| it.0), Some(id))], &[]));
    }

    fn report(&mut self, changes: &ImageChanges) {
        self.call(|groups, env| groups.image_changed(changes, env));
        self.run();
    }

    fn commit_offset(&mut self) {
        let offsets = &[OffsetToCommit {
            topic: "ev-0",
            topic_id: FIRST,
            partition: 0,
            offset: 7,
            leader_epoch: None,
            metadata: "",
        }];
        let caller = Caller { version: 9, member_id: "m", instance_id: None, epoch: self.epoch };
        let commit = CommitOffsets { group_id: "g", caller, retention_ms: None, offsets };
        self.call(|groups, env| groups.commit_offsets(RequestId(0), &commit, env));
    }
}

#[test]
fn an_added_partition_is_assigned_and_the_offsets_stay() {
    without_host_mistakes(|| {
        let mut host = Host::new(false, 0);
        host.commit_offset();
        host.put_topic("ev-0", FIRST, 2);
        assert_eq!(host.assigned, [(FIRST, 0), (FIRST, 1)]);
        assert!(host.groups.has_offsets("g"));
    });
}

#[test]
fn an_added_partition_is_assigned_although_a_heartbeat_had_the_previous_image() {
    let mut host = Host::new(false, 0);
    let previous = host.image.clone();
    host.image.offset += 1;
    host.image.topics.insert("ev-0", (FIRST, vec![[BROKER]; 2]));
    let changes = ImageChanges::new([("ev-0", Some(FIRST), Some(FIRST))], &[]);
    host.call(|groups, env| groups.image_changed(&changes, env));
    let current = std::mem::replace(&mut host.image, previous);
    host.run();
    host.image = current;
    host.run();
    assert_eq!(host.assigned, [(FIRST, 0), (FIRST, 1)]);
}

#[test]
fn a_changed_rack_causes_a_rebalance() {
    without_host_mistakes(|| {
        let mut host = Host::new(false, 0);
        let epoch = host.epoch;
        host.image.rack = Some("east");
        host.report(&ImageChanges::new([], &[BROKER]));
        assert_eq!(host.epoch, epoch + 1);
    });
}

#[test]
fn a_topic_that_is_created_again_is_assigned_without_its_old_offsets() {
    without_host_mistakes(|| {
        let mut host = Host::new(false, 0);
        host.commit_offset();
        assert!(host.groups.has_offsets("g"));
        host.put_topic("ev-0", SECOND, 1);
        assert_eq!(host.assigned, [(SECOND, 0)]);
        assert!(!host.groups.has_offsets("g"));
    });
}

#[test]
fn empty_changes_are_no_report_of_a_new_partition() {
    let mut host = Host::new(false, 0);
    host.image.topics.insert("ev-0", (FIRST, vec![[BROKER]; 2]));
    let ((), mut mistakes) = host_mistakes(|| host.report(&ImageChanges::default()));
    mistakes.dedup();
    assert_eq!(mistakes, ["GroupCoordinator::image_changed"]);
}

#[test]
fn changes_are_sorted_and_have_no_duplicates() {
    let kinds = |id| [(None, Some(id)), (Some(id), Some(id)), (Some(id), None), (None, None)];
    let topics = [SECOND, FIRST, SECOND].into_iter().flat_map(kinds);
    let changes = ImageChanges::new(topics.map(|(before, after)| ("t", before, after)), &[2, 1, 2]);
    for topics in [changes.created(), changes.changed(), changes.deleted()] {
        assert_eq!(topics.iter().map(|it| it.id).collect::<Vec<_>>(), [FIRST, SECOND]);
    }
    assert_eq!(changes.racks(), [1, 2]);
}

#[test]
fn a_regex_gets_a_created_topic_by_one_resolution_whatever_the_offset_is() {
    for (restarts, offset) in [(false, 51), (false, 50), (false, 49), (true, 50), (true, 1)] {
        let mut host = Host::new(true, 50);
        if restarts {
            host.image.offset = 0;
            host.restart();
            host.run();
        }
        host.image.offset = offset;
        host.put_topic("ev-1", SECOND, 1);
        assert_eq!(host.assigned, [(FIRST, 0), (SECOND, 0)], "{offset}");
        host.put_topic("ev-1", SECOND, 2);
        assert_eq!(host.resolutions, 2, "{offset}");
    }
}

#[test]
fn a_failed_resolution_of_a_created_topic_is_repeated_at_a_constant_offset() {
    let mut host = Host::new(true, 0);
    host.failing_resolutions = 1;
    host.put_topic("ev-1", SECOND, 1);
    assert_eq!((host.assigned, host.resolutions), (vec![(FIRST, 0), (SECOND, 0)], 3));
}

#[test]
fn a_topic_that_is_created_during_a_resolution_causes_another_unless_the_offset_shows_it() {
    for (offset, resolutions) in [(0, 3), (1, 2)] {
        let mut host = Host::new(true, 0);
        host.defers_resolution = true;
        host.put_topic("ev-1", SECOND, 1);
        host.image.offset = offset;
        host.put_topic("ev-2", TopicId::from_u128(3), 1);
        host.defers_resolution = false;
        host.call(|groups, env| {
            let (started, topics) = (env.time, &[(REGEX, &["ev-0", "ev-1", "ev-2"][..])]);
            let resolved = ResolvedExpressions { image_offset: offset, started, topics };
            groups.resolved("g", Some(&resolved), env);
        });
        host.run();
        assert_eq!((host.assigned.len(), host.resolutions), (3, resolutions));
    }
}

#[test]
fn a_load_finds_a_new_topic_only_by_a_higher_offset() {
    for (offset, partitions) in [(51, 2), (50, 1)] {
        let mut host = Host::new(true, 50);
        host.image.topics.insert("ev-1", (SECOND, vec![[BROKER]]));
        host.image.offset = offset;
        host.restart();
        host.run();
        assert_eq!(host.assigned.len(), partitions);
    }
}
