//! When a group refreshes its metadata hash, and when that bumps the group epoch.

use crate::coordinator::{Coordinator, ORDERS, PAYMENTS};
use crate::events::host_mistakes;
use kafka_coordination::TopicName;
use kafka_coordination::metadata::{ClusterImage, ImageDelta, MetadataImage};
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, GroupMetadataError, GroupUpdate, MetadataHash, REFRESH_INTERVAL_MS,
    RefreshDeadline,
};
use kafka_coordination::{Monotonic, TopicId};

const NO_GROUPS: [&str; 0] = [];

fn at_ms(ms: i64) -> Monotonic {
    Monotonic::from_millis(ms)
}

/// Returns a group at epoch 5 that refreshed at time 0.
fn refreshed_group() -> GroupMetadata {
    let mut group = GroupMetadata::new(4, MetadataHash::NONE);
    let update =
        group.decide_refresh(MetadataHash::from_i64(1), GroupChange::Unchanged, at_ms(0)).unwrap();
    group.commit(update).unwrap();
    group
}

#[test]
fn metadata_expires_at_the_deadline_or_below_its_epoch() {
    let group = refreshed_group();
    let deadline = RefreshDeadline { at: at_ms(REFRESH_INTERVAL_MS), epoch: 5 };
    assert_eq!(group.deadline(), Some(deadline));
    assert!(!group.has_expired(at_ms(0)));
    assert!(!group.has_expired(at_ms(REFRESH_INTERVAL_MS - 1)));
    assert!(group.has_expired(at_ms(REFRESH_INTERVAL_MS)));
    assert!(!group.has_expired(at_ms(-1_000_000)), "a clock that went back");

    let mut rolled_back = group;
    rolled_back.load(4, MetadataHash::NONE);
    assert!(rolled_back.has_expired(at_ms(0)));
    let mut at_later_epoch = group;
    at_later_epoch.load(6, MetadataHash::NONE);
    assert!(!at_later_epoch.has_expired(at_ms(0)));
    let mut requested = group;
    requested.request_refresh();
    assert_eq!((requested.has_expired(at_ms(0)), requested.deadline()), (true, None));
}

#[test]
fn the_metadata_of_a_new_group_is_always_expired() {
    let group = GroupMetadata::new(1, MetadataHash::NONE);
    for now in [i64::MIN, -1, 0, 1, i64::MAX] {
        assert!(group.has_expired(at_ms(now)));
    }
}

#[test]
fn refresh_state_is_exported_and_imported() {
    let mut group = refreshed_group();
    for is_refresh_rolled_back in [false, true] {
        if is_refresh_rolled_back {
            group.load(4, MetadataHash::NONE);
            // A leave that keeps the hash bumps the group to the epoch of the rolled-back write.
            group.commit(group.decide_leave(None).unwrap()).unwrap();
        }
        let state = group.export();
        assert_eq!((state.epoch, state.is_refresh_lost), (5, is_refresh_rolled_back));
        let imported = GroupMetadata::from(state);
        assert_eq!(
            (imported.export(), imported.has_expired(at_ms(0))),
            (state, is_refresh_rolled_back)
        );
    }
}

#[test]
fn a_group_update_takes_effect_when_it_is_committed() {
    let mut group = GroupMetadata::new(1, MetadataHash::NONE);
    let before = group;
    let update =
        group.decide_refresh(MetadataHash::from_i64(9), GroupChange::Unchanged, at_ms(7)).unwrap();
    assert_eq!((update.is_bump(), update.epoch(), update.metadata_hash().as_i64()), (true, 2, 9));
    assert_eq!(group, before, "dropping it is an abort");
    group.commit(update).unwrap();
    assert_eq!((group.epoch(), group.metadata_hash().as_i64()), (2, 9));
    let superseded = GroupMetadataError::Superseded { expected: 1, actual: 2 };
    let after = group;
    assert_eq!(group.commit(update), Err(superseded));
    assert_eq!(group, after, "a rejected call changes nothing");
}

