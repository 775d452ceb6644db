//! Heartbeats that change nothing, in a stable streams group of 10 or 500 members.

use criterion::Criterion;
use std::hint::black_box;

use crate::heartbeats::{INTERVAL_MS, measure_heartbeats};
use crate::streams_host::{Host, minimal_heartbeat};

pub(crate) fn bench(criterion: &mut Criterion) {
    for members in [10, 500] {
        // Each member is a stream thread.
        let (mut host, threads) = Host::stable(members);
        let requests: Vec<_> =
            threads.iter().map(|thread| minimal_heartbeat(&thread.id, thread.epoch)).collect();
        let name = format!("streams/heartbeat/{members}");
        measure_heartbeats(criterion, &name, members, INTERVAL_MS, |member, ms| {
            host.advance(ms);
            let response = black_box(host.heartbeat(&requests[member]));
            assert!(response.is_ok_and(|response| response.tasks.is_none()));
        });
    }
}
