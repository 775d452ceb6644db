//! Heartbeats of the consumer protocol that change nothing, and offset commits of members, in
//! coordinators with 1,000 to 1,000,000 groups.

use criterion::Criterion;
use kafka_coordination::RequestId;
use kafka_coordination::TopicId;
use kafka_coordination::group::offsets::{Caller, CommitOffsets, OffsetsAnswer};
use kafka_coordination::group::{ConsumerHeartbeat, GroupResponse};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use std::hint::black_box;

use crate::classic::{Host, group_id, member_id};
use crate::heartbeats::{INTERVAL_MS, measure_heartbeats};
use crate::offsets::{MULTI_PARTITION_GROUPS, offsets_to_commit};
use crate::timing::{is_measuring, measure};

/// The client id and host of all clients.
const CLIENT_ID_AND_HOST: (&str, &str) = ("consumer", "/10.0.0.1");

fn send_heartbeat(host: &mut Host, heartbeat: &ConsumerHeartbeat<'_>) -> i32 {
    let mut epoch = 0;
    host.call(
        |groups, env| groups.consumer_heartbeat(RequestId(1), heartbeat, env),
        |response| {
            if let GroupResponse::ConsumerGroupHeartbeat(response) = black_box(response) {
                epoch = response.expect("the heartbeat is accepted").member_epoch;
            }
        },
    );
    epoch
}

fn commit(host: &mut Host, commit: &CommitOffsets<'_>) {
    host.call(
        |groups, env| groups.commit_offsets(RequestId(1), commit, env),
        |response| {
            assert!(matches!(response, GroupResponse::Offsets(OffsetsAnswer::Commit(Ok(_)))));
        },
    );
}

/// Returns the next group index. A large stride defeats the CPU cache.
pub(crate) fn next_index(cursor: &mut usize, groups: usize) -> usize {
    *cursor = (*cursor + 611_953) % groups;
    *cursor
}

pub(crate) fn bench(criterion: &mut Criterion) {
    let mut image = ClusterImage::new();
    let orders = TopicId::from_u128(1);
    let mut delta = ImageDelta::new(1);
    delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
    image.apply(&delta).expect("it is new");
    for count in [1_000, 100_000, 1_000_000] {
        let name = format!("consumer/heartbeat/{count}");
        let commits = [1, 10, 100].map(|size| (size, format!("consumer/commit of {size}/{count}")));
        let is_selected = is_measuring(&name) || commits.iter().any(|(_, name)| is_measuring(name));
        if !is_selected && count > 1_000 {
            continue;
        }
        let ids: Vec<_> = (0..count).map(|group| (group_id(group), member_id(group, 0))).collect();
        let heartbeat = |group: usize, member_epoch| ConsumerHeartbeat {
            group_id: &ids[group].0,
            member_id: &ids[group].1,
            member_epoch,
            instance_id: None,
            rack_id: None,
            rebalance_timeout_ms: -1,
            topics: None,
            expression: None,
            assignor: None,
            owned: None,
            client_id: CLIENT_ID_AND_HOST.0,
            client_host: CLIENT_ID_AND_HOST.1,
            version: 1,
        };
        let mut host = Host::empty(image.clone());
        let epochs = (0..count).map(|group| {
            let join_request = ConsumerHeartbeat {
                rebalance_timeout_ms: 300_000,
                topics: Some(&["orders"]),
                owned: Some(&[]),
                ..heartbeat(group, 0)
            };
            send_heartbeat(&mut host, &join_request)
        });
        let epochs: Vec<i32> = epochs.collect();
        measure_heartbeats(criterion, &name, count, INTERVAL_MS, |group, ms| {
            host.advance(ms);
            _ = send_heartbeat(&mut host, &heartbeat(group, epochs[group]));
        });
        let mut cursor = 0;
        for (size, name) in commits {
            let (offsets, active_groups) =
                (&*offsets_to_commit(size), if size == 1 { count } else { MULTI_PARTITION_GROUPS });
            let request = |group: usize| {
                let ((group_id, member_id), epoch) = (&ids[group], epochs[group]);
                let caller = Caller { version: 9, member_id, instance_id: None, epoch };
                CommitOffsets { group_id, caller, retention_ms: None, offsets: black_box(offsets) }
            };
            (0..active_groups).for_each(|group| commit(&mut host, &request(group)));
            measure(criterion, &name, || {
                commit(&mut host, &request(next_index(&mut cursor, active_groups)));
            });
        }
    }
}
