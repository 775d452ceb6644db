//! Three replicas in steady state: appending and replicating, or idle.

use crate::cluster::{Cluster, value};
use crate::timing::{is_measuring, measure};
use bytes::Bytes;
use criterion::Criterion;
use std::hint::black_box;
use std::time::Instant;

/// The number of batches over which the calls into replicas are counted.
const BATCHES: u32 = 100_000;

/// Benchmarks appends of three sizes, replicated and committed, and polls that find nothing to do.
pub(crate) fn bench(criterion: &mut Criterion) {
    for (name, size) in [("8 B", 8), ("1 KiB", 1 << 10), ("64 KiB", 64 << 10)] {
        let value = value(size);
        let mut cluster = Cluster::new();
        cluster.append(&value);
        let case = || {
            cluster.append(&value);
            black_box(cluster.high_watermark());
        };
        measure(criterion, &format!("replica/append and replicate/{name}"), case);
    }
    print_call_rate();
    idle(criterion);
}

/// Prints the number of calls into replicas, per second and per batch.
fn print_call_rate() {
    let name = "replica/events";
    if !is_measuring(name) {
        return;
    }
    let value = Bytes::from_static(b"12345678");
    let mut cluster = Cluster::new();
    cluster.append(&value);
    let before = cluster.replica_calls;
    let start = Instant::now();
    for _ in 0..BATCHES {
        cluster.append(&value);
    }
    let seconds = start.elapsed().as_secs_f64();
    let calls = cluster.replica_calls - before;
    let (per_batch, total) =
        (calls / u64::from(BATCHES), u32::try_from(calls).expect("the count fits in u32"));
    let millions_per_second = f64::from(total) / seconds / 1e6;
    println!("figure {name}: {millions_per_second:.2} million a second, {per_batch} a batch");
}

/// Benchmarks polls that find nothing to do.
fn idle(criterion: &mut Criterion) {
    let mut cluster = Cluster::new();
    cluster.append(&Bytes::from_static(b"12345678"));
    for (name, index) in [("leader", cluster.leader()), ("follower", cluster.follower())] {
        let case = || {
            let _ = black_box(cluster.poll_idle(index));
        };
        measure(criterion, &format!("replica/idle poll/{name}"), case);
    }
}
