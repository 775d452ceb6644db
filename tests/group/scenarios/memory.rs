//! `GroupStats::bytes` is an upper estimate of heap usage, for every kind of state.

use super::host::{GROUP, Host, REQUEST, SESSION_TIMEOUT_MS, commit, join_heartbeat};
use super::requests::{as_strs, names, offset};
use crate::heap::freed_bytes;
use bytes::Bytes;
use kafka_coordination::group::offsets::OffsetToCommit;
use kafka_coordination::group::streams::{StreamsConfig, StreamsSettings};
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig, GroupSettings};

/// Returns the estimate, and the heap bytes that the coordinator frees when it is dropped.
fn measure(populate: impl FnOnce(&mut Host)) -> (u64, u64) {
    let mut host = Host::new(GroupConfig::default());
    populate(&mut host);
    let estimate = host.coordinator.stats().bytes;
    (estimate, freed_bytes(host.coordinator))
}

fn assert_estimate(what: &str, populate: impl Fn(&mut Host, usize)) {
    for is_reloaded in [false, true] {
        let (estimate, heap) = measure(|host| {
            (0..200).for_each(|index| populate(host, index));
            if is_reloaded {
                host.reload();
            }
        });
        let is_close = heap <= estimate && estimate < 4 * heap + 20_000;
        assert!(is_close, "{what}, reloaded {is_reloaded}: {estimate} bytes for {heap}");
    }
}

#[test]
fn offsets_take_no_more_than_the_estimate() {
    let metadata = "m".repeat(1_000);
    assert_estimate("groups", |host, index| {
        host.commit_offsets(&index.to_string(), None, &[offset("a", 0)]);
    });
    assert_estimate("long names", |host, index| {
        let name = format!("{metadata}{index}");
        host.commit_offsets(&name, None, &[offset(&name, 0), offset("a", 0)]);
    });
    assert_estimate("long ids without offsets", |host, index| {
        host.commit_offsets(&format!("{index:5000}"), None, &[]);
    });
    assert_estimate("metadata", |host, index| {
        let offset = OffsetToCommit { metadata: &metadata, ..offset("a", index as i32) };
        host.commit_offsets(GROUP, None, &[offset]);
    });
    assert_estimate("transactions", |host, index| {
        host.commit_offsets(GROUP, Some(index as i64), &[offset("a", 0), offset("b", 5_000)]);
    });
    assert_estimate("uncommitted writes", |host, _| {
        host.advances_high_watermark = false;
        host.commit_offsets(
            GROUP,
            None,
            &[0, 1, 2, 3, 4, 5].map(|partition| offset("a", partition)),
        );
    });
}

#[test]
fn classic_groups_take_no_more_than_the_estimate() {
    assert_estimate("pending member ids", |host, index| {
        host.join_classic(&(index % 10).to_string(), None, &Bytes::new());
    });
    assert_estimate("metadata in a large request", |host, index| {
        let request = Bytes::from(vec![0; 100_000]);
        host.join_classic(GROUP, Some(&index.to_string()), &request.slice(..1_000));
    });
    assert_estimate("assignments", |host, index| {
        if index == 0 {
            host.join("i", &as_strs(&names("t", 1_000)), &[]);
            host.advance(3_000);
            host.sync("i", &[("a", &vec![0; 50_000])]);
        }
    });
}

#[test]
fn consumer_groups_take_no_more_than_the_estimate() {
    assert_estimate("groups", |host, index| {
        host.join_consumer(&index.to_string(), "m", &["a"]);
    });
    assert_estimate("topics of their own", |host, index| {
        host.join_consumer(GROUP, &index.to_string(), &as_strs(&names(&index.to_string(), 5)));
    });
    assert_estimate("partitions", |host, index| {
        if index == 0 {
            host.create_topic("wide", 900);
        }
        host.join_consumer(&(index % 20).to_string(), &(index % 40).to_string(), &["wide"]);
    });
    assert_estimate("regular expressions", |host, index| {
        let regex = format!("{index}.*");
        host.join_with_regex(GROUP, &index.to_string(), &regex);
        host.resolve_regexes(GROUP, &[(&regex, &as_strs(&names(&regex, 10)))]);
    });
    assert_estimate("members whose leaving is not committed", |host, index| {
        host.advances_high_watermark = false;
        host.join_consumer(GROUP, "m", &as_strs(&names(&index.to_string(), 20)));
        host.consumer_heartbeat(&ConsumerHeartbeat {
            member_epoch: -1,
            ..join_heartbeat("m", &[])
        });
    });
}

