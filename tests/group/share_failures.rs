//! Calls of a share group that fail for some of their partitions, with a real share coordinator.

use crate::share_group_host::{Host, heartbeat};
use crate::share_host::ShareHost;
use kafka_coordination::broker::{ShareState, ShareStateOperation, ShareStateRequest};
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use kafka_coordination::group::{GroupConfig, GroupResponse};
use kafka_coordination::{ErrorCode, RequestId, TopicId, TopicIdPartition};

const REQUEST: RequestId = RequestId(1);
const UNAVAILABLE: ErrorCode = ErrorCode::CoordinatorNotAvailable;
/// How long the persister retries before it reports that a coordinator is not available.
const OUTAGE_MS: i64 = 30_000;

/// The coordinators of the group "g" and of its state, with two partitions of the topic "a".
struct Coordinators {
    host: Host,
    shares: ShareHost,
}

impl Coordinators {
    fn new() -> Self {
        let config = GroupConfig::default().with_share_groups(ShareGroupConfig::default());
        let (mut host, mut shares) = (Host::new(config), ShareHost::new(<_>::default()));
        host.add_partitions(1, "a", 2);
        shares.image = host.image.clone();
        Self { host, shares }
    }

    fn send(
        &mut self,
        operation: ShareStateOperation,
        partition: (TopicIdPartition, ShareState),
    ) -> Result<ShareState, ErrorCode> {
        let request =
            ShareStateRequest { operation, group_id: "g".into(), partitions: vec![partition] };
        self.shares.handle(RequestId(0), &request);
        self.shares.responses.pop().unwrap().1.partitions.remove(0).1
    }

    /// Runs the emitted calls. Those for the partitions in `down` fail.
    fn complete(&mut self, down: &[i32]) {
        for call in core::mem::take(&mut self.host.calls) {
            let ShareStateRequest { operation, partitions, .. } = call.request().clone();
            let results = partitions.into_iter().map(|it| {
                if down.contains(&it.0.partition) {
                    Err(UNAVAILABLE)
                } else {
                    self.send(operation, it)
                }
            });
            let result = call.complete(results.collect::<Vec<_>>());
            self.host.run(|shard, env| shard.share_state_completed(result, env));
        }
    }

    fn complete_after_outage(&mut self, down: &[i32]) {
        self.host.now += OUTAGE_MS;
        self.complete(down);
    }

    /// Returns how many partitions the member has.
    fn join(&mut self, member: &str, topics: &[&str]) -> usize {
        let join = ShareHeartbeat { topics: Some(topics), ..heartbeat("g", member, 0) };
        self.host.heartbeat(&join).unwrap().assignment.unwrap().len()
    }

    fn start_offsets(&mut self) -> [i64; 2] {
        [0, 1].map(|index| {
            let partition = (TopicIdPartition::new(TopicId::from_u128(1), index), <_>::default());
            self.send(ShareStateOperation::ReadSummary, partition).unwrap().start_offset
        })
    }

    fn alter(&mut self, offsets: &[(i32, i64)]) {
        self.host.run(|it, env| it.alter_share_offsets(REQUEST, "g", &[("a", offsets)], env));
    }

