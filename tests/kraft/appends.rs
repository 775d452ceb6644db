//! Leader appends: batching, the linger time, and pending appends when the leadership is lost.

use crate::host::{Host, config, static_storage, storage};
use crate::peers::{Transition, fetch_request};
use crate::random::ZeroRandom;
use bytes::Bytes;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::ReplicaRole::{Follower, Resigned, Unattached};
use kafka_coordination::kraft::log::encode_data_batch;
use kafka_coordination::kraft::message::BatchContent;
use kafka_coordination::kraft::voters::KRaftVersion;
use kafka_coordination::kraft::{ElectionState, ReplicaAppendError, ReplicaEffect, UpgradeMode};

fn records(count: usize, bytes: usize) -> Vec<Bytes> {
    vec![Bytes::from(vec![7; bytes]); count]
}

/// Drains `host.effects`. Returns the base offset, last offset and control flag of each append.
fn appended_batches(host: &mut Host) -> Vec<(i64, i64, bool)> {
    let effects = std::mem::take(&mut host.effects);
    let appended_batches = effects.into_iter().filter_map(|effect| match effect {
        ReplicaEffect::Append(batch) => {
            let is_control = matches!(batch.content, BatchContent::Control(_));
            Some((batch.base_offset, batch.last_offset, is_control))
        }
        _ => None,
    });
    appended_batches.collect()
}

/// The only voter, which leads epoch 6 and whose log ends at 13, with a linger time of 50 ms.
fn leader_with_linger() -> Host {
    leader_with_batches_of(100)
}

fn leader_with_batches_of(bytes: usize) -> Host {
    let mut config = config();
    config.append_linger_ms = 50;
    config.max_batch_bytes = bytes;
    let unknown_leader = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config, storage(&[1], &[(9, 4)], unknown_leader));
    host.tick();
    host.effects.clear();
    host
}

fn prepare(host: &mut Host, count: usize) -> Result<i64, ReplicaAppendError> {
    host.replica.prepare_append(6, records(count, 10), host.now)
}

/// testChannelWokenUpIfLingerTimeoutReachedWithoutAppend,
/// testChannelWokenUpIfLingerTimeoutReachedDuringAppend.
#[test]
fn the_linger_time_starts_with_the_first_record() {
    let mut host = leader_with_linger();
    assert_eq!(host.replica.next_deadline(), None, "there is nothing to write");
    host.advance(1_000);
    prepare(&mut host, 1).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    assert_eq!(host.replica.next_deadline(), Some(host.now), "the deadline is now");
    host.tick();
    assert_eq!(host.replica.next_deadline(), Some(host.now.saturating_add(50)));
    host.advance(20);
    prepare(&mut host, 1).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.tick();
    assert_eq!(host.replica.next_deadline(), Some(host.now.saturating_add(30)));
    host.advance(29);
    assert_eq!(appended_batches(&mut host), []);
    host.advance(1);
    assert_eq!(appended_batches(&mut host), [(13, 14, false)]);
    assert_eq!(host.replica.next_deadline(), None);
}

/// KAFKA-17304.
#[test]
fn a_batch_is_written_once_it_is_scheduled_and_is_full_or_has_lingered() {
    enum Step {
        Prepare,
        Schedule,
        AdvanceTime(i64),
    }
    use Step::{AdvanceTime, Prepare, Schedule};
    // Two records fill a batch of 100 bytes.
    for (steps, expected) in [
        (vec![Prepare, AdvanceTime(50), AdvanceTime(1_000)], vec![]),
        (vec![Prepare, Schedule, AdvanceTime(10)], vec![]),
        (vec![Prepare, Schedule, AdvanceTime(49)], vec![]),
        (vec![Prepare, Schedule, AdvanceTime(50)], vec![(13, 13, false)]),
        (vec![Prepare, AdvanceTime(49), Schedule, AdvanceTime(1)], vec![(13, 13, false)]),
        (vec![Prepare, AdvanceTime(80), Schedule, AdvanceTime(0)], vec![(13, 13, false)]),
        // A full batch does not linger once it is scheduled, and is written together with the
        // partial batch.
        (vec![Prepare, Prepare, Prepare, AdvanceTime(0)], vec![]),
        (
            vec![Prepare, Prepare, Prepare, Schedule, AdvanceTime(0)],
            vec![(13, 14, false), (15, 15, false)],
        ),
        // A batch is not written while one of its records is prepared but not scheduled.
        (vec![Prepare, Schedule, Prepare, AdvanceTime(1_000)], vec![]),
        (
            vec![Prepare, Schedule, Prepare, AdvanceTime(50), Schedule, AdvanceTime(0)],
            vec![(13, 14, false)],
        ),
        // The batches after such a batch are not written either.
        (vec![Prepare, Prepare, Prepare, Prepare, AdvanceTime(1_000)], vec![]),
    ] {
        let mut host = leader_with_linger();
        for step in steps {
            match step {
                Prepare => _ = prepare(&mut host, 1).expect("below max_batches"),
                Schedule => host.replica.schedule_append(host.now).expect("is the leader"),
                AdvanceTime(ms) => host.advance(ms),
            }
        }
        assert_eq!(appended_batches(&mut host), expected);
        let due = host.replica.next_deadline();
        assert!(due.is_none_or(|due| due > host.now), "the replica must not busy-loop");
    }
}