#[test]
fn the_estimate_does_not_drift_as_groups_come_and_go() {
    let mut host = Host::new(GroupConfig::default());
    let mut round = |writes_fail: bool| {
        host.join("i", &["a"], &[]);
        host.advance(3_000);
        host.sync("i", &[("a", &[0, 1])]);
        host.commit_offsets("offsets", None, &[offset("a", 0), offset("b", 2_000)]);
        host.writes_until_failure = if writes_fail { 0 } else { usize::MAX };
        host.join_consumer(GROUP, "m", &["a", "b"]);
        host.join_with_regex(GROUP, "n", "a.*");
        host.resolve_regexes(GROUP, &[("a.*", &["a"])]);
        host.call(|it, env| it.delete_groups(REQUEST, &["offsets"], env));
        host.writes_until_failure = usize::MAX;
        host.advance(20 * SESSION_TIMEOUT_MS);
        host.call(|it, env| it.delete_groups(REQUEST, &["offsets", GROUP], env));
        host.advance(600_000);
        let stats = host.coordinator.stats();
        assert_eq!((stats.all_groups, stats.members, stats.offsets), (0, 0, 0));
        stats.bytes
    };
    let bytes: Vec<u64> = (0..8).map(|index| round(index % 2 == 0)).collect();
    assert_eq!(bytes[2..4], bytes[6..], "{bytes:?}");
}

#[test]
fn sparse_partition_indexes_allocate_no_capacity_for_the_gaps() {
    let offsets: Vec<_> = (0..1_000).map(|page| offset("a", page * 1_024)).collect();
    let (_, heap) = measure(|host| _ = host.commit_offsets(GROUP, None, &offsets));
    assert!(heap < 400_000, "{heap} bytes");
}

#[test]
fn the_end_of_a_load_frees_the_spare_capacity_for_offsets() {
    let mut host = Host::new(GroupConfig::default());
    host.call(commit(GROUP, 0..2_000));
    host.replay(GroupConfig::default());
    let before = host.coordinator.stats().bytes;
    host.call(|it, env| it.loaded_at(0, 0, env));
    assert!(host.coordinator.stats().bytes < before);
}

/// Asserts that the memory that the estimate leaves out is small after a burst.
#[track_caller]
fn assert_released(burst: impl FnOnce(&mut Host)) {
    let (estimate, heap) = measure(burst);
    assert!(heap < estimate + 400_000, "{estimate} bytes for {heap}");
}

#[test]
fn removed_config_overrides_release_their_memory() {
    assert_released(|host| {
        *host = Host::new(GroupConfig::default().with_streams_groups(StreamsConfig::default()));
        let group_ids = names("g", 20_000);
        for timeout_ms in [Some(50_000), None] {
            let (mut consumer, mut streams) =
                (GroupSettings::default(), StreamsSettings::default());
            consumer.consumer_session_timeout_ms = timeout_ms;
            streams.session_timeout_ms = timeout_ms;
            for group_id in &group_ids {
                host.coordinator.configure(group_id, consumer);
                host.coordinator.configure_streams(group_id, streams.clone());
            }
        }
    });
}

#[test]
fn polled_description_events_release_their_memory() {
    assert_released(|host| {
        for tag in 0..50_000 {
            host.call(|it, env| it.write_description_epochs(tag, &[], env));
        }
        while host.coordinator.poll_description_event().is_some() {}
    });
}

#[test]
fn responses_that_wait_for_no_write_release_their_memory() {
    let (_, heap) = measure(|host| {
        let heartbeat = ConsumerHeartbeat { member_epoch: 5, ..join_heartbeat("m", &[]) };
        let responses = host.call(|it, env| {
            (0..20_000).for_each(|_| it.consumer_heartbeat(REQUEST, &heartbeat, env));
        });
        assert_eq!(responses.len(), 20_000);
    });
    assert!(heap < 400_000, "{heap} bytes");
}

#[test]
fn a_rollback_of_many_new_groups_releases_them() {
    assert_released(|host| {
        host.writes_until_failure = 0;
        let responses = host.call(|it, env| {
            for group_id in &names("g", 5_000) {
                let join = ConsumerHeartbeat { group_id, ..join_heartbeat("m", &["a"]) };
                it.consumer_heartbeat(REQUEST, &join, env);
            }
        });
        assert_eq!((responses.len(), host.coordinator.stats().all_groups), (5_000, 0));
    });
}

#[test]
fn a_deleted_group_is_counted_until_its_deletion_is_committed() {
    let mut host = Host::new(GroupConfig::default());
    for _ in 0..1_000 {
        host.join_classic(GROUP, None, &Bytes::new());
    }
    let before = host.coordinator.stats().bytes;
    host.advances_high_watermark = false;
    host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env));
    let stats = host.coordinator.stats();
    assert!(stats.all_groups == 0 && (before..2 * before).contains(&stats.bytes), "{stats:?}");
}

#[test]
fn deleted_topics_without_offsets_are_forgotten() {
    assert_released(|host| (0..2_000).for_each(|_| _ = host.create_topic(&"t".repeat(249), 1)));
}