    /// The errors of the partitions in the last response.
    fn errors(&mut self) -> Vec<ErrorCode> {
        match self.host.responses.pop() {
            Some((_, GroupResponse::ShareGroupOffsets(Ok(topics)))) => {
                topics[0].partitions.iter().map(|it| it.error).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Kafka 4.5 ignores an initialization that has the stored state epoch, and reports success.
#[test]
fn each_reset_of_offsets_has_a_higher_state_epoch_also_after_a_load() {
    let (mut group, mut last_epoch) = (Coordinators::new(), 0);
    for offset in [100, 50, 70] {
        group.alter(&[(0, offset), (1, offset)]);
        let epoch = group.host.calls[0].request().partitions[0].1.state_epoch;
        assert!(epoch > last_epoch, "{epoch} for the offset {offset}");
        last_epoch = epoch;
        group.complete(&[]);
        assert_eq!(
            (group.errors(), group.start_offsets()),
            (vec![ErrorCode::None; 2], [offset; 2])
        );
        if offset == 50 {
            group.host.reload(group.host.records.clone());
            group.host.run(|_, _| {});
        }
    }
    assert_eq!(group.join("m", &["a"]), 2);
    group.complete(&[]);
    assert_eq!(group.start_offsets(), [70; 2]);
}

#[test]
fn no_offset_is_reported_as_altered_that_a_heartbeat_resets() {
    let mut group = Coordinators::new();
    group.alter(&[(0, 5), (1, 5), (2, 5)]);
    group.complete_after_outage(&[1]);
    assert_eq!(group.errors(), [UNAVAILABLE, UNAVAILABLE, ErrorCode::UnknownTopicOrPartition]);
    group.join("m", &["a"]);
    group.complete(&[]);
    assert_eq!(group.start_offsets(), [-1, -1]);
}

#[test]
fn offsets_that_are_altered_again_after_a_failure_survive_a_heartbeat() {
    let mut group = Coordinators::new();
    for down in [&[1][..], &[]] {
        group.alter(&[(0, 5), (1, 6)]);
        group.complete_after_outage(down);
    }
    assert_eq!(group.errors(), [ErrorCode::None; 2]);
    group.host.now += OUTAGE_MS;
    assert_eq!(group.join("m", &["a"]), 2);
    group.complete(&[]);
    assert_eq!(group.start_offsets(), [5, 6]);
}

#[test]
fn a_group_that_is_deleted_after_a_failed_initialization_leaves_no_state_to_fence_the_next() {
    let mut group = Coordinators::new();
    // The state gets a higher epoch than the next group reaches.
    let members = ["m0", "m1", "m2"];
    for member in members {
        group.join(member, &["other"]);
    }
    group.join("m0", &["a"]);
    group.complete_after_outage(&[1]);
    for member in members {
        group.host.heartbeat(&heartbeat("g", member, -1)).unwrap();
    }
    group.host.run(|it, env| it.coordinator().delete_groups(REQUEST, &["g"], env));
    group.complete(&[]);
    let deleted = GroupResponse::DeleteGroups(vec![("g".into(), Ok(()))]);
    assert_eq!(group.host.responses.pop(), Some((REQUEST, deleted)));
    assert_eq!(group.shares.shard.stats().share_partitions, 0);

    group.join("m", &["a"]);
    group.complete(&[]);
    group.host.now += 5_000;
    assert_eq!(group.join("m", &["a"]), 2);
}

#[test]
fn offsets_that_are_deleted_after_a_failed_initialization_start_with_the_reset() {
    let mut group = Coordinators::new();
    group.join("m", &["a"]);
    group.complete(&[]);
    group.host.add_partitions(1, "a", 2);
    group.shares.image = group.host.image.clone();
    group.join("m", &["a"]);
    group.complete_after_outage(&[3]);
    group.host.heartbeat(&heartbeat("g", "m", -1)).unwrap();
    group.host.run(|it, env| it.delete_share_offsets(REQUEST, "g", &["a"], env));
    group.complete(&[]);
    let left = group.shares.shard.stats().share_partitions;

    group.join("m", &["a"]);
    group.complete(&[]);
    assert_eq!((group.start_offsets(), left), ([-1, -1], 0));
}

/// In a new cluster all partitions fail, until the topic of share state exists.
#[test]
fn the_first_heartbeat_after_an_outage_retries_the_initialization_with_the_reset() {
    for down in [&[1][..], &[0, 1]] {
        let mut group = Coordinators::new();
        group.join("m", &["a"]);
        group.complete_after_outage(down);
        group.join("m", &["a"]);
        group.complete(&[]);
        assert_eq!(group.join("m", &["a"]), 2);
        assert_eq!(group.start_offsets(), [-1, -1]);
    }
}

#[test]
fn an_initialization_that_is_refused_at_once_is_retried_after_the_interval() {
    let mut group = Coordinators::new();
    group.join("m", &["a"]);
    group.complete(&[0, 1]);
    for (after_ms, calls) in [(29_999, 0), (1, 1)] {
        group.host.now += after_ms;
        group.join("m", &["a"]);
        assert_eq!(group.host.calls.len(), calls);
    }
}

#[test]
fn a_partition_whose_state_cannot_be_read_is_described_with_its_error() {
    let mut group = Coordinators::new();
    group.join("m", &["a"]);
    group.complete(&[]);
    group.host.run(|it, env| it.describe_share_offsets(REQUEST, "g", None, env));
    group.complete_after_outage(&[1]);
    assert_eq!(group.errors(), [ErrorCode::None, UNAVAILABLE]);
}
