//! A truncation that has cut the files, and then cannot read them to rebuild the producers.

use super::cluster::{Cluster, partition_change, wait_until};
use super::{BOTH_REPLICAS, MINUTE_MS, TWO_BROKERS, nth_batch, send};
use crate::storage::disk::injection::{self, Fault};
use kafka_coordination::producer::Snapshot;
use std::fs;

/// A snapshot with the removed batches would make their retries duplicates, and lose them.
#[tokio::test]
async fn no_snapshot_has_the_producers_of_a_truncated_tail() {
    let mut failed_rebuilds = 0;
    for reads in 0.. {
        let mut cluster = Cluster::start(TWO_BROKERS).await;
        let topic = cluster.create(BOTH_REPLICAS, &[]);
        cluster.nodes[1].start_fetching();
        let mut client = cluster.nodes[0].client().await;
        assert_eq!(send(&mut client, &topic, nth_batch(0), Some(MINUTE_MS)).await, (0, 0));
        let election = partition_change(&topic, Some(1), BOTH_REPLICAS, BOTH_REPLICAS);
        cluster.nodes[1].apply(&election);
        assert_eq!(send(&mut client, &topic, nth_batch(1), None).await, (0, 1));
        cluster.nodes[0].apply(&election);

        injection::schedule(Fault::ReadIo, reads, 1);
        cluster.nodes[0].start_fetching();
        let (replica, node) = (cluster.nodes[0].replica(), &cluster.nodes[0]);
        let has_ended = || !injection::has_pending_failures() || replica.log().end() == 1;
        wait_until("the truncation ends", has_ended).await;
        let has_succeeded = injection::has_pending_failures();
        injection::clear();
        let is_removed = node.broker.replicas.inspect(|it| it.manager().partitions().count()) == 0;
        failed_rebuilds += usize::from(is_removed);
        let is_clean = replica.close().is_ok();

        for path in node.directory.files("snapshot").unwrap() {
            let offset: i64 = path.file_stem().unwrap().to_str().unwrap().parse().unwrap();
            let bytes = fs::read(&path).unwrap();
            assert!(Snapshot::parse(&bytes).unwrap().iter().all(|it| it.last_offset < offset));
        }
        assert_eq!(is_clean, !is_removed, "after {reads} reads");
        if has_succeeded {
            break;
        }
    }
    assert!(failed_rebuilds > 0);
}
