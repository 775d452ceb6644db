//! The counted cost of a replicated batch in a steady state.

use super::cluster::Cluster;
use super::{BOTH_REPLICAS, MINUTE_MS};
use crate::self_test::client::{batch, encode, produce};
use crate::storage::disk::injection::{OPERATIONS, READS};
use allocation_counter::measure;

const BATCHES: usize = 201;
/// For the leader and one follower, with those of the client.
const MAX_ALLOCATIONS: usize = 74;
/// Each replica appends. The leader reads once to find the batch, and once for its bytes.
const FILE_WRITES: usize = 2;
const FILE_READS: usize = 2;

/// Both brokers and the client run on this thread. The median leaves out the batches with which a
/// buffer grows, a timer fires or an index is written.
#[test]
fn a_steady_batch_takes_a_fixed_number_of_allocations_and_file_calls() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let long_wait: &[&str] = &["--config", "replica.fetch.wait.max.ms=10000"];
    let (cluster, topic, mut client) = runtime.block_on(async {
        let mut cluster = Cluster::start(&[long_wait, long_wait]).await;
        let topic = cluster.create(BOTH_REPLICAS, &[("min.insync.replicas", "2")]);
        cluster.nodes[1].start_fetching();
        let client = cluster.nodes[0].client().await;
        (cluster, topic, client)
    });
    let request = produce(&topic, 0, batch(&[1], 16_000).unwrap());
    let request = encode(12, 1, &request.with_acks(-1).with_timeout_ms(MINUTE_MS)).unwrap();
    let mut count_batch = || {
        let (writes, reads) = (OPERATIONS.get(), READS.get());
        let allocations = measure(|| {
            runtime.block_on(async {
                client.send(&request).await.unwrap();
                client.receive().await.unwrap().unwrap();
            });
        });
        let allocations = usize::try_from(allocations.count_total).unwrap();
        [allocations, OPERATIONS.get() - writes, READS.get() - reads]
    };
    let counts: Vec<_> = (0..BATCHES).map(|_| count_batch()).collect();
    assert_eq!(cluster.nodes[1].replica().log().end(), i64::try_from(BATCHES).unwrap());

    let [allocations, writes, reads] = [0, 1, 2].map(|kind| {
        let mut counts: Vec<_> = counts.iter().map(|it| it[kind]).collect();
        *counts.select_nth_unstable(BATCHES / 2).1
    });
    assert_eq!((writes, reads), (FILE_WRITES, FILE_READS));
    assert!(allocations <= MAX_ALLOCATIONS, "{allocations} allocations");
}
