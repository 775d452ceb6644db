//! The racks that a host's assignor sees.

use super::host::{Host, join_heartbeat};
use kafka_coordination::TopicId;
use kafka_coordination::group::assignor::{
    Assignor, AssignorError, GroupAssignment, GroupSpec, Racks, UniformAssignor,
};
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use std::sync::Arc;

/// The topic "a".
const TOPIC: TopicId = TopicId::from_u128(1);

/// Gives each member the partitions of the first topic that have a replica in its rack.
struct LocalOnly;

impl Assignor for LocalOnly {
    fn name(&self) -> &'static str {
        "local"
    }

    fn assign(&self, _: &GroupSpec<'_>) -> Result<GroupAssignment, AssignorError> {
        Err(AssignorError::Failed { reason: "it needs racks".into() })
    }

    fn assign_with_racks(
        &self,
        group: &GroupSpec<'_>,
        racks: &Racks<'_>,
    ) -> Result<GroupAssignment, AssignorError> {
        let is_local = |member, partition| {
            let mut replicas = racks.of_partition(group.topics[0].id, partition);
            replicas.any(|rack| Some(rack) == racks.of_member(member))
        };
        let local = |member| (0..2).filter(move |&it| is_local(member, it)).map(|it| (0, it));
        Ok(GroupAssignment::new((0..group.members.len()).map(local)))
    }
}

/// Lets a member join again, and returns the targets of all members in the order of their ids.
fn targets_after_join(host: &mut Host, member_id: &str, rack_id: Option<&str>) -> Vec<Vec<i32>> {
    host.consumer_heartbeat(&ConsumerHeartbeat { rack_id, ..join_heartbeat(member_id, &["a"]) });
    let members = host.group().members;
    members.iter().map(|member| member.target.iter().map(|it| it.partition).collect()).collect()
}

#[test]
fn an_assignor_follows_the_racks_of_members_replicas_and_brokers() {
    let mut host =
        Host::new(GroupConfig::default().with_consumer_assignors(vec![Arc::new(LocalOnly)]));
    host.apply(
        ImageDelta::new(2).register_broker(1, Some("east")).register_broker(2, Some("west")),
    );
    // They join in another order than that of their ids.
    targets_after_join(&mut host, "c", Some("east"));
    targets_after_join(&mut host, "a", Some("west"));
    assert_eq!(targets_after_join(&mut host, "b", None), [vec![], vec![], vec![0, 1]]);

    host.apply(ImageDelta::new(3).set_replicas(TOPIC, 1, &[2]));
    assert_eq!(targets_after_join(&mut host, "b", None), [vec![1], vec![], vec![0]]);

    host.apply(ImageDelta::new(4).register_broker(1, Some("west")));
    assert_eq!(targets_after_join(&mut host, "b", None), [vec![0, 1], vec![], vec![]]);
}

#[test]
fn a_static_member_that_restarts_in_another_rack_is_assigned_again() {
    let mut host =
        Host::new(GroupConfig::default().with_consumer_assignors(vec![Arc::new(LocalOnly)]));
    host.apply(ImageDelta::new(2).register_broker(1, Some("east")));
    let mut run = |member_id, rack_id| {
        let join = join_heartbeat(member_id, &["a"]);
        let join = ConsumerHeartbeat { instance_id: Some("i"), rack_id, ..join };
        host.consumer_heartbeat(&join);
        let group = host.group();
        host.consumer_heartbeat(&ConsumerHeartbeat { member_epoch: -2, ..join });
        (group.epoch, group.members[0].target.len())
    };
    let (epoch, partitions) = run("a", Some("west"));
    assert_eq!(partitions, 0);
    assert_eq!(run("b", Some("east")), (epoch + 1, 2));
    assert_eq!(run("c", Some("east")), (epoch + 1, 2));
    assert_eq!(run("d", None), (epoch + 2, 0));
}

#[test]
fn what_is_unknown_has_no_rack() {
    let mut delta = ImageDelta::new(1);
    delta
        .register_broker(1, Some("east"))
        .register_broker(2, None)
        .register_broker(3, Some("east"));
    delta.create_topic(TOPIC, "a").add_partition(TOPIC, 0, &[1, 2, 3, 4]);
    let mut image = ClusterImage::new();
    image.apply(&delta).unwrap();
    let racks = Racks::new(&[None, Some("west")], &image);
    assert_eq!([0, 1, 2].map(|it| racks.of_member(it)), [None, Some("west"), None]);
    assert!(format!("{racks:?}").contains("west"));
    assert_eq!(racks.of_partition(TOPIC, 0).collect::<Vec<_>>(), ["east", "east"]);
    for (topic, partition) in [(TOPIC, 1), (TOPIC, -1), (TopicId::from_u128(2), 0)] {
        assert_eq!(racks.of_partition(topic, partition).count(), 0);
    }
}

#[test]
fn racks_do_not_change_the_default_assignment() {
    let targets = |racks: [Option<&str>; 2]| {
        let config =
            GroupConfig::default().with_consumer_assignors(vec![Arc::new(UniformAssignor)]);
        assert!(format!("{config:?}").contains("uniform"));
        let mut host = Host::new(config);
        host.apply(ImageDelta::new(2).register_broker(1, Some("east")));
        targets_after_join(&mut host, "a", racks[0]);
        targets_after_join(&mut host, "b", racks[1])
    };
    assert_eq!(targets([Some("west"), Some("east")]), [[0], [1]]);
    assert_eq!(targets([None, None]), [[0], [1]]);
}
