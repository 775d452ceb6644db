//! The invariants of subscriptions and topic hashes (TH-n), checked over random operations.
//!
//! - TH-1: a topic hash depends on the topic's id and name, and for each partition on the multiset
//!   of its replicas' racks; not on the order of replicas, or on the deltas that built the image.
//! - TH-2: a different id, name, partition count or replica rack gives a different topic hash; only
//!   rack names with control characters can collide.
//! - TH-3: a metadata hash depends on the topic hashes in the order of names, not on the order in
//!   which they are given; swapping two topic hashes changes it.
//! - TH-4: after any reported changes, each cached topic hash matches the image.
//! - TH-5: unless a subscription was rolled back, hashes are cached only for topics that exist and
//!   have a subscribed group.
//! - TH-6: the index from topics to groups is the inverse of the index from groups to topics.
//! - TH-7: a heartbeat after a change either bumps the epoch by one and changes the hash, or
//!   changes neither.
//! - TH-8: after a heartbeat that refreshed, the metadata does not expire before the deadline.
//! - TH-9: after a bump was rolled back the metadata is expired, until the hash is recomputed.
//! - TH-10: the first refresh of a loaded group bumps the epoch only if the image has changed since
//!   its record was written.
//! - TH-11: the metadata hash is 0 if and only if none of the group's topics exists.
//! - TH-12: the metadata hash depends only on the image and the subscribed topic names.
//! - TH-13: a metadata update returns each group with a subscribed topic whose hash has changed.

use crate::driver::{Driver, StepOutcome, run};
use crate::operation::{GROUPS, TOPIC_NAMES, operations};
use crate::reference;
use crate::seed::cases;
use kafka_coordination::TopicName;
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::topic_hash::{
    GroupChange, GroupMetadata, MetadataHash, REFRESH_INTERVAL_MS, Subscriptions,
};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The metadata hash of a group, computed by the reference implementation.
fn reference_hash(driver: &Driver, group: &str) -> i64 {
    reference::metadata_hash(&driver.image, driver.topic_names(group))
}