/// The cluster metadata changes while the group's record is being written.
#[test]
fn a_refresh_requested_before_the_commit_is_still_due() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.load_group("g", 1, 0, &["orders"]);
    let update = coordinator.decide_refresh("g", GroupChange::Unchanged);
    assert_eq!(coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1])), ["g"]);
    coordinator.metadata("g").commit(update).unwrap();
    assert!(
        coordinator.heartbeat_bumps_epoch("g"),
        "the committed hash covers only three partitions"
    );
}

/// A topic is created and deleted again while the group's record is being written.
#[test]
fn a_refresh_is_due_again_if_an_earlier_update_is_committed_after_it() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders", "payments"]);
    let hash = coordinator.stored_hash("g");
    coordinator.create_topic(PAYMENTS, "payments", &[&[1]]);
    let update = coordinator.decide_refresh("g", GroupChange::Unchanged);
    coordinator.apply_delta(|delta| _ = delta.delete_topic(PAYMENTS));
    assert!(!coordinator.heartbeat_bumps_epoch("g"), "the stored hash is right again");
    coordinator.metadata("g").commit(update).unwrap();
    assert!(coordinator.heartbeat_bumps_epoch("g"), "the committed hash covers the deleted topic");
    assert_eq!(coordinator.stored_hash("g"), hash);
}

#[test]
fn a_join_and_a_leave_each_bump_the_epoch_and_update_the_hash() {
    let mut coordinator = Coordinator::with_orders();
    assert_eq!(
        (coordinator.subscribe("g", &["orders"]), coordinator.stored_hash("g")),
        (2, -6_423_155_369_827_150_768)
    );
    assert_eq!(coordinator.cached_hash("orders"), Some(coordinator.topic_hash("orders")));
    assert!(!coordinator.heartbeat_bumps_epoch("g"));

    assert_eq!((coordinator.leave("g", &[]), coordinator.stored_hash("g")), (3, 0));
    assert_eq!(coordinator.cached_hash("orders"), None);
    assert_eq!(coordinator.subscriptions.groups("orders").collect::<Vec<_>>(), NO_GROUPS);
    assert!(
        !coordinator.heartbeat_bumps_epoch("g"),
        "the deadline is unchanged, so the group does not refresh"
    );

    assert_eq!(coordinator.subscribe("g", &["orders"]), 4, "two reasons, one bump");
}

#[test]
fn a_leave_keeps_the_deadline_and_may_keep_the_hash() {
    let mut group = refreshed_group();
    let deadline = group.deadline();
    let update = group.decide_leave(None).unwrap();
    assert_eq!((update.epoch(), update.metadata_hash().as_i64()), (6, 1));
    group.commit(update).unwrap();
    assert_eq!(group.deadline(), deadline);
    let update = group.decide_leave(Some(MetadataHash::from_i64(2))).unwrap();
    group.commit(update).unwrap();
    assert_eq!((group.epoch(), group.metadata_hash().as_i64(), group.deadline()), (7, 2, deadline));
    group.request_refresh();
    group.commit(group.decide_leave(None).unwrap()).unwrap();
    assert_eq!(group.deadline(), None, "a leave does not complete a requested refresh");
}

#[test]
fn added_partitions_bump_once_and_reset_the_deadline() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.load_group("g", 10, -6_423_155_369_827_150_768, &["orders"]);
    assert!(!coordinator.heartbeat_bumps_epoch("g"));
    coordinator.now += 5_000;
    coordinator.apply_delta(|delta| {
        for partition in 3..6 {
            delta.add_partition(ORDERS, partition, &[1, 2]);
        }
    });
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    let deadline = coordinator.groups["g"].deadline().unwrap();
    assert_eq!(
        (coordinator.epoch("g"), deadline.epoch, deadline.at),
        (11, 11, at_ms(6_000 + REFRESH_INTERVAL_MS))
    );
    coordinator.advance_by_refresh_interval();
    let update = coordinator.heartbeat("g").unwrap();
    assert!(!update.is_bump(), "nothing changed in 24 days");
}

