//! A host that only reports its events to `VoterChanges`, and executes the effects that it polls.

use crate::events::{warnings, without_host_mistakes};
use crate::nodes::{endpoints, key, key_with_directory, listener, voter, voters};
use crate::quorum::{CLUSTER, EPOCH, SUPPORTS_ALL_VERSIONS, add_voter, control_log};
use kafka_coordination::kraft::log::{
    ControlLog, ControlRecord, EpochStartError, NextRead, OffsetAndEpoch,
};
use kafka_coordination::kraft::message::{Acknowledge, AddVoter, RemoveVoter};
use kafka_coordination::kraft::voter_changes::{
    ChangeConfig, ChangeEffect, ChangeError, LeaderError, VoterChanges,
};
use kafka_coordination::kraft::voters::{KRaftVersion, ReplicaKey, VoterNode};
use kafka_coordination::kraft::{UpgradeError, UpgradeMode};
use kafka_coordination::{Monotonic, RequestId};

const NOW: Monotonic = Monotonic::from_millis(1_000);
const REQUEST: RequestId = RequestId(1);

fn config() -> ChangeConfig {
    ChangeConfig::new(CLUSTER, listener())
}

fn answer(result: Result<(), ChangeError>) -> ChangeEffect {
    ChangeEffect::Answer { request: REQUEST, result, leader: None }
}

struct Host {
    log: ControlLog,
    changes: VoterChanges,
}

impl Host {
    /// Node 1 leads, and the voters 1 and 2 have the first batch of its epoch.
    fn elected(config: ChangeConfig, log: ControlLog) -> Self {
        let changes = VoterChanges::new(config, voter(1), EPOCH, vec![1, 2], &log, NOW).unwrap();
        let mut host = Self { log, changes };
        assert_eq!(host.poll(), []);
        host.replicate();
        host
    }

    fn new() -> Self {
        Self::elected(config(), control_log(&[(2, voters([1, 2]))]))
    }

    /// Executes the appends and probes, and returns the other effects.
    fn poll(&mut self) -> Vec<ChangeEffect> {
        let Self { log, changes } = self;
        let mut others = Vec::new();
        while let Some(effect) = changes.poll_effect(log).unwrap() {
            match effect {
                ChangeEffect::Append { records } => {
                    log.on_control_batch(log.next_offset().max(0), &records).unwrap();
                }
                ChangeEffect::Probe { id, .. } => {
                    _ = changes.probed(id, SUPPORTS_ALL_VERSIONS, log, NOW).unwrap();
                }
                other => others.push(other),
            }
        }
        others
    }

    /// Polls an append, as a host does that only queues it.
    fn take_append(&mut self) -> Vec<ControlRecord> {
        let effect = self.changes.poll_effect(&self.log);
        let Ok(Some(ChangeEffect::Append { records })) = effect else { panic!("{effect:?}") };
        records
    }

    fn queue_removal(&mut self, id: i32) -> Vec<ControlRecord> {
        let remove = RemoveVoter { cluster_id: None, voter: key(id) };
        self.changes.remove_voter(REQUEST, &remove, &self.log, NOW).unwrap();
        self.take_append()
    }

    fn append(&mut self, records: &[ControlRecord]) {
        self.log.on_control_batch(self.log.next_offset(), records).unwrap();
    }

    fn append_data(&mut self) {
        let end = self.log.next_offset();
        self.log.on_data(end, end).unwrap();
    }

    fn catch_up(&mut self, replica: ReplicaKey) {
        self.changes.fetched(replica, self.log.next_offset(), &self.log, NOW).unwrap();
    }

    fn replicate(&mut self) {
        self.changes.flushed(self.log.next_offset(), &self.log).unwrap();
        self.catch_up(key(2));
    }

    fn remove(&mut self, id: i32, now: Monotonic) -> Vec<ChangeEffect> {
        let remove = RemoveVoter { cluster_id: None, voter: key(id) };
        self.changes.remove_voter(REQUEST, &remove, &self.log, now).unwrap();
        self.poll()
    }
}