#[test]
fn max_batch_bytes_is_enforced_exactly() {
    // 61 bytes of batch header, 32 of value, and 7 of record overhead: length, attributes,
    // timestamp delta, offset delta, key length, value length and header count.
    for (bytes, fits) in [(32, true), (33, false)] {
        let mut host = leader_with_linger();
        let prepared = host.replica.prepare_append(6, records(1, bytes), host.now);
        assert_eq!(prepared.is_ok(), fits, "{prepared:?}");
        if !fits {
            assert_eq!(prepared, Err(ReplicaAppendError::TooLarge { bytes: 101, limit: 100 }));
        }
    }
    // A length or an offset delta takes two bytes from 64 on, and three from 8,192 on.
    let mut host = leader_with_linger();
    prepare(&mut host, 1).expect("opens a batch");
    for (count, length, overhead) in
        [(1, 57, 7), (1, 58, 8), (1, 64, 9), (1, 8_192, 11), (65, 0, 65 * 7 + 1)]
    {
        let error =
            ReplicaAppendError::TooLarge { bytes: 61 + count * length + overhead, limit: 100 };
        assert_eq!(host.replica.prepare_append(6, records(count, length), host.now), Err(error));
    }
}

#[test]
fn appends_fill_each_batch_exactly_to_its_encoded_size() {
    // An offset delta, a value's length and a record's length each grow at 64 and at 8,192.
    let many = [64, 65, 66, 8_192, 8_193].map(|count| (count, 1));
    let long = [57, 58, 63, 64, 8_184, 8_185, 8_191, 8_192].map(|length| (2, length));
    // The second byte of its offset delta gives the last record's length a second byte too.
    for (count, length) in many.into_iter().chain(long).chain([(65, 57)]) {
        let mut encoded = Vec::new();
        encode_data_batch(0, 6, Timestamp::from_millis(0), records(count, length), &mut encoded)
            .expect("the batch is small");
        for (limit, fitting) in [(encoded.len(), count), (encoded.len() - 1, count - 1)] {
            let mut host = leader_with_batches_of(limit);
            for record in records(2 * fitting + 1, length) {
                host.replica.prepare_append(6, vec![record], host.now).expect("one record fits");
            }
            host.replica.schedule_append(host.now).expect("is the leader");
            host.advance(50);
            let batches = appended_batches(&mut host);
            let counts: Vec<_> =
                batches.iter().map(|&(base, last, _)| (base..=last).count()).collect();
            assert_eq!(counts, [fitting, fitting, 1], "values of {length} bytes in {limit}");
        }
    }
}

/// testListenerCommitCallbackAfterLeaderWrite.
#[test]
fn a_leader_of_two_voters_commits_replicated_records_and_delivers_them_once() {
    let unknown_leader = ElectionState::with_unknown_leader(5, []);
    let mut host = Host::start(config(), storage(&[1, 2], &[(9, 4)], unknown_leader));
    host.elect(&[2]);
    host.serve_fetch(&fetch_request(2, (13, 6), 6));
    host.tick();
    prepare(&mut host, 2).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.effects.clear();
    host.tick();
    assert_eq!(host.delivered(), []);
    host.serve_fetch(&fetch_request(2, (15, 6), 6));
    assert_eq!(host.delivered(), [(13, 15)]);
    host.serve_fetch(&fetch_request(2, (15, 6), 6));
    host.tick();
    assert_eq!(host.delivered(), []);
}

