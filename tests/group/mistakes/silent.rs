//! The mistakes that the crate cannot see have the effects that the page of `group` lists.

use super::{Consumer, Host, ORDERS, warnings};
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetToCommit};
use kafka_coordination::group::{GroupConfig, GroupCoordinator, GroupResponse};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::topic_hash::{GroupChange, GroupMetadata, MetadataHash, Subscriptions};
use kafka_coordination::{Monotonic, RequestId};

#[test]
fn without_the_replay_committed_offsets_are_lost() {
    let offset = OffsetToCommit {
        topic: "orders",
        topic_id: ORDERS,
        partition: 0,
        offset: 7,
        leader_epoch: None,
        metadata: "",
    };
    let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
    let commit = CommitOffsets { group_id: "g", caller, retention_ms: None, offsets: &[offset] };
    for replays in [true, false] {
        let mut host = Host::new(None);
        host.call(|groups, env| groups.commit_offsets(RequestId(0), &commit, env));
        let logged = warnings(|| {
            host.groups = GroupCoordinator::new(GroupConfig::default());
            for (key, value) in host.log.iter().filter(|_| replays) {
                host.groups.replay(key, value.as_deref()).unwrap();
            }
            let end_offset = host.log.len() as i64;
            host.call(|groups, env| groups.loaded_at(end_offset, end_offset, env));
        });
        assert_eq!((host.groups.has_offsets("g"), logged), (replays, Vec::new()));
    }
}

#[test]
fn without_close_a_former_coordinator_keeps_its_members() {
    for closes in [true, false] {
        let (mut host, consumers) = (Host::new(None), &mut [Consumer::default()]);
        host.run(consumers, 10_000);
        if closes {
            host.call(GroupCoordinator::close);
        }
        host.ms = consumers[0].sends_at;
        assert_eq!(warnings(|| consumers[0].send(&mut host)), [""; 0]);
        let is_accepted = host.responses == [(RequestId(0), GroupResponse::Heartbeat(Ok(())))];
        assert_eq!(is_accepted, !closes);
    }
}

#[test]
fn without_any_call_for_topic_hashes_a_new_partition_causes_no_rebalance() {
    for omitted in ["", "subscribe", "on_image_changes", "request_refresh", "commit"] {
        let now = Monotonic::from_millis(0);
        let (mut image, mut subscriptions) = (ClusterImage::new(), Subscriptions::new(7));
        let mut group = GroupMetadata::new(1, MetadataHash::NONE);
        let mut epochs = Vec::new();
        let logged = warnings(|| {
            if omitted != "subscribe" {
                subscriptions.subscribe("g", ["orders"]);
            }
            for partition in 0..2 {
                let mut delta = ImageDelta::new(1 + i64::from(partition));
                if partition == 0 {
                    delta.create_topic(ORDERS, "orders");
                }
                let changes = image.apply(delta.add_partition(ORDERS, partition, &[1])).unwrap();
                let is_affected = omitted != "on_image_changes"
                    && subscriptions.on_image_changes(&changes, &image).len() > 0;
                if is_affected && omitted != "request_refresh" {
                    group.request_refresh();
                }
                if group.has_expired(now) {
                    let hash = subscriptions.metadata_hash("g", &image);
                    let update = group.decide_refresh(hash, GroupChange::Unchanged, now).unwrap();
                    if omitted != "commit" {
                        group.commit(update).unwrap();
                    }
                }
                epochs.push(group.epoch());
            }
        });
        assert_eq!((epochs[1] > epochs[0], logged), (omitted.is_empty(), Vec::new()), "{omitted}");
    }
}