#[test]
fn a_leader_that_removes_itself_gets_its_answer_and_then_resigns() {
    let mut host = Host::new();
    assert_eq!(host.remove(1, NOW), []);
    assert_eq!(host.log.voters(), &voters([2]));
    host.catch_up(key(2));
    assert_eq!(host.poll(), [answer(Ok(())), ChangeEffect::Resign]);
    assert_eq!(host.poll(), []);
}

#[test]
fn an_addition_that_is_acknowledged_at_its_append_needs_no_further_event() {
    let mut host = Host::new();
    host.catch_up(key(3));
    let add = AddVoter { acknowledge: Acknowledge::Appended, ..add_voter(key(3)) };
    host.changes.add_voter(REQUEST, &add, &host.log, NOW).unwrap();
    assert_eq!(host.poll(), [answer(Ok(()))]);
    assert_eq!(host.changes.leader().voters(), &voters([1, 2, 3]));
}

#[test]
fn a_commit_counts_though_the_host_handles_a_timeout_before_it_polls() {
    for removed in [1, 2] {
        let mut host = Host::new();
        assert_eq!(host.remove(removed, NOW), []);
        let deadline = host.changes.next_deadline().unwrap();
        host.replicate();
        host.changes.handle_timeout(deadline);
        assert_eq!(host.poll().first(), Some(&answer(Ok(()))), "{removed}");
    }
}

#[test]
fn a_change_without_a_commit_ends_at_its_timeout_or_at_the_close() {
    let [mut late, mut deposed] = [Host::new(), Host::new()];
    assert_eq!((late.remove(1, NOW), deposed.remove(1, NOW)), (vec![], vec![]));
    late.changes.handle_timeout(late.changes.next_deadline().unwrap());
    assert_eq!(late.poll(), [answer(Err(ChangeError::TimedOut))]);
    assert_eq!(late.changes.stats().timed_out, 1);
    deposed.changes.close();
    assert_eq!(deposed.poll(), [answer(Err(ChangeError::LeadershipLost))]);
}

#[test]
fn a_leader_that_shuts_down_rejects_changes() {
    let mut host = Host::new();
    host.changes.shut_down();
    assert_eq!(host.remove(2, NOW), [answer(Err(ChangeError::ShuttingDown))]);
}

#[test]
fn a_voter_is_alive_for_one_and_a_half_fetch_timeouts() {
    for (ms, is_alive) in [(149, true), (151, false)] {
        let log = control_log(&[(2, voters([1, 2]))]);
        let mut host = Host::elected(config().with_fetch_timeout_ms(100), log);
        assert_eq!(host.remove(1, NOW.saturating_add(ms)).is_empty(), is_alive, "{ms}");
    }
}

#[test]
fn the_timers_of_the_leader_can_be_restarted() {
    let Host { mut changes, .. } = Host::new();
    let later = NOW.saturating_add(1_000);
    changes.heard_from(key(2), later).unwrap();
    changes.restart_begin_quorum(later);
    changes.acknowledged(2);
    let leader = changes.leader();
    assert_eq!(leader.check_quorum_remaining_ms(later), 3_000);
    assert_eq!(leader.begin_quorum_remaining_ms(later), 1_000);
    assert!(leader.replica(&key(2)).unwrap().has_acknowledged());
}

