//! A failure asks for its recovery, and what remains from before the recovery changes nothing.

use super::host::{Host, OFFSETS, ORDERS, ROOM, group_shard, record};
use crate::assert_logs;
use crate::replica::{NOW, Replica, validated};
use kafka_coordination::ErrorCode;
use kafka_coordination::ErrorCode::{NotCoordinator, NotEnoughReplicas, RequestTimedOut};
use kafka_coordination::broker::{GroupShard, PartitionLog, Shard as _, WriteQueue, WriteStart};
use kafka_coordination::producer::Attempt;

#[test]
fn a_dropped_write_is_noticed_though_no_later_one_can_be_queued() {
    let mut host = Host::new(1);
    let first = host.produce(-1, record(1, 0));
    let write = host.next_write();
    let refused = host.produce(-1, record(2, 0));
    assert_eq!(refused.result(host.log(ORDERS)), Some(Err(NotEnoughReplicas)));
    assert!(!host.log(ORDERS).needs_recovery());
    drop(write);
    assert!(host.log(ORDERS).needs_recovery());
    assert_logs(&["ERROR a write was dropped", "WARN a write has failed"], || {
        host.recover_failed();
    });
    let retry = host.produce(-1, record(1, 0));
    host.flush();
    assert_eq!(first.result(host.log(ORDERS)), Some(Err(RequestTimedOut)));
    assert_eq!(retry.result(host.log(ORDERS)), Some(Ok(0)));
}

#[test]
fn the_recovery_from_a_dropped_write_ends_the_logs_that_wait_behind_it() {
    let mut host = Host::new(ROOM);
    host.produce(-1, record(1, 0));
    drop(host.next_write());
    host.commit("a", 0, 1);
    host.recover(ORDERS);
    assert!(host.log(OFFSETS).needs_recovery());
    // Its update comes with the next result.
    host.produce(-1, record(1, 0));
    host.flush();
    assert_eq!(host.commit_results(), [NotCoordinator]);
}

#[test]
fn begin_write_commits_what_was_replayed() {
    let mut replica = Replica::new(ORDERS);
    let bytes = record(1, 0);
    replica.append(&validated(&bytes, 12), None).unwrap();
    replica.fail_over(i64::MAX, 1);
    assert_eq!(replica.log.high_watermark(), 0);
    let start =
        replica.log.begin_write(&validated(&bytes, 12), Attempt::WITHOUT_CONNECTION, None, NOW);
    let Ok(WriteStart::Duplicate(appended)) = start else { panic!("{start:?}") };
    assert_eq!(appended.poll(&replica.log), Some(Ok(())));
    assert_eq!(replica.log.high_watermark(), 1);
}

#[test]
fn a_shard_of_another_epoch_than_its_log_is_not_loaded() {
    let host = Host::new(ROOM);
    let refused = GroupShard::new(<_>::default(), 1).load_from(&host.logs[OFFSETS]).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "the shard is closed, or has another leader epoch than its log"
    );
}

#[test]
fn a_shard_that_is_polled_before_its_log_is_open_warns() {
    let mut host = Host::new(ROOM);
    *host.log(OFFSETS) = host.read_log(OFFSETS).0;
    host.groups = group_shard();
    assert_logs(&["WARN coordinator closed at its first poll"], || host.poll());
    host.queue.open(host.logs.get_mut(OFFSETS).unwrap(), 0).unwrap();
    assert!(host.groups.load_from(&host.logs[OFFSETS]).is_err());

    // The end of a leader epoch is no mistake.
    host.recover(OFFSETS);
    host.queue.close(host.logs.get_mut(OFFSETS).unwrap());
    assert_logs(&[], || host.poll());
}

#[test]
fn a_shard_does_not_serve_without_the_batches_that_were_replayed_after_its_load() {
    let opens: [fn(&mut PartitionLog); 2] = [
        |log| WriteQueue::new(ROOM).open(log, 0).unwrap(),
        |log| {
            log.advance_high_watermark(log.end_offset());
            log.set_leader_epoch(Some(0));
        },
    ];
    for (open, is_passed_on) in opens.into_iter().flat_map(|it| [(it, false), (it, true)]) {
        let mut host = Host::new(ROOM);
        host.commit("a", 0, 1);
        host.flush();
        let mut log = host.read_log(OFFSETS).0;
        let mut shard = group_shard();
        shard.load_from(&log).unwrap();
        host.commit("b", 0, 1);
        host.flush();
        assert_eq!(host.commit_results(), [ErrorCode::None; 2]);
        let late = host.stored(OFFSETS).last().unwrap();
        log.replay(&late, NOW).unwrap();
        if is_passed_on {
            shard.replay(&late, &mut |_, _| None).unwrap();
        }
        shard.end_replay(log.end_offset());
        open(&mut log);
        *host.log(OFFSETS) = log;
        host.groups = shard;
        if is_passed_on {
            assert_logs(&[], || host.poll());
            assert_eq!(host.groups.coordinator().inspect().offsets().committed.len(), 2);
        } else {
            assert_logs(&["ERROR a coordinator starts without its records"], || host.poll());
            host.commit("a", 0, 2);
            assert_eq!(host.commit_results(), [NotCoordinator]);
        }
    }
}
