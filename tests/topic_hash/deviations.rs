//! Intentional deviations from Kafka in topic hashes and metadata refreshes.

use crate::coordinator::{Coordinator, ORDERS};
use kafka_coordination::Monotonic;
use kafka_coordination::TopicId;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, Partitions, TopicView};
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, MetadataHash, TopicHash, TopicHasher,
};

const NOW: Monotonic = Monotonic::from_millis(1_000);

/// Kafka misses the change and keeps the hash of the old racks, even across periodic refreshes.
#[test]
fn a_rack_change_alone_bumps_the_epoch() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    let changes: [fn(&mut ImageDelta); 5] = [
        |delta| _ = delta.register_broker(1, Some("eu-9")),
        |delta| _ = delta.register_broker(1, None),
        |delta| _ = delta.register_broker(1, Some("eu-1a")),
        |delta| _ = delta.unregister_broker(3),
        |delta| _ = delta.register_broker(3, Some("eu-1c")),
    ];
    for (index, change) in changes.into_iter().enumerate() {
        assert_eq!(coordinator.apply_delta(change), ["g"], "{index}");
        assert!(coordinator.heartbeat_bumps_epoch("g"), "{index}");
    }
    assert_eq!(coordinator.stored_hash("g"), -6_423_155_369_827_150_768, "the original hash");
}

/// If a delta changes a rack and another topic, Kafka notices only the change of that topic.
#[test]
fn a_rack_change_and_a_topic_change_in_one_delta_bump_both_groups() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    coordinator.subscribe("h", &["users"]);
    let refreshed = coordinator.apply_delta(|delta| {
        let users = TopicId::from_u128(5);
        delta
            .create_topic(users, "users")
            .add_partition(users, 0, &[7])
            .register_broker(1, Some("eu-9"));
    });
    assert_eq!(refreshed, ["g", "h"]);
    assert!(coordinator.heartbeat_bumps_epoch("g") && coordinator.heartbeat_bumps_epoch("h"));
}

/// Brokers are tracked in a 64-bit mask, in which ids 2, 66 and 130 share a bit.
#[test]
fn a_collision_in_the_broker_mask_causes_no_refresh() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    assert_eq!(
        coordinator.apply_delta(|delta| _ = delta.register_broker(66, Some("x"))),
        [] as [&str; 0]
    );
    assert_eq!(
        coordinator.apply_delta(|delta| _ = delta.register_broker(66, Some("y"))),
        [] as [&str; 0]
    );
    assert!(coordinator.cached_hash("orders").is_some());
    coordinator.apply_delta(|delta| _ = delta.set_replicas(ORDERS, 0, &[66]));
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.apply_delta(|delta| _ = delta.register_broker(66, Some("z"))), ["g"]);
}

/// A rack change also affects a topic whose hash is not cached.
#[test]
fn a_rack_change_refreshes_a_group_whose_topic_hash_is_not_cached() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    // A member leaves, which evicts the hash, and that write is rolled back.
    let (epoch, hash) = (coordinator.epoch("g"), coordinator.stored_hash("g"));
    coordinator.leave("g", &[]);
    coordinator.subscriptions.roll_back("g", ["orders"]);
    coordinator.metadata("g").load(epoch, MetadataHash::from_i64(hash));
    assert_eq!((coordinator.cached_hash("orders"), coordinator.heartbeat("g")), (None, None));
    assert_eq!(coordinator.apply_delta(|delta| _ = delta.register_broker(1, Some("eu-9"))), ["g"]);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
}

/// Kafka recomputes the unchanged hash with each heartbeat of a streams group.
#[test]
fn an_equal_hash_completes_a_refresh() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("streams", &["orders"]);
    assert_eq!(coordinator.report_isr_change(&["orders"]), ["streams"]);
    assert!(!coordinator.heartbeat("streams").unwrap().is_bump());
    assert_eq!(coordinator.heartbeat("streams"), None);
    assert_eq!(coordinator.subscriptions.computed_hashes(), 2);
}

/// Kafka removes a streams group before its topology, and leaks its topic subscriptions.
#[test]
fn a_removed_group_leaves_no_subscriptions() {
    let mut coordinator = Coordinator::with_orders();
    for topology_first in [false, true] {
        coordinator.subscribe("streams", &["orders", "streams-repartition"]);
        if topology_first {
            coordinator.subscriptions.subscribe::<&str>("streams", []);
        }
        coordinator.subscriptions.remove("streams");
        coordinator.subscriptions.subscribe::<&str>("streams", []);
        for topic in ["orders", "streams-repartition"] {
            assert_eq!(coordinator.subscriptions.groups(topic).count(), 0);
        }
        assert_eq!(
            (coordinator.cached_hash("orders"), coordinator.subscriptions.group_count()),
            (None, 0)
        );
        assert_eq!(coordinator.report_isr_change(&["orders"]), [] as [&str; 0]);
    }
}

/// The refresh of a streams group is rolled back, and a member leaves. The leave bumps the group to
/// the rolled-back epoch with the old hash, and Kafka treats the group as refreshed.
#[test]
fn a_rolled_back_refresh_is_still_due_after_a_leave() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("streams", &["orders"]);
    let (epoch, hash) = (coordinator.epoch("streams"), coordinator.stored_hash("streams"));
    coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1]));
    assert!(coordinator.heartbeat("streams").unwrap().is_bump());
    coordinator.metadata("streams").load(epoch, MetadataHash::from_i64(hash));
    let update = coordinator.groups["streams"].decide_leave(None).unwrap();
    coordinator.metadata("streams").commit(update).unwrap();
    assert_eq!(
        (coordinator.epoch("streams"), coordinator.stored_hash("streams")),
        (epoch + 1, hash)
    );
    assert!(coordinator.heartbeat_bumps_epoch("streams"), "the fourth partition is seen");
    assert_ne!(coordinator.stored_hash("streams"), hash);
}

/// A leave from a consumer group recomputes the hash, so no refresh is missed, as in Kafka.
#[test]
fn a_leave_that_computes_the_hash_completes_a_rolled_back_refresh() {
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let hash = MetadataHash::from_i64(5);
    group.commit(group.decide_refresh(hash, GroupChange::Unchanged, NOW).unwrap()).unwrap();
    group.load(1, MetadataHash::NONE);
    assert!(group.has_expired(NOW));
    group.commit(group.decide_leave(Some(hash)).unwrap()).unwrap();
    assert!(!group.has_expired(NOW));
}

struct PartitionsWithGap;

impl Partitions for PartitionsWithGap {
    fn count(&self) -> i32 {
        2
    }

    fn replicas(&self, partition: i32) -> Option<&[i32]> {
        (partition != 1).then_some(&[])
    }
}

/// Kafka fails to hash a topic with partitions 0 and 2.
#[test]
fn a_missing_partition_has_no_racks() {
    let (id, image) = (TopicId::from_u128(1), ClusterImage::new());
    let with_gap =
        TopicHasher::new().topic_hash(&image, TopicView::new(id, "foo", &PartitionsWithGap));
    let no_replicas = vec![Vec::<i32>::new(), Vec::new()];
    let without_gap: TopicHash =
        TopicHasher::new().topic_hash(&image, TopicView::new(id, "foo", &no_replicas));
    assert_eq!(with_gap, without_gap);
}