#[test]
fn static_voters_start_an_empty_log_and_need_directory_ids_to_upgrade() {
    let mut host = Host::elected(config(), ControlLog::new(crate::nodes::static_voters([1, 2])));
    let leader = host.changes.leader();
    assert_eq!((leader.epoch_start_offset(), leader.high_watermark()), (0, Some(1)));
    let upgrade = |host: &mut Host| {
        host.changes.upgrade_version(EPOCH, KRaftVersion::V1, UpgradeMode::Apply, &host.log)
    };
    assert!(upgrade(&mut host).is_err());
    let update = crate::quorum::update_voter(key(2));
    host.changes.update_voter(REQUEST, &update, &host.log, NOW).unwrap();
    assert!(matches!(host.poll()[..], [ChangeEffect::Answer { result: Ok(()), .. }]));
    assert_eq!((upgrade(&mut host), host.poll()), (Ok(true), vec![]));
    assert_eq!((host.log.kraft_version(), host.log.voters()), (KRaftVersion::V1, &voters([1, 2])));
}

#[test]
fn static_voters_with_directory_ids_can_elect_a_leader_after_their_upgrade() {
    let mut host = Host::elected(config(), ControlLog::new(voters([1, 2])));
    let Host { log, changes } = &mut host;
    assert_eq!(changes.upgrade_version(EPOCH, KRaftVersion::V1, UpgradeMode::Apply, log), Ok(true));
    assert_eq!(host.poll(), []);
    let next = VoterChanges::new(config(), voter(2), EPOCH + 1, vec![1, 2], &host.log, NOW);
    assert_eq!(next.unwrap().leader().voters(), &voters([1, 2]));
}

#[test]
fn a_replica_that_may_not_stand_cannot_lead() {
    let (log, key) = (control_log(&[(2, voters([1, 2]))]), key_with_directory(1, 2));
    let result = VoterChanges::new(config(), VoterNode { key, ..voter(1) }, 1, vec![], &log, NOW);
    assert_eq!(result, Err(LeaderError::EpochStart(EpochStartError::NotVoter { key })));
}

#[test]
fn an_offset_that_contradicts_the_log_does_not_count() {
    let Host { mut log, mut changes } = Host::new();
    let (end, before) = (log.next_offset(), changes.clone());
    let beyond = Err(LeaderError::BeyondEnd { offset: end + 1, end });
    assert_eq!(changes.flushed(end + 1, &log), beyond);
    assert_eq!(changes.fetched(key(2), end + 1, &log, NOW), beyond);

    // A leader's log is never truncated.
    log.truncate_to(end - 1);
    let went_back = LeaderError::EndOffsetWentBack { from: end, to: end - 1 };
    assert_eq!(changes.add_voter(REQUEST, &add_voter(key(3)), &log, NOW), Err(went_back));
    assert_eq!(changes.poll_effect(&log), Err(went_back));
    assert_eq!(changes, before);
}

#[test]
fn the_first_effect_starts_the_epoch() {
    let log = control_log(&[(2, voters([1, 2]))]);
    let mut changes = VoterChanges::new(config(), voter(1), EPOCH, vec![1, 2], &log, NOW).unwrap();
    let Ok(Some(ChangeEffect::Append { records })) = changes.poll_effect(&log) else { panic!() };
    let [ControlRecord::LeaderChange(change)] = records.as_slice() else { panic!("{records:?}") };
    assert_eq!((change.leader_id, change.granting_voters.as_slice()), (1, &[1, 2][..]));
}

/// The first batch has voters in a quorum's first epoch, and after the leader has moved.
#[test]
fn no_change_starts_while_data_overtakes_the_voters_of_the_first_batch() {
    let moved = VoterNode { endpoints: endpoints(9), ..voter(1) };
    for (offset, local) in [(-1, voter(1)), (2, moved)] {
        let log = control_log(&[(offset, voters([1, 2, 3]))]);
        let changes = VoterChanges::new(config(), local, EPOCH, vec![1, 2], &log, NOW).unwrap();
        let mut host = Host { log, changes };
        let first_batch = host.take_append();
        host.append_data();
        host.replicate();
        assert_eq!(host.changes.leader().high_watermark(), Some(host.log.next_offset()));
        assert_eq!(host.remove(3, NOW), [answer(Err(ChangeError::ChangePending))]);

        host.append(&first_batch);
        host.replicate();
        assert_eq!(host.remove(3, NOW), []);
        host.replicate();
        assert_eq!(host.poll(), [answer(Ok(()))]);
        assert!(host.log.voters().ids().eq([1, 2]));
    }
}