/// testAccumulatorClearedAfterBecomingFollower, testAccumulatorClearedAfterBecomingUnattached,
/// testAccumulatorClearedAfterBecomingVoted.
#[test]
fn pending_appends_are_dropped_when_the_leadership_ends() {
    let transitions: [(_, Transition); 4] = [
        (Follower, |host| _ = host.begin_quorum_epoch(2, 7)),
        (Unattached, |host| assert!(!host.grants_vote(2, 7, (9, 4), false))),
        (Unattached, |host| assert!(host.grants_vote(2, 7, (13, 6), false))),
        (Resigned, |host| host.replica.resign(6, host.now).expect("is the leader")),
    ];
    for (role, transition) in transitions {
        let mut host = Host::leader();
        prepare(&mut host, 1).expect("is the leader");
        host.replica.schedule_append(host.now).expect("is the leader");
        transition(&mut host);
        host.effects.clear();
        host.tick();
        assert_eq!(host.role_and_epoch().0, role);
        assert_eq!((appended_batches(&mut host), host.replica.log().end_offset()), (vec![], 13));
        assert!(prepare(&mut host, 1).is_err());
        assert!(host.replica.schedule_append(host.now).is_err());
        // After a re-election the leader appends at its log end offset.
        if role == Unattached {
            host.elect(&[2]);
            assert_eq!(host.replica.log().end_offset(), 14);
        }
    }
}

/// A leader appends in order, so records that are prepared but not scheduled also block later
/// control records.
#[test]
fn control_records_wait_for_earlier_prepared_records() {
    let unknown_leader = ElectionState::with_unknown_leader(5, []);
    let disk = static_storage(&[1], &[(9, 4)], unknown_leader);
    let mut host = Host::start(config(), disk);
    host.tick();
    host.effects.clear();
    prepare(&mut host, 1).expect("is the leader");
    let upgraded =
        host.replica.upgrade_kraft_version(6, KRaftVersion::V1, UpgradeMode::Apply, host.now);
    assert_eq!(upgraded, Ok(true));
    host.advance(1_000);
    assert_eq!(appended_batches(&mut host), []);
    host.replica.schedule_append(host.now).expect("is the leader");
    host.tick();
    assert_eq!(appended_batches(&mut host), [(11, 11, false), (12, 13, true)]);
}

/// Kafka reports these records as committed, although a crash can lose them.
#[test]
fn unflushed_records_of_the_only_voter_are_not_committed() {
    let mut host = leader_with_linger();
    prepare(&mut host, 1).expect("is the leader");
    host.replica.schedule_append(host.now).expect("is the leader");
    host.now = host.now.saturating_add(50);
    host.replica.handle_timeout(&mut ZeroRandom, host.now);
    let mut effects = Vec::new();
    while let Some(effect) = host.replica.poll_effect() {
        effects.push(effect);
    }
    assert!(effects.contains(&ReplicaEffect::Flush { end_offset: 14 }), "{effects:?}");
    assert!(!effects.contains(&ReplicaEffect::HighWatermark(14)), "{effects:?}");
    assert_eq!(host.replica.log().high_watermark(), 13);
    host.replica.flushed(14, &mut ZeroRandom, host.now);
    host.execute_effects();
    assert!(host.effects.contains(&ReplicaEffect::HighWatermark(14)), "{:?}", host.effects);
}

#[test]
fn rejected_appends_change_nothing() {
    let mut host = Host::single_voter_leader();
    let now = host.now;
    let limit = host.replica.config().max_batch_bytes;
    let replica = &mut host.replica;
    let stale = ReplicaAppendError::NotLeader { epoch: 5 };
    assert_eq!(replica.prepare_append(5, records(1, 1), now), Err(stale));
    let future = ReplicaAppendError::FutureEpoch { epoch: 7 };
    assert_eq!(replica.prepare_append(7, records(1, 1), now), Err(future));
    assert_eq!(replica.prepare_append(6, Vec::new(), now), Err(ReplicaAppendError::Empty));
    let large = replica.prepare_append(6, records(1, limit), now);
    assert!(matches!(large, Err(ReplicaAppendError::TooLarge { .. })), "{large:?}");
    assert_eq!(replica.prepare_append(6, records(1, 1), now), Ok(13));
}

#[test]
fn pending_batches_are_bounded_by_max_batches() {
    let mut host = Host::single_voter_leader();
    host.effects.clear();
    let now = host.now;
    let (limit, max_batches) =
        (host.replica.config().max_batch_bytes, host.replica.config().max_batches);
    let mut prepare = || host.replica.prepare_append(6, records(1, limit - 100), now);
    // One batch is open in addition to the `max_batches` completed batches.
    for _ in 0..=max_batches {
        prepare().expect("below max_batches");
    }
    assert_eq!(prepare(), Err(ReplicaAppendError::TooManyBatches { waiting: max_batches }));
    host.replica.schedule_append(now).expect("is the leader");
    host.tick();
    assert_eq!(appended_batches(&mut host).len(), max_batches + 1);
}

#[test]
fn a_follower_rejects_appends() {
    let mut host = Host::follower();
    let not_leader = ReplicaAppendError::NotLeader { epoch: 5 };
    assert_eq!(host.replica.prepare_append(5, records(1, 1), host.now), Err(not_leader));
    assert_eq!(host.replica.schedule_append(host.now), Err(not_leader));
}