#[test]
fn a_refresh_is_retried_with_the_same_result_after_a_failed_write() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.load_group("g", 10, 0, &["orders"]);
    coordinator.advance_by_refresh_interval();
    let first = coordinator.heartbeat("g").unwrap();
    assert!(first.is_bump());
    coordinator.metadata("g").load(10, MetadataHash::NONE);
    let second = coordinator.heartbeat("g").unwrap();
    assert_eq!((first.epoch(), first.metadata_hash()), (second.epoch(), second.metadata_hash()));
    assert!(!coordinator.heartbeat_bumps_epoch("g"));
}

#[test]
fn a_subscription_is_rolled_back_with_its_write() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.create_topic(PAYMENTS, "payments", &[&[1]]);
    coordinator.subscribe("g", &["orders"]);
    let (epoch, hash) = (coordinator.epoch("g"), coordinator.stored_hash("g"));
    coordinator.subscribe("g", &["payments"]);
    assert_eq!(coordinator.cached_hash("orders"), None);

    coordinator.subscriptions.roll_back("g", ["orders"]);
    coordinator.metadata("g").load(epoch, MetadataHash::from_i64(hash));
    assert_eq!(
        coordinator.subscriptions.topics("g").map(TopicName::as_str).collect::<Vec<_>>(),
        ["orders"]
    );
    assert!(coordinator.cached_hash("payments").is_some(), "the member will try again");
    assert_eq!(
        coordinator.apply_delta(|delta| _ = delta.add_partition(PAYMENTS, 1, &[1])),
        NO_GROUPS,
        "but no group subscribes to it"
    );
    assert_eq!(coordinator.cached_hash("payments"), None, "a change evicts the unused hash");
    assert!(!coordinator.heartbeat_bumps_epoch("g"));

    coordinator.subscribe("new", &["payments"]);
    coordinator.subscriptions.roll_back::<&str>("new", []);
    assert_eq!(coordinator.subscriptions.groups("payments").collect::<Vec<_>>(), NO_GROUPS);
    assert!(coordinator.cached_hash("payments").is_some());
}

/// The groups subscribe to {a, b}, {b, c}, {d}, {e} and {f}. Topic b is updated, d is deleted and e
/// is created.
#[test]
fn only_groups_on_changed_topics_are_refreshed() {
    let mut coordinator = Coordinator::new();
    for (id, name) in (10..).zip(["a", "b", "c", "d", "f"]) {
        coordinator.create_topic(TopicId::from_u128(id), name, &[&[1]]);
    }
    for (group, topics) in
        [("1", &["a", "b"][..]), ("2", &["b", "c"]), ("3", &["d"]), ("4", &["e"]), ("5", &["f"])]
    {
        coordinator.subscribe(group, topics);
    }
    let refreshed = coordinator.apply_delta(|delta| {
        delta.add_partition(TopicId::from_u128(11), 1, &[2]);
        delta.delete_topic(TopicId::from_u128(13)).create_topic(TopicId::from_u128(20), "e");
    });
    assert_eq!(refreshed, ["1", "2", "3", "4"]);
    let expired =
        coordinator.groups.iter().filter(|(_, group)| group.has_expired(coordinator.now()));
    assert_eq!(expired.map(|(id, _)| id.as_str()).collect::<Vec<_>>(), ["1", "2", "3", "4"]);
    assert_eq!(coordinator.apply_delta(|_| {}), NO_GROUPS);
    assert_eq!(
        coordinator.report_isr_change(&["a", "a", "b"]),
        ["1", "2"],
        "each group is returned once"
    );
}

#[test]
fn replicas_that_move_within_their_racks_change_nothing() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.apply_delta(|delta| _ = delta.register_broker(4, Some("eu-1a")));
    coordinator.subscribe("g", &["orders"]);
    let neutral_changes: [fn(&mut ImageDelta); 3] = [
        |delta| _ = delta.set_replicas(ORDERS, 0, &[2, 1]),
        |delta| _ = delta.set_replicas(ORDERS, 0, &[4, 2]),
        |delta| _ = delta.register_broker(5, Some("eu-9")),
    ];
    for change in neutral_changes {
        coordinator.apply_delta(change);
        assert!(!coordinator.heartbeat_bumps_epoch("g"));
    }
    let hash_changes: [fn(&mut ImageDelta); 5] = [
        |delta| _ = delta.set_replicas(ORDERS, 0, &[3, 2]),
        |delta| _ = delta.set_replicas(ORDERS, 0, &[3, 2, 1]),
        |delta| _ = delta.set_replicas(ORDERS, 0, &[3]),
        // Two partitions are swapped.
        |delta| _ = delta.set_replicas(ORDERS, 1, &[3, 1]).set_replicas(ORDERS, 2, &[2, 3]),
        |delta| _ = delta.register_broker(3, None),
    ];
    for (index, change) in hash_changes.into_iter().enumerate() {
        coordinator.apply_delta(change);
        assert!(coordinator.heartbeat_bumps_epoch("g"), "{index}");
    }
}