#[test]
fn a_node_that_no_longer_leads_writes_nothing() {
    let three = || Host::elected(config(), control_log(&[(2, voters([1, 2, 3]))]));
    let [mut closed, mut removed] = [three(), three()];
    closed.changes.close();
    closed.changes.shut_down();
    removed.catch_up(key(3));
    assert_eq!(removed.remove(1, NOW), []);
    removed.catch_up(key(2));
    removed.catch_up(key(3));
    let before = [vec![], vec![answer(Ok(())), ChangeEffect::Resign]];
    for (mut host, mut expected) in [closed, removed].into_iter().zip(before) {
        let log = host.log.clone();
        let update = crate::quorum::update_voter(key(2));
        host.changes.update_voter(REQUEST, &update, &log, NOW).unwrap();
        host.changes.add_voter(REQUEST, &add_voter(key(4)), &log, NOW).unwrap();
        let upgrade =
            host.changes.upgrade_version(EPOCH, KRaftVersion::V1, UpgradeMode::Apply, &log);
        assert_eq!(upgrade, Err(UpgradeError::NotLeader));
        expected.extend([0; 3].map(|_| answer(Err(ChangeError::NotLeader))));
        assert_eq!(host.remove(3, NOW), expected);
        assert_eq!(host.log, log);
    }
}

#[test]
fn a_close_withdraws_an_append_that_was_not_polled() {
    let mut host = Host::new();
    let remove = RemoveVoter { cluster_id: None, voter: key(2) };
    host.changes.remove_voter(REQUEST, &remove, &host.log, NOW).unwrap();
    host.changes.close();
    assert_eq!(host.poll(), [answer(Err(ChangeError::LeadershipLost))]);
    assert_eq!(host.log.voters(), &voters([1, 2]));
}

#[test]
fn a_deposed_leader_answers_though_its_log_was_truncated() {
    let mut host = Host::new();
    let end = host.log.next_offset();
    assert_eq!(host.remove(1, NOW), []);
    host.log.truncate_to(end);
    host.changes.close();
    host.replicate();
    assert_eq!(host.poll(), [answer(Err(ChangeError::LeadershipLost))]);
}

/// Checks that the epoch ends with one warning, and that the change in progress fails.
fn assert_resigns(mut host: Host) {
    let (effects, warnings) = warnings(|| {
        host.replicate();
        host.poll()
    });
    assert_eq!(effects, [answer(Err(ChangeError::LeadershipLost)), ChangeEffect::Resign]);
    let [warning] = &warnings[..] else { panic!("{warnings:?}") };
    assert!(warning.contains("host_must=\"VoterChanges::close\""), "{warning}");
    assert_eq!(host.remove(2, NOW), [answer(Err(ChangeError::NotLeader))]);
}

#[test]
fn a_leader_whose_log_was_truncated_and_has_grown_again_resigns() {
    for has_call_between in [false, true] {
        let mut host = Host::new();
        let end = host.log.next_offset();
        assert_eq!(host.remove(2, NOW), []);
        host.log.truncate_to(end);
        if has_call_between {
            let went_back = LeaderError::EndOffsetWentBack { from: end + 1, to: end };
            assert_eq!(host.changes.poll_effect(&host.log), Err(went_back));
        }
        host.append_data();
        assert_resigns(host);
    }
}

/// The voters of the snapshot would pass for the queued record.
#[test]
fn a_leader_that_loads_a_snapshot_resigns() {
    let mut host = Host::new();
    host.queue_removal(2);
    let records =
        [ControlRecord::KRaftVersion(KRaftVersion::V1), ControlRecord::Voters(voters([1, 2]))];
    host.log.load_snapshot(host.log.next_offset() + 1, records).unwrap();
    assert_resigns(host);
}

