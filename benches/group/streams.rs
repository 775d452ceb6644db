//! Heartbeats that change nothing, in a stable streams group of 10 or 500 members.
//!
//! Baseline: the same as for a [consumer group heartbeat](crate::consumer).

use criterion::Criterion;
use std::hint::black_box;

use crate::consumer::{Baseline, next_index};
use crate::ratio::compare_to_baseline;
use crate::streams_host::{GROUP, Host, minimal_heartbeat};

pub(crate) fn bench(criterion: &mut Criterion) {
    for members in [10, 500] {
        // Each member is a stream thread.
        let (mut host, threads) = Host::stable(members);
        let requests: Vec<_> =
            threads.iter().map(|thread| minimal_heartbeat(&thread.id, thread.epoch)).collect();
        let epochs = threads.iter().map(|thread| (thread.id.clone(), thread.epoch));
        let client = (requests[0].client_id, requests[0].client_host);
        let mut baseline = Baseline::new([(GROUP.into(), epochs.collect())].into_iter(), client);
        let (mut baseline_cursor, mut case_cursor) = (0, 0);
        compare_to_baseline(
            criterion,
            &format!("streams/heartbeat/{members}"),
            || {
                let it = &requests[next_index(&mut baseline_cursor, members)];
                baseline.heartbeat(
                    it.group_id,
                    it.member_id,
                    it.member_epoch,
                    (it.client_id, it.client_host),
                );
            },
            || {
                let response =
                    black_box(host.heartbeat(&requests[next_index(&mut case_cursor, members)]));
                assert!(response.is_ok_and(|response| response.tasks.is_none()));
            },
        );
    }
}
