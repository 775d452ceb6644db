//! The cleaner bounds the logs of both coordinators, for a host that has no segments.

use crate::cluster::{Cluster, OFFSETS, Reply, Request, TRANSACTION_STATE};
use crate::replica::{NOW, Replica};
use kafka_coordination::log::{CleaningPlan, LogConfig};
use kafka_coordination::{ErrorCode, TransactionVersion};

/// Runs one round, with Kafka's delete retention or with none.
pub(crate) fn compact(Replica { log, disk }: &mut Replica, has_delete_retention: bool) {
    let mut config = LogConfig::default();
    config.compact = true;
    let plan = CleaningPlan::without_segments(log.offsets(), None, &config, NOW).unwrap();
    let plan = if has_delete_retention { plan } else { plan.without_delete_retention() };
    let mut map = log.begin_cleaning(plan).unwrap();
    let offsets = map.offsets();
    for batch in disk.read().filter(|it| offsets.contains(&it.header().base_offset)) {
        assert!(map.add(&batch, None).unwrap().is_continue());
    }
    let mut cleaner = map.finish().unwrap();
    while let Some(offsets) = cleaner.group() {
        let kept = disk.read().filter_map(|batch| {
            if offsets.contains(&batch.header().base_offset) {
                return cleaner.clean(&batch, None).unwrap().map(<[u8]>::to_vec);
            }
            Some(batch.bytes().to_vec())
        });
        disk.batches = kept.collect();
        log.apply_cleaned(&cleaner.finish_group().unwrap());
    }
}

fn compact_and_reload(cluster: &mut Cluster) {
    for topic in [OFFSETS, TRANSACTION_STATE] {
        let replica = cluster.replica(topic);
        let end_offset = replica.log.end_offset();
        // A marker stays until the round after the one that has removed its transaction's records.
        compact(replica, false);
        compact(replica, false);
        let count = replica.disk.batches.len();
        // The live record, its marker, the last marker, and the record of an open transaction.
        assert!(count <= 4, "{topic} keeps {count} batches");
        cluster.fail_over(topic, i64::MAX);
        assert_eq!(cluster.replica(topic).log.end_offset(), end_offset);
    }
}

#[test]
fn compacted_logs_stay_small_and_load_the_same_offsets_and_transactions() {
    const FETCH: Request = Request::FetchOffset { require_stable: true };
    let mut cluster = Cluster::new(TransactionVersion::V0);
    let Ok(Reply::Producer(producer)) = cluster.call(Request::InitProducerId) else { panic!() };
    let mut committed = 0;
    for offset in 1..=60 {
        cluster.call(Request::AddPartitions(producer)).unwrap();
        cluster.call(Request::CommitOffset(producer, offset)).unwrap();
        if offset % 7 == 0 {
            compact_and_reload(&mut cluster);
            assert_eq!(cluster.call(FETCH), Err(ErrorCode::UnstableOffsetCommit));
        }
        let commit = offset % 3 == 1;
        cluster.call(Request::EndTxn(producer, commit)).unwrap();
        committed = if commit { offset } else { committed };
        if offset % 5 == 0 {
            compact_and_reload(&mut cluster);
        }
        assert_eq!(cluster.call(FETCH), Ok(Reply::Offset(committed)));
    }
}
