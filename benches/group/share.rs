//! Heartbeats that change nothing, in a share group of 10 or 100 members with as many partitions.

use criterion::Criterion;
use kafka_coordination::broker::Shard;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::share::ShareGroupConfig;
use std::hint::black_box;

use crate::heartbeats::{INTERVAL_MS, measure_heartbeats};
use crate::share_group_host::{Host, heartbeat};

pub(crate) fn bench(criterion: &mut Criterion) {
    for count in [10, 100] {
        let config = GroupConfig::default().with_share_groups(ShareGroupConfig::default());
        let mut host = Host::new(config);
        host.add_partitions(1, "orders", count as i32);
        let members: Vec<_> = (0..count).map(|index| format!("member-{index:015}")).collect();
        let epoch = host.stabilize(&members, &["orders"]);
        let name = format!("share/heartbeat/{count}");
        measure_heartbeats(criterion, &name, count, INTERVAL_MS, |member, ms| {
            host.now += ms;
            while host.shard.next_deadline().is_some_and(|due| due.as_millis() <= host.now) {
                host.run(Shard::handle_timeout);
            }
            let request = heartbeat("g", &members[member], epoch);
            assert!(black_box(host.heartbeat(&request)).is_ok_and(|it| it.assignment.is_none()));
        });
    }
}
