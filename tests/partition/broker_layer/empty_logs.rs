//! A follower whose log is empty, and so has no leader epoch in which it could diverge.

use super::compaction::electable;
use super::{Follower, batch, partition_change};
use kafka_coordination::broker::ReplicationEffect;
use kafka_coordination::fetch::FetchParams;
use kafka_coordination::partition::{FetchedPartition, LogState, PartitionError};
use kafka_coordination::{ErrorCode, LeaderEpochs};

const START: i64 = 4;

/// A follower that is empty at [`START`], in a new leader epoch with this ISR and ELR.
pub(super) fn empty_follower(isr: &[i32], elr: &[i32]) -> Follower {
    let mut follower = Follower::new(9);
    follower.fetch(0, None, &[0, 1, 2, 3, 4].map(|offset| batch(offset, false)).concat());
    follower.leader_start_offset = START;
    follower.fetch(START, Some(START), &[]);
    follower.broker.apply(&[partition_change(Some(2), isr), electable(isr, elr, &[])]);
    follower
}

/// A leader's log up to offset 6, with these epochs and their start offsets.
pub(super) fn leader(start_offset: i64, entries: &[(i32, i64)]) -> LogState {
    let mut epochs = LeaderEpochs::new();
    for &(epoch, offset) in entries {
        epochs.assign(epoch, offset).unwrap();
    }
    LogState::recovered(start_offset, 6, epochs, Some(6)).unwrap()
}

/// Runs one fetch. Returns its offset if the leader accepts it, and so counts it for the ISR.
fn fetch(follower: &mut Follower, leader: &LogState) -> Option<i64> {
    let mut accepted = None;
    let respond = |params: FetchParams| {
        let result = leader.validate_fetch(params.fetch_offset, params.last_fetched_epoch);
        accepted = (result == Ok(None)).then_some(params.fetch_offset);
        FetchedPartition {
            error: result.map_or_else(PartitionError::code, |_| ErrorCode::None),
            high_watermark: leader.high_watermark(),
            log_start_offset: leader.start_offset(),
            diverging_epoch: result.ok().flatten(),
        }
    };
    follower.fetch_with(respond, &[]).unwrap();
    accepted
}

/// The leader was elected uncleanly, with a log that ended at offset 2.
#[test]
fn an_empty_follower_fetches_what_its_leader_has_written_below_its_start() {
    for leader in [leader(2, &[(1, 2)]), leader(0, &[(0, 0), (1, 2)])] {
        let mut follower = empty_follower(&[2], &[]);
        assert_eq!([(); 2].map(|()| fetch(&mut follower, &leader)), [None, Some(2)]);
    }
}

#[test]
fn an_empty_follower_that_lacks_no_new_record_needs_no_further_request() {
    for leader in [leader(START, &[(1, START)]), leader(0, &[(0, 0), (1, START)])] {
        assert_eq!(fetch(&mut empty_follower(&[2], &[]), &leader), Some(START));
    }
}

/// If it were then elected, it would use the offsets of deleted records again.
#[test]
fn an_empty_follower_that_can_be_elected_keeps_its_start() {
    let leader = leader(2, &[(1, 2)]);
    for (isr, elr) in [(&[1, 2][..], &[][..]), (&[2], &[1])] {
        assert_eq!(fetch(&mut empty_follower(isr, elr), &leader), Some(START));
    }
    // The leader may have proposed it for the ISR again by now.
    let mut follower = empty_follower(&[1, 2], &[]);
    follower.broker.apply(&[partition_change(None, &[2])]);
    assert_eq!(fetch(&mut follower, &leader), Some(START));
}

#[test]
fn an_empty_follower_is_not_accepted_while_its_storage_refuses_the_truncation() {
    let (mut follower, leader) = (empty_follower(&[2], &[]), leader(2, &[(1, 2)]));
    for refuses_truncations in [true, true, false] {
        follower.storage.refuses_truncations = refuses_truncations;
        assert_eq!(fetch(&mut follower, &leader), None);
        follower.now = follower.now.saturating_add(1_000);
    }
    assert_eq!(fetch(&mut follower, &leader), Some(2));
}

/// Such a leader answers each fetch that has an epoch with `OFFSET_OUT_OF_RANGE`.
#[test]
fn an_empty_follower_is_accepted_by_a_leader_without_epochs() {
    let (mut follower, leader) = (empty_follower(&[2], &[]), leader(START, &[]));
    assert_eq!(fetch(&mut follower, &leader), None);
    for offset in [leader.end_offset(), leader.start_offset()] {
        let request = follower.broker.effects().find_map(|effect| match effect {
            ReplicationEffect::ListOffsets(request) => Some(request),
            _ => None,
        });
        let replication = &mut follower.broker.replication;
        let update =
            replication.handle_list_offsets_response(request.unwrap(), Ok(offset), follower.now);
        assert!(update.is_none());
    }
    assert_eq!(fetch(&mut follower, &leader), Some(START));
}

/// After a crash, the first epoch of a Kafka leader can start below its log.
#[test]
fn an_empty_follower_stays_at_its_leaders_start_if_an_epoch_starts_below() {
    let mut follower = empty_follower(&[2], &[]);
    follower.fetch(6, Some(START - 2), &[]).unwrap();
    assert_eq!(follower.offsets(), (START, START));
    // This leader has the same start, and accepts no fetch with epoch 0 either.
    assert_eq!(fetch(&mut follower, &leader(START, &[])), Some(START));
}
