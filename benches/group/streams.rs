//! Heartbeats that change nothing, in a stable streams group of 10 or 500 members.

use criterion::Criterion;
use std::hint::black_box;

use crate::consumer::next_index;
use crate::streams_host::{Host, minimal_heartbeat};
use crate::timing::measure;

pub(crate) fn bench(criterion: &mut Criterion) {
    for members in [10, 500] {
        // Each member is a stream thread.
        let (mut host, threads) = Host::stable(members);
        let requests: Vec<_> =
            threads.iter().map(|thread| minimal_heartbeat(&thread.id, thread.epoch)).collect();
        let mut cursor = 0;
        measure(criterion, &format!("streams/heartbeat/{members}"), || {
            let response = black_box(host.heartbeat(&requests[next_index(&mut cursor, members)]));
            assert!(response.is_ok_and(|response| response.tasks.is_none()));
        });
    }
}
