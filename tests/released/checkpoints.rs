//! The bytes of checkpoints that commit `91446f24` wrote are read whole. They are those in the
//! checkpoint of `directories/diskless`, which the tests of `crates/diskless` open.

use kafka_coordination::TopicPartition;
use kafka_coordination::broker::IsolationLevel::ReadCommitted;
use kafka_coordination::broker::{GroupShard, PartitionLog, Shard, TransactionShard};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::offsets::InspectedOffset;
use kafka_coordination::producer::ProducerConfig;
use kafka_coordination::transaction::TransactionConfig;

fn restore(topic: &str, bytes: &[u8]) -> PartitionLog {
    let partition = TopicPartition::new(topic, 0);
    PartitionLog::from_checkpoint(partition, ProducerConfig::default(), Some(bytes)).unwrap()
}

#[test]
fn a_topics_log_has_its_producers_and_transactions() {
    let bytes = include_bytes!("states/checkpoint_orders.bin");
    let log = restore("orders", bytes);
    assert_eq!((log.start_offset(), log.latest_offset(ReadCommitted), log.end_offset()), (0, 5, 6));
    let aborted = log.aborted_between(0, 6);
    let aborted = aborted.iter().map(|it| (it.producer_id, it.first_offset, it.last_offset));
    assert_eq!(aborted.collect::<Vec<_>>(), [(2, 3, 4)]);
    let mut producers: Vec<_> = { log.producers().producers() }
        .map(|(id, it)| (id, it.epoch(), it.window().iter().last().map(|it| it.last_offset)))
        .collect();
    producers.sort_unstable();
    assert_eq!(producers, [(0, 1, None), (1, 0, Some(0)), (2, 1, None), (3, 0, Some(5))]);
}

#[test]
fn the_group_coordinator_has_its_committed_and_pending_offsets() {
    let bytes = include_bytes!("states/checkpoint_consumer_offsets.bin");
    let mut shard = GroupShard::new(GroupConfig::default(), 1);
    shard.load_from(&restore(GroupShard::TOPIC, bytes)).unwrap();
    // The offset follows the version of the value.
    let describe = |it: &InspectedOffset| {
        format!("{}: {}", it.group_id, i64::from_be_bytes(it.value[2..10].try_into().unwrap()))
    };
    let offsets = shard.coordinator().inspect().offsets();
    let committed: Vec<_> = offsets.committed.iter().map(describe).collect();
    assert_eq!(committed, ["committed 0: 10", "plain 0: 40"]);
    let pending: Vec<_> = offsets.staged.iter().map(|(id, it)| (*id, describe(it))).collect();
    assert_eq!(pending, [(3, "left-open: 30".to_owned())]);
}

#[test]
fn the_transaction_coordinator_has_its_transactions() {
    let bytes = include_bytes!("states/checkpoint_transaction_state.bin");
    let mut shard = TransactionShard::new(TransactionConfig::default(), 1);
    shard.load_from(&restore(TransactionShard::TOPIC, bytes)).unwrap();
    let inspect = shard.coordinator().inspect();
    let mut states: Vec<_> = inspect
        .entries()
        .map(|(id, entry, ..)| format!("{id}: {:?}", entry.values.state))
        .collect();
    states.sort();
    assert_eq!(
        states,
        ["aborted 0: CompleteAbort", "committed 0: CompleteCommit", "left-open: Ongoing"]
    );
}
