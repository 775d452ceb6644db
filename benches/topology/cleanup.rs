//! The longest call of a cleanup of topology descriptions, while as many other groups expire and
//! their tombstones are not committed yet. Also the manager's time for a whole cleanup.

use crate::streams_host::{Host, config_without_delays, join, minimal_heartbeat, topology};
use crate::timing::{is_measuring, print_median};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::streams::{DescriptionEpochs, StreamsHeartbeat};
use kafka_coordination::topology::{
    Cleanup, Ending, Fencing, Groups, Plugin, TopologyConfig, TopologyEffect, TopologyManager,
};
use kafka_coordination::{Monotonic, SeededRandom};
use std::time::{Duration, Instant};

/// The default interval of both the cleanup and the expiration.
const INTERVAL_MS: i64 = 600_000;

pub(crate) fn bench() {
    for groups in [100, 10_000, 100_000] {
        measure("longest call, while other groups expire", groups, longest_call);
        measure("all calls", groups, all_calls);
    }
}

fn measure(case: &str, groups: usize, run: fn(Host, TopologyManager, usize) -> Duration) {
    let name = format!("topology cleanup/{case}/{groups}");
    let is_measuring = is_measuring(&name);
    if !is_measuring && groups > 100 {
        return;
    }
    let (host, manager) = shard(groups);
    let sample = || run(host.clone(), manager.clone(), groups);
    sample();
    if is_measuring {
        print_median(&name, (0..5).map(|_| sample()), 1);
    }
}

/// A shard with `groups` empty groups that have a description, and as many that have none.
fn shard(groups: usize) -> (Host, TopologyManager) {
    let streams = config_without_delays().with_description_plugin(true);
    let (config, topology) = (GroupConfig::default().with_streams_groups(streams), topology(1));
    let mut host = Host::new(config.with_bytes_max(usize::MAX), &topology, 1);
    let plugin = Plugin::Present(Fencing::Tokens);
    let mut manager = TopologyManager::new(TopologyConfig::default().with_plugin(plugin));
    manager.loaded(0, Monotonic::from_millis(host.now)).expect("it is new");
    for group in 0..2 * groups {
        let group_id = &*format!("application-{group:09}");
        for heartbeat in [join("m", &topology), minimal_heartbeat("m", -1)] {
            host.heartbeat(&StreamsHeartbeat { group_id, ..heartbeat }).expect("it is valid");
        }
        if group % 2 == 0 {
            let epochs = [(group_id, DescriptionEpochs { stored: 0, failed: -1 })];
            host.call(|groups, env| groups.write_description_epochs(0, &epochs, env));
            manager.observe(group_id, (&host.groups).latest(group_id).as_ref());
        }
        while host.groups.poll_description_event().is_some() {}
        host.log.clear();
    }
    (host, manager)
}

/// Runs a cleanup until it calls the plugin. Each call that reads the groups is timed beside the
/// uncommitted tombstones: the one that starts the cleanup, and the one that checks its barriers.
fn longest_call(mut host: Host, mut manager: TopologyManager, groups: usize) -> Duration {
    let now = Monotonic::from_millis(host.now + INTERVAL_MS);
    let expire = |host: &mut Host| {
        host.defers_appends = true;
        host.advance(INTERVAL_MS);
        assert_eq!(host.groups.stats().all_groups, groups as u64);
    };
    let mut expired = host.clone();
    expire(&mut expired);
    let start = Instant::now();
    let cleanup = manager.start_cleanup(&&expired.groups, now);
    let start_time = start.elapsed();
    drop(expired);

    let Some(TopologyEffect::Write { operation, beliefs, .. }) = manager.poll_effect() else {
        unreachable!("the groups have no barriers yet")
    };
    assert_eq!(cleanup, Cleanup::Started(operation));
    let barrier = DescriptionEpochs { stored: -2, failed: -1 };
    let barriers: Vec<_> = beliefs.iter().map(|it| (&*it.group_id, barrier)).collect();
    host.call(|groups, env| groups.write_description_epochs(0, &barriers, env));
    expire(&mut host);
    let start = Instant::now();
    manager.written(operation, Ok(()), &&host.groups, &mut SeededRandom::new(1), now);
    let written_time = start.elapsed();
    assert_eq!(manager.stats().plugin_calls, groups.min(100) as u64, "a cleanup runs in parts");
    start_time.max(written_time)
}

/// Runs a cleanup until the plugin has deleted each description. The coordinator's writes are not timed.
fn all_calls(mut host: Host, mut manager: TopologyManager, groups: usize) -> Duration {
    let (now, random) = (Monotonic::from_millis(host.now), &mut SeededRandom::new(1));
    let (start, mut writing, mut deleted) = (Instant::now(), Duration::ZERO, 0);
    assert!(matches!(manager.start_cleanup(&&host.groups, now), Cleanup::Started(_)));
    while let Some(effect) = manager.poll_effect() {
        match effect {
            TopologyEffect::Write { operation, beliefs, .. } => {
                let start = Instant::now();
                let epochs = beliefs.iter().map(|it| {
                    let (stored, failed) = it.belief.to_record();
                    (&*it.group_id, DescriptionEpochs { stored, failed })
                });
                let epochs: Vec<_> = epochs.collect();
                host.call(|groups, env| groups.write_description_epochs(0, &epochs, env));
                while host.groups.poll_description_event().is_some() {}
                writing += start.elapsed();
                manager.written(operation, Ok(()), &&host.groups, random, now);
            }
            TopologyEffect::Delete(call) => {
                deleted += 1;
                manager.delete_ended(&call, Ending::Done, &&host.groups, random, now);
            }
            other => assert!(matches!(other, TopologyEffect::CleanupEnded { .. }), "{other:?}"),
        }
    }
    assert_eq!(deleted, groups);
    start.elapsed().saturating_sub(writing)
}
