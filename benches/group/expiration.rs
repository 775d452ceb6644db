//! An offset expiration pass that finds nothing to expire, over groups with the offsets of 20
//! partitions each.

use criterion::Criterion;
use kafka_coordination::RequestId;
use kafka_coordination::group::offsets::{Caller, CommitOffsets};
use kafka_coordination::metadata::ClusterImage;

use crate::classic::{Host, group_id};
use crate::offsets::offsets_to_commit;
use crate::timing::{is_measuring, measure};

const OFFSETS_PER_GROUP: usize = 20;

/// `offsets.retention.check.interval.ms`.
const INTERVAL_MS: i64 = 600_000;

pub(crate) fn bench(criterion: &mut Criterion) {
    for offsets in [20_000, 400_000, 2_000_000, 20_000_000] {
        let name = format!("offset expiration/nothing expired/{offsets}");
        if !is_measuring(&name) && offsets > 20_000 {
            continue;
        }
        let groups = offsets / OFFSETS_PER_GROUP;
        let mut host = Host::empty(ClusterImage::new());
        let group_offsets = offsets_to_commit(OFFSETS_PER_GROUP as i32);
        for group in 0..groups {
            let caller = Caller { version: 9, member_id: "", instance_id: None, epoch: -1 };
            let (group_id, offsets) = (&*group_id(group), &*group_offsets);
            let commit = CommitOffsets { group_id, caller, retention_ms: None, offsets };
            host.call(|groups, env| groups.commit_offsets(RequestId(1), &commit, env), |_| {});
        }
        measure(criterion, &name, || host.advance(INTERVAL_MS));
        assert_eq!(host.time_to_next_deadline(), Some(INTERVAL_MS), "the expiration has run");
    }
}