/// The other leader's voters would pass for the queued record.
#[test]
fn a_leader_that_gets_another_leaders_records_resigns() {
    let mut host = Host::new();
    host.queue_removal(2);
    let moved = VoterNode { endpoints: endpoints(9), ..voter(2) };
    host.append(&host.log.epoch_start(&moved, [1, 2]).unwrap());
    assert_resigns(host);
}

#[test]
fn a_leader_whose_log_was_truncated_makes_no_upgrade() {
    let mut host = Host::elected(config(), ControlLog::new(voters([1, 2])));
    let upgrade = |Host { log, changes }: &mut Host| {
        changes.upgrade_version(EPOCH, KRaftVersion::V1, UpgradeMode::Apply, log)
    };
    host.log.truncate_to(0);
    assert_eq!(upgrade(&mut host), Err(UpgradeError::NotLeader));
    host.append_data();
    assert_eq!(upgrade(&mut host), Err(UpgradeError::NotLeader));
    assert_eq!(host.poll(), [ChangeEffect::Resign]);
}

#[test]
fn a_leader_that_makes_a_snapshot_and_deletes_the_log_before_it_goes_on() {
    for is_queued in [true, false] {
        let mut host = Host::new();
        let committed = host.log.next_offset();
        let records = host.queue_removal(2);
        if !is_queued {
            host.append(&records);
        }
        without_host_mistakes(|| {
            let (snapshot, end) = (OffsetAndEpoch::new(committed, EPOCH), host.log.next_offset());
            host.log.on_snapshot(committed);
            assert_eq!(host.log.next_read(Some(snapshot), committed, end), NextRead::Nothing);
            // A Raft may report a truncation that removes nothing.
            host.log.truncate_to(end);
            assert_eq!(host.poll(), []);
            if is_queued {
                host.append(&records);
            }
            host.replicate();
            assert_eq!(host.poll(), [answer(Ok(()))]);
        });
    }
}

#[test]
fn what_happened_to_the_log_before_the_election_ends_no_epoch() {
    for is_truncated in [false, true] {
        let mut log = control_log(&[(-1, voters([1, 2]))]);
        log.on_control_batch(0, &log.epoch_start(&voter(2), [1, 2]).unwrap()).unwrap();
        if is_truncated {
            log.truncate_to(0);
        }
        let mut host = Host::elected(config(), log);
        assert_eq!(host.remove(2, NOW), []);
        host.replicate();
        assert_eq!(host.poll(), [answer(Ok(()))]);
    }
}

#[test]
fn each_append_that_blocks_requests_for_five_timeouts_is_named_once() {
    let mut host = Host::elected(config(), control_log(&[(2, voters([1, 2, 3]))]));
    for id in [3, 2] {
        let records = host.queue_removal(id);
        let counts = [0, 10_000, 10_001, 60_000].map(|ms| {
            let (effects, warnings) = warnings(|| host.remove(2, NOW.saturating_add(ms)));
            assert_eq!(effects.last(), Some(&answer(Err(ChangeError::ChangePending))));
            warnings.iter().filter(|it| it.contains("waits_for=\"ChangeEffect::Append\"")).count()
        });
        assert_eq!(counts, [0, 0, 1, 0], "{id}");
        // The record was only late.
        host.append(&records);
        host.replicate();
    }
    assert_eq!(host.changes.leader().voters(), &voters([1]));
}

#[test]
fn a_record_that_is_in_the_log_gives_no_warning_though_the_host_has_not_polled() {
    let mut host = Host::new();
    let records = host.queue_removal(2);
    assert_eq!(host.remove(2, NOW), [answer(Err(ChangeError::ChangePending))]);
    host.append(&records);
    let (_, warnings) = warnings(|| host.remove(2, NOW.saturating_add(60_000)));
    assert_eq!(warnings, [""; 0]);
}
