//! Arbitrary bytes as records of a share group, on top of a stable group: neither the load nor later
//! requests panic, each request gets one response, and the resulting log loads the same group.
#![no_main]

#[path = "../../tests/support/share_group.rs"]
mod host;

use host::{Host, heartbeat};
use kafka_coordination::RequestId;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|bytes: &[u8]| {
    let mut host = Host::new(GroupConfig::default().with_share_groups(ShareGroupConfig::default()));
    host.add_partitions(1, "a", 3);
    host.stabilize(&["m".into(), "n".into()], &["a"]);
    let (mut log, mut rest) = (host.records.clone(), bytes);
    // A record is its type, the length of its value, and the value. An empty one is a tombstone.
    while let [kind, length, tail @ ..] = rest {
        let value;
        (value, rest) = tail.split_at(usize::from(*length).min(tail.len()));
        let key = vec![0, 9 + kind % 7, 0, 1, b'g', 0, 1, b'm' + kind / 7 % 3];
        log.push((key, (!value.is_empty()).then(|| [&[0, 0], value].concat())));
    }
    host.reload(log);
    host.run(|_, _| {});
    for member in ["m", "n", "o"] {
        _ = host.heartbeat(&ShareHeartbeat { topics: Some(&["a"]), ..heartbeat("g", member, 0) });
        host.complete_calls();
    }
    for member in ["m", "n", "o"] {
        _ = host.heartbeat(&heartbeat("g", member, -1));
    }
    host.run(|shard, env| shard.describe_share_offsets(RequestId(1), "g", None, env));
    host.run(|shard, env| shard.delete_share_offsets(RequestId(2), "g", &["a"], env));
    host.complete_calls();
    assert_eq!(host.responses.len(), 2);
    let live = host.shard.describe_share_group("g", &host.image);
    host.reload(host.records.clone());
    host.run(|_, _| {});
    assert_eq!(host.shard.describe_share_group("g", &host.image), live);
});
