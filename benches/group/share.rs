//! Heartbeats that change nothing, in a share group of 10 or 100 members with as many partitions.

use criterion::Criterion;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::share::ShareGroupConfig;
use std::hint::black_box;

use crate::consumer::next_index;
use crate::share_group_host::{Host, heartbeat};
use crate::timing::measure;

pub(crate) fn bench(criterion: &mut Criterion) {
    for count in [10, 100] {
        let config = GroupConfig::default().with_share_groups(ShareGroupConfig::default());
        let mut host = Host::new(config);
        host.add_partitions(1, "orders", count as i32);
        let members: Vec<_> = (0..count).map(|index| format!("member-{index:015}")).collect();
        let epoch = host.stabilize(&members, &["orders"]);
        let mut cursor = 0;
        measure(criterion, &format!("share/heartbeat/{count}"), || {
            let request = heartbeat("g", &members[next_index(&mut cursor, count)], epoch);
            assert!(black_box(host.heartbeat(&request)).is_ok_and(|it| it.assignment.is_none()));
        });
    }
}
