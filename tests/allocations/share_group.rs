//! Steady-state heartbeats of a share group.

use crate::allocations;
use crate::share_group_host::{Host, heartbeat};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::share::{ShareGroupConfig, ShareHeartbeat};

#[test]
fn a_share_heartbeat_that_changes_nothing_allocates_nothing_and_reads_no_topic() {
    for count in [3, 60] {
        let config = GroupConfig::default().with_share_groups(ShareGroupConfig::default());
        let mut host = Host::new(config);
        host.add_partitions(1, "a", 20);
        host.add_partitions(2, "b", 20);
        let members: Vec<_> = (0..count).map(|index| format!("member-{index}")).collect();
        let epoch = host.stabilize(&members, &["a", "b"]);
        let before = (host.shard.stats().comparisons, host.records.len());
        for member in &members {
            for topics in [None, Some(&["b", "a"][..])] {
                host.now += 1;
                let request = ShareHeartbeat { topics, ..heartbeat("g", member, epoch) };
                let count = allocations(|| {
                    let response = host.heartbeat(&request).unwrap();
                    assert_eq!(response.member_epoch, epoch);
                    assert_eq!(response.assignment.map(|it| it.is_empty()), topics.map(|_| false));
                });
                assert_eq!(count, 0, "{request:?}");
            }
        }
        assert_eq!((host.shard.stats().comparisons, host.records.len()), before);
    }
}