#[test]
fn missed_changes_refresh_all_groups() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    coordinator.subscribe("h", &["missing"]);
    let mut delta = ImageDelta::new(50);
    delta.add_partition(ORDERS, 3, &[1]).register_broker(1, Some("moved"));
    coordinator.image.apply(&delta).unwrap();
    let mut refreshed: Vec<_> =
        coordinator.subscriptions.refresh_all(&coordinator.image).map(String::from).collect();
    refreshed.sort();
    assert_eq!(refreshed, ["g", "h"]);
    coordinator.metadata("g").request_refresh();
    coordinator.metadata("h").request_refresh();
    assert!(coordinator.heartbeat_bumps_epoch("g") && !coordinator.heartbeat_bumps_epoch("h"));
    assert_eq!(coordinator.cached_hash("orders"), Some(coordinator.topic_hash("orders")));
}

/// The hash that stands for an image which may lack a change of the group's topics.
const RESERVED: i64 = i64::MIN;

/// Refreshes a group as a thread does that still holds `image`. Returns whether that is a bump.
fn refresh_from(
    coordinator: &mut Coordinator,
    group: &str,
    change: GroupChange,
    image: &ClusterImage,
) -> bool {
    let current = std::mem::replace(&mut coordinator.image, image.clone());
    let update = coordinator.decide_refresh(group, change);
    coordinator.metadata(group).commit(update).unwrap();
    coordinator.image = current;
    update.is_bump()
}

/// Otherwise the group would store the old hash for 25 days, or store the hash that the other group
/// has cached together with the old partitions, for good.
#[test]
fn a_heartbeat_with_the_previous_image_leaves_the_refresh_due() {
    for is_cached_by_other in [false, true] {
        for change in [GroupChange::Unchanged, GroupChange::Changed] {
            let mut coordinator = Coordinator::with_orders();
            coordinator.subscribe("g", &["orders"]);
            coordinator.subscribe("other", &["orders"]);
            let previous = coordinator.image.clone();
            coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1]));
            if is_cached_by_other {
                assert!(coordinator.heartbeat_bumps_epoch("other"));
            }
            let is_bump = refresh_from(&mut coordinator, "g", change, &previous);
            assert_eq!(is_bump, change == GroupChange::Changed);
            assert!(coordinator.heartbeat_bumps_epoch("g"));
        }
    }
}

#[test]
fn a_hash_from_an_image_that_is_not_reported_yet_is_not_used_for_an_older_one() {
    let mut coordinator = Coordinator::with_orders();
    let mut ahead = coordinator.image.clone();
    ahead.apply(ImageDelta::new(ahead.offset() + 1).add_partition(ORDERS, 3, &[1])).unwrap();
    coordinator.load_group("other", 1, 0, &["orders"]);
    assert!(refresh_from(&mut coordinator, "other", GroupChange::Changed, &ahead));
    coordinator.subscribe("g", &["orders"]);
    assert_eq!(coordinator.stored_hash("g"), RESERVED);
    coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1]));
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert!(!coordinator.heartbeat_bumps_epoch("other"));
}

