//! A caller reports offsets that its log does not have.

use crate::nodes::{key, voters};
use crate::quorum::Quorum;
use kafka_coordination::kraft::ChangeError;
use kafka_coordination::kraft::log::ControlRecord;
use kafka_coordination::kraft::message::RemoveVoter;
use kafka_coordination::kraft::voter_changes::{ChangeEffect, LeaderError};
use kafka_coordination::{ErrorCode, RequestId};

#[test]
fn fetches_beyond_the_end_of_the_log_commit_nothing() {
    let Quorum { mut leader, now, end_offset: end, .. } = Quorum::new([1, 2, 3]);
    let before = leader.clone();
    for offset in [end + 1, 1_000] {
        for id in [2, 3, 4] {
            let result = leader.fetched(key(id), offset, now);
            assert_eq!(result, Err(LeaderError::BeyondEnd { offset, end }));
        }
    }
    assert_eq!(leader, before);
    assert_eq!(leader.fetched(key(2), end, now), Ok(Some(end)));
}

fn report_high_watermark(quorum: &mut Quorum) {
    quorum.changes.high_watermark_moved(&mut quorum.leader, (&quorum.log).into());
    quorum.execute_effects();
}

#[test]
fn a_wrong_offset_of_the_record_neither_commits_nor_delays_a_change() {
    for error in [-100, -1, 1, 100] {
        let mut quorum = Quorum::caught_up([1, 2, 3]);
        let (request, offset) = (RequestId(100), quorum.end_offset);
        let remove = RemoveVoter { cluster_id: None, voter: key(3) };
        let Quorum { changes, leader, log, now, .. } = &mut quorum;
        changes.remove_voter(request, &remove, leader, (&*log).into(), *now);
        let Some(ChangeEffect::Append { records }) = changes.poll_effect() else { panic!() };
        assert_eq!(records, [ControlRecord::Voters(voters([1, 2]))]);
        changes.appended(offset + error, leader);
        report_high_watermark(&mut quorum);
        assert_eq!(quorum.error_code(request), None, "the record is only queued: {error}");

        quorum.log.on_control_batch(offset, &records).unwrap();
        quorum.append();
        report_high_watermark(&mut quorum);
        assert_eq!(quorum.error_code(request), None, "only the leader has it: {error}");
        quorum.catch_up(key(2));
        assert_eq!(quorum.error_code(request), Some(ErrorCode::None), "{error}");
    }
}

/// The next voters would be computed from the log's, and could differ from the queued ones in two.
#[test]
fn a_queued_record_with_too_low_an_offset_blocks_the_next_change_after_its_timeout() {
    let mut quorum = Quorum::caught_up([1, 2, 3]);
    let remove = RemoveVoter { cluster_id: None, voter: key(3) };
    let Quorum { changes, leader, log, now, .. } = &mut quorum;
    changes.remove_voter(RequestId(100), &remove, leader, (&*log).into(), *now);
    let Some(ChangeEffect::Append { .. }) = changes.poll_effect() else { panic!() };
    changes.appended(0, leader);
    quorum.advance(60_000);
    quorum.catch_up_all();
    report_high_watermark(&mut quorum);
    let next = quorum.remove_replica(key(2));
    assert_eq!(quorum.response_to(next).result, Err(ChangeError::ChangePending));
}