proptest! {
    #![proptest_config(cases(256))]

    #[test]
    fn th_4_cached_hashes_match_the_image(operations in operations()) {
        run(&operations, |_, _, driver| {
            for (name, hash) in driver.subscriptions.topic_hashes() {
                prop_assert_eq!(Some(hash.as_i64()), reference::topic_hash(&driver.image, name));
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_5_hashes_are_cached_only_for_existing_subscribed_topics(operations in operations()) {
        run(&operations, |_, _, driver| {
            for (name, _) in driver.subscriptions.topic_hashes() {
                prop_assert!(driver.image.topic_by_name(name).is_some());
                let has_group = driver.subscriptions.groups(name).next().is_some();
                prop_assert!(has_group || driver.has_rolled_back, "{}", name);
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_6_the_topic_index_is_the_inverse_of_the_group_index(operations in operations()) {
        run(&operations, |_, _, driver| {
            for name in TOPIC_NAMES {
                let expected = GROUPS.iter().copied().filter(|group| driver.topic_names(group).any(|it| it == name));
                let groups: BTreeSet<_> = driver.subscriptions.groups(name).collect();
                prop_assert_eq!(groups, expected.collect::<BTreeSet<_>>());
                prop_assert_eq!(driver.subscriptions.groups(name).count(), driver.subscriptions.groups(name).collect::<BTreeSet<_>>().len());
            }
            for group in GROUPS {
                let topics: Vec<_> = driver.subscriptions.topics(group).map(TopicName::as_str).collect();
                let mut expected: Vec<_> = driver.topic_names(group).collect();
                reference::sort_names(&mut expected);
                prop_assert_eq!(topics, expected);
            }
            let subscribed = GROUPS.iter().filter(|group| driver.topic_names(group).next().is_some());
            prop_assert_eq!(driver.subscriptions.group_count(), subscribed.count());
            Ok(())
        })?;
    }

    #[test]
    fn th_7_a_heartbeat_changes_both_epoch_and_hash_or_neither(operations in operations()) {
        run(&operations, |before, outcome, driver| {
            let StepOutcome::Refreshed { group, change, update, write_failed: false } = outcome else { return Ok(()) };
            let Some(old) = before.groups.get(group) else { return Ok(()) };
            let new = driver.groups[group];
            // A new subscription bumps the epoch whatever the hash.
            let is_new_subscription = *change == GroupChange::Changed;
            if update.is_bump() {
                prop_assert_eq!(new.epoch(), old.epoch() + 1);
                prop_assert!(is_new_subscription || new.metadata_hash() != old.metadata_hash());
            } else {
                prop_assert_eq!((new.epoch(), new.metadata_hash()), (old.epoch(), old.metadata_hash()));
                prop_assert!(!is_new_subscription);
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_8_a_refresh_lasts_up_to_its_deadline(operations in operations()) {
        run(&operations, |_, outcome, driver| {
            let StepOutcome::Refreshed { group, write_failed: false, .. } = outcome else { return Ok(()) };
            let metadata = driver.groups[group];
            prop_assert!(!metadata.has_expired(driver.now()));
            let deadline = metadata.deadline().unwrap();
            prop_assert_eq!(deadline.at.millis_since(driver.now()), REFRESH_INTERVAL_MS);
            prop_assert!(!metadata.has_expired(deadline.at.saturating_add(-1)));
            prop_assert!(metadata.has_expired(deadline.at));
            Ok(())
        })?;
    }

    #[test]
    fn th_9_a_rolled_back_hash_is_expired_until_it_is_recomputed(operations in operations()) {
        run(&operations, |_, outcome, driver| {
            let StepOutcome::Refreshed { group, update, write_failed: true, .. } = outcome else { return Ok(()) };
            if !update.is_bump() {
                return Ok(());
            }
            let mut metadata = driver.groups[group];
            for now in [i64::MIN, 0, driver.now] {
                prop_assert!(metadata.has_expired(kafka_coordination::Monotonic::from_millis(now)));
            }
            // A leave that keeps the old hash does not cancel the pending refresh.
            for _ in 0..2 {
                metadata.commit(metadata.decide_leave(None).unwrap()).unwrap();
                prop_assert!(metadata.has_expired(driver.now()));
            }
            let hash = MetadataHash::from_i64(1);
            metadata.commit(metadata.decide_leave(Some(hash)).unwrap()).unwrap();
            prop_assert!(!metadata.has_expired(driver.now()));
            Ok(())
        })?;
    }

    #[test]
    fn th_10_a_loaded_group_bumps_only_if_the_image_changed(operations in operations()) {
        run(&operations, |before, outcome, driver| {
            // The state of a group's record, and whether its topics have changed since the write.
            let mut records = Vec::new();
            match outcome {
                StepOutcome::Refreshed { group, write_failed: false, .. } => {
                    records.push((*group, driver.groups[group], false));
                }
                // Groups without a pending refresh were up to date with the previous image.
                StepOutcome::ImageChanged { .. } => {
                    for (&group, &stored) in &before.groups {
                        if !stored.has_expired(before.now()) {
                            let has_changed = reference_hash(before, group) != reference_hash(driver, group);
                            records.push((group, stored, has_changed));
                        }
                    }
                }
                _ => {}
            }
            for (group, stored, has_changed) in records {
                let mut subscriptions = Subscriptions::new(1);
                subscriptions.subscribe(group, driver.topic_names(group));
                let loaded = GroupMetadata::new(stored.epoch(), stored.metadata_hash());
                prop_assert!(loaded.has_expired(driver.now()));
                let hash = subscriptions.metadata_hash(group, &driver.image);
                let update = loaded.decide_refresh(hash, GroupChange::Unchanged, driver.now()).unwrap();
                prop_assert_eq!(update.is_bump(), has_changed, "{}", group);
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_11_the_hash_is_0_if_and_only_if_no_topic_exists(operations in operations()) {
        run(&operations, |_, _, driver| {
            for group in GROUPS {
                let exists = driver.topic_names(group).any(|name| driver.image.topic_by_name(name).is_some());
                let hash = driver.subscriptions.metadata_hash(group, &driver.image);
                prop_assert_eq!(hash == MetadataHash::NONE, !exists);
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_12_the_hash_equals_the_reference(operations in operations()) {
        run(&operations, |_, outcome, driver| {
            if let StepOutcome::Refreshed { group, update, write_failed: false, .. } = outcome {
                prop_assert_eq!(update.metadata_hash().as_i64(), reference_hash(driver, group));
            }
            // A group that needs no refresh also has the reference hash.
            for (group, metadata) in &driver.groups {
                if !metadata.has_expired(driver.now()) {
                    prop_assert_eq!(metadata.metadata_hash().as_i64(), reference_hash(driver, group), "{}", group);
                }
            }
            Ok(())
        })?;
    }

    #[test]
    fn th_13_each_affected_group_is_returned_once(operations in operations()) {
        run(&operations, |before, outcome, driver| {
            let StepOutcome::ImageChanged { to_refresh } = outcome else { return Ok(()) };
            let distinct_groups: BTreeSet<&str> = to_refresh.iter().map(String::as_str).collect();
            prop_assert_eq!(distinct_groups.len(), to_refresh.len());
            for group in GROUPS {
                let mut topic_names = driver.topic_names(group);
                let differs = topic_names.any(|name| reference::topic_hash(&before.image, name) != reference::topic_hash(&driver.image, name));
                prop_assert!(!differs || distinct_groups.contains(group), "{} was not returned", group);
            }
            Ok(())
        })?;
    }
}