/// The cached hash is from an image in which the replicas have left the broker.
#[test]
fn a_rack_change_reaches_a_topic_that_was_cached_from_a_newer_image() {
    let mut coordinator = Coordinator::new();
    coordinator.create_topic(ORDERS, "orders", &[&[1]]);
    coordinator.subscribe("g", &["orders"]);
    coordinator.subscribe("other", &["orders"]);
    let mut ahead = coordinator.image.clone();
    ahead.apply(ImageDelta::new(ahead.offset() + 1).register_broker(1, Some("moved"))).unwrap();
    ahead.apply(ImageDelta::new(ahead.offset() + 1).set_replicas(ORDERS, 0, &[2])).unwrap();
    refresh_from(&mut coordinator, "other", GroupChange::Changed, &ahead);
    coordinator.apply_delta(|delta| _ = delta.register_broker(1, Some("moved")));
    let (subscriptions, image) = (&mut coordinator.subscriptions, &coordinator.image);
    let hash = subscriptions.metadata_hash("g", image);
    assert_eq!(hash.as_i64(), RESERVED);
}

#[test]
fn an_offset_that_goes_back_is_a_mistake_unless_its_update_was_queued_before_a_full_refresh() {
    let image = |offset| {
        let mut image = ClusterImage::new();
        image.apply(&ImageDelta::new(offset)).unwrap();
        image
    };
    let subscriptions = &mut Coordinator::new().subscriptions;
    for (refreshed, updates, mistakes) in [(20, [19, 20, 20], 0), (5, [6, 2, 3], 1)] {
        _ = subscriptions.refresh_all(&image(refreshed));
        let update = |offset| _ = subscriptions.on_metadata_update([], &[], &image(offset));
        assert_eq!(host_mistakes(|| updates.map(update)).1.len(), mistakes, "{updates:?}");
    }
}

#[test]
fn a_host_whose_images_always_lag_still_rebalances() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    coordinator.apply_delta(|delta| _ = delta.add_partition(ORDERS, 3, &[1]));
    let previous = coordinator.image.clone();
    coordinator.create_topic(PAYMENTS, "payments", &[&[1]]);
    assert!(refresh_from(&mut coordinator, "g", GroupChange::Unchanged, &previous));
    assert_eq!(coordinator.heartbeat("g").filter(GroupUpdate::is_bump), None);
}

/// A host commits the update of a resolved regex only if it is a bump, and no refresh is due then.
#[test]
fn a_regex_that_is_resolved_with_an_outdated_image_is_not_lost() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &[]);
    let previous = coordinator.image.clone();
    coordinator.create_topic(PAYMENTS, "payments", &[&[1]]);
    coordinator.subscriptions.subscribe("g", ["orders", "payments"]);
    assert!(refresh_from(&mut coordinator, "g", GroupChange::Unchanged, &previous));
    assert!(coordinator.heartbeat_bumps_epoch("g"));
}

/// A shard that still has the previous image gets the reserved hash, and nothing is cached.
#[test]
fn an_older_image_is_not_cached() {
    let mut coordinator = Coordinator::with_orders();
    coordinator.subscribe("g", &["orders"]);
    let (older, older_hash) = (coordinator.image.clone(), coordinator.stored_hash("g"));
    coordinator.apply_delta(|delta| {
        _ = delta.add_partition(ORDERS, 3, &[1]).register_broker(1, Some("moved"));
    });
    let from_older_image = coordinator.subscriptions.metadata_hash("g", &older);
    assert_eq!(from_older_image.as_i64(), RESERVED);
    assert_eq!(coordinator.cached_hash("orders"), None);
    assert!(coordinator.heartbeat_bumps_epoch("g"));
    assert_eq!(coordinator.cached_hash("orders"), Some(coordinator.topic_hash("orders")));
    assert_ne!(coordinator.stored_hash("g"), older_hash);
}

#[cfg(feature = "serde")]
#[test]
fn stored_metadata_stays_readable() {
    let mut group = refreshed_group();
    group.load(4, MetadataHash::from_i64(-7));
    crate::serde_check::assert_serde_format(&group.export(), include_str!("metadata.json"));
    let new = GroupMetadata::new(1, MetadataHash::NONE).export();
    let json =
        r#"{"V1": {"epoch": 1, "metadata_hash": 0, "deadline": null, "is_refresh_lost": false}}"#;
    crate::serde_check::assert_serde_format(&new, json);
}
