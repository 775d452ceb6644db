//! The invariants of voter sets, their encoding and their history: one test per invariant.

use crate::nodes::{key_with_directory, voters};
use crate::seed::cases;
use kafka_coordination::Timestamp;
use kafka_coordination::kraft::log::{
    ControlLog, ControlRecord, LogHistory, NextRead, OffsetAndEpoch, VotersRecord,
};
use kafka_coordination::kraft::voters::{
    Endpoint, Endpoints, KRaftVersion, ReplicaKey, SupportedVersions, VoterNode, VoterSet,
};
use proptest::prelude::*;
use std::collections::BTreeMap;

const CASES: u32 = 300;

fn replica() -> impl Strategy<Value = ReplicaKey> {
    (0..6, 0..3_u32).prop_map(|(id, dir)| {
        if dir == 0 { ReplicaKey::without_directory(id) } else { key_with_directory(id, dir) }
    })
}

fn endpoints() -> impl Strategy<Value = Endpoints> {
    let endpoint = ("[A-Z]{1,2}", "[a-z:.]{0,12}", any::<u16>());
    let endpoints = prop::collection::vec(endpoint, 0..4);
    endpoints.prop_map(|all| {
        all.into_iter().map(|(name, host, port)| Endpoint::new(name.as_str(), host, port)).collect()
    })
}

fn voter_node() -> impl Strategy<Value = VoterNode> {
    (replica(), endpoints(), 0..3_i16, 0..3_i16).prop_map(|(key, endpoints, min, extra)| {
        let supported_versions = SupportedVersions::new(min, min + extra).unwrap();
        VoterNode { key, endpoints, supported_versions }
    })
}

fn voter_set() -> impl Strategy<Value = VoterSet> {
    prop::collection::vec(voter_node(), 0..6).prop_map(VoterSet::new)
}

proptest! {
    #![proptest_config(cases(CASES))]

    #[test]
    fn a_voter_set_round_trips_through_its_voters_record(set in voter_set()) {
        let mut value = Vec::new();
        set.encode(&mut value).unwrap();
        let mut rest = value.as_slice();
        let decoded = VotersRecord::decode(&mut rest).unwrap().to_voter_set();
        prop_assert_eq!(decoded, Ok(set));
        prop_assert!(rest.is_empty());
    }

    #[test]
    fn an_addition_and_a_removal_undo_each_other(set in voter_set(), voter in voter_node()) {
        if let Ok(larger) = set.add_voter(voter.clone())
            && !set.is_empty()
        {
            prop_assert_eq!(larger.remove_voter(&voter.key), Ok(set.clone()));
        }
        for voter in &set {
            if let Ok(smaller) = set.remove_voter(&voter.key) {
                prop_assert_eq!(smaller.add_voter(voter.clone()), Ok(set.clone()));
            }
        }
    }

    #[test]
    fn additions_and_removals_change_the_size_by_one_and_updates_keep_the_ids(
        set in voter_set(),
        voter in voter_node(),
    ) {
        if let Ok(larger) = set.add_voter(voter.clone()) {
            prop_assert_eq!(larger.len(), set.len() + 1);
        }
        if let Ok(smaller) = set.remove_voter(&voter.key) {
            prop_assert_eq!(smaller.len() + 1, set.len());
            prop_assert!(!smaller.is_empty());
        }
        let updates = [
            set.update_voter(voter.clone()),
            set.update_voter_ignoring_directory_id(voter.clone()),
        ];
        for updated in updates.into_iter().flatten() {
            prop_assert!(updated.ids().eq(set.ids()));
            prop_assert_eq!(updated.get(voter.key.id), Some(&voter));
        }
    }

    #[test]
    fn majorities_before_and_after_each_addition_or_removal_overlap(
        set in voter_set(),
        changes in prop::collection::vec((voter_node(), any::<bool>()), 0..12),
    ) {
        let mut current = set;
        for (voter, is_add) in changes {
            let changed =
                if is_add { current.add_voter(voter) } else { current.remove_voter(&voter.key) };
            if let Ok(next) = changed {
                prop_assert!(current.has_overlapping_majority(&next));
                prop_assert!(next.has_overlapping_majority(&current));
                current = next;
            }
        }
    }

    #[test]
    fn is_voter_and_is_only_voter_agree_with_the_ids(
        set in voter_set(),
        key in replica(),
    ) {
        prop_assert!(!set.is_voter(&key) || set.ids().any(|id| id == key.id));
        prop_assert_eq!(set.is_only_voter(&key), set.len() == 1 && set.is_voter(&key));
    }

    #[cfg(feature = "raft")]
    #[test]
    fn initial_voters_round_trip_through_their_string(
        entries in prop::collection::btree_map(
            any::<u16>(), ("[a-z0-9:.-]{0,12}", 1..=u16::MAX, 1..u128::MAX), 1..5,
        ),
    ) {
        use kafka_coordination::kraft::format::{DynamicVoter, DynamicVoters};
        use kafka_coordination::kraft::voters::DirectoryId;
        let voter = |(id, (host, port, directory)): (u16, (String, u16, u128))| {
            let directory_id = DirectoryId::from_u128(directory).unwrap();
            DynamicVoter::new(id.into(), host, port, directory_id).unwrap()
        };
        let voters = DynamicVoters::new(entries.into_iter().map(voter)).unwrap();
        prop_assert_eq!(voters.to_string().parse(), Ok(voters));
    }
}

/// An operation on a `LogHistory`.
#[derive(Clone, Debug)]
enum HistoryOp {
    Add { offset: i64 },
    TruncateNew { end: i64 },
    TruncateOld { start: i64 },
}

fn history_op() -> impl Strategy<Value = HistoryOp> {
    let offset = -2..40_i64;
    prop_oneof![
        4 => offset.clone().prop_map(|offset| HistoryOp::Add { offset }),
        1 => offset.clone().prop_map(|end| HistoryOp::TruncateNew { end }),
        1 => offset.prop_map(|start| HistoryOp::TruncateOld { start }),
    ]
}

proptest! {
    #![proptest_config(cases(CASES))]

    #[test]
    fn log_history_matches_a_naive_list(
        history_ops in prop::collection::vec(history_op(), 0..40),
    ) {
        let mut history = LogHistory::new();
        let mut model: Vec<(i64, usize)> = Vec::new();
        for (value, history_op) in history_ops.into_iter().enumerate() {
            match history_op {
                HistoryOp::Add { offset } => {
                    let is_valid = offset >= -1 && model.iter().all(|&(at, _)| at < offset);
                    prop_assert_eq!(history.add_at(offset, value).is_ok(), is_valid);
                    if is_valid {
                        model.push((offset, value));
                    }
                }
                HistoryOp::TruncateNew { end } => {
                    history.truncate_new_entries(end);
                    model.retain(|&(at, _)| at < end);
                }
                HistoryOp::TruncateOld { start } => {
                    history.truncate_old_entries(start);
                    let kept = model.iter().map(|&(at, _)| at).filter(|&at| at <= start).max();
                    model.retain(|&(at, _)| at > start || Some(at) == kept);
                }
            }
            prop_assert!(history.iter().map(|(at, value)| (at, *value)).eq(model.iter().copied()));
            for offset in -3..42 {
                let expected = model.iter().rev().find(|&&(at, _)| at <= offset).map(|(_, value)| value);
                prop_assert_eq!(history.value_at_or_before(offset), expected);
            }
        }
    }

    #[test]
    fn truncating_old_entries_keeps_the_values_from_the_start_offset_on(
        offsets in prop::collection::btree_set(-1..40_i64, 0..10),
        start in -2..42_i64,
    ) {
        let mut history = LogHistory::new();
        for offset in offsets {
            history.add_at(offset, offset).unwrap();
        }
        let before = history.clone();
        history.truncate_old_entries(start);
        for offset in start..45 {
            let expected = before.value_at_or_before(offset);
            prop_assert_eq!(history.value_at_or_before(offset), expected);
        }
    }
}

/// A batch of the log.
#[derive(Clone, Debug)]
enum Batch {
    Data { records: i64 },
    Control(Vec<ControlRecord>),
}

impl Batch {
    fn records(&self) -> i64 {
        match self {
            Self::Data { records } => *records,
            Self::Control(records) => i64::try_from(records.len()).unwrap(),
        }
    }
}

fn batch() -> impl Strategy<Value = Batch> {
    let record = prop_oneof![
        Just(ControlRecord::LeaderChange(kafka_coordination::kraft::log::LeaderChange::default())),
        Just(ControlRecord::KRaftVersion(KRaftVersion::V1)),
        prop::collection::vec(1..6_i32, 1..4).prop_map(|ids| ControlRecord::Voters(voters(ids))),
    ];
    prop_oneof![
        (1..5_i64).prop_map(|records| Batch::Data { records }),
        prop::collection::vec(record, 1..4).prop_map(Batch::Control),
    ]
}

/// Generates the control records of a snapshot.
fn snapshot() -> impl Strategy<Value = Vec<ControlRecord>> {
    let version = prop::option::of(Just(ControlRecord::KRaftVersion(KRaftVersion::V1)));
    let ids = prop::option::of(prop::collection::vec(1..6_i32, 1..4));
    (version, ids).prop_map(|(version, ids)| {
        let header = ControlRecord::SnapshotHeader {
            last_contained_log_timestamp: Timestamp::from_millis(0),
        };
        let voters = ids.map(|ids| ControlRecord::Voters(voters(ids)));
        [Some(header), version, voters].into_iter().flatten().collect()
    })
}

/// A log, and its snapshots by end offset.
#[derive(Clone, Debug, Default)]
struct Log {
    start: i64,
    batches: Vec<Batch>,
    snapshots: BTreeMap<i64, Vec<ControlRecord>>,
}

impl Log {
    fn end(&self) -> i64 {
        self.start + self.batches.iter().map(Batch::records).sum::<i64>()
    }

    /// Removes whole batches until the log ends at or before `offset`. Returns the new end offset.
    fn truncate(&mut self, offset: i64) -> i64 {
        while self.end() > offset && self.batches.pop().is_some() {}
        self.end()
    }

    /// Feeds `control_log` the snapshot and batches that `next_read` requests, up to offset `end`.
    fn read(&self, control_log: &mut ControlLog, end: i64) {
        let latest = self.snapshots.last_key_value();
        let latest = latest.map(|(&end, _)| OffsetAndEpoch::new(end, i32::from(end > 0)));
        loop {
            match control_log.next_read(latest, self.start, end) {
                NextRead::Nothing => return,
                NextRead::Snapshot(id) => {
                    control_log
                        .load_snapshot(id.offset, self.snapshots[&id.offset].clone())
                        .unwrap();
                }
                NextRead::Log { from } => {
                    let mut base_offset = self.start;
                    for batch in &self.batches {
                        if base_offset == from {
                            match batch {
                                Batch::Data { records } => {
                                    control_log.on_data(from, from + records - 1).unwrap();
                                }
                                Batch::Control(records) => {
                                    control_log.on_control_batch(from, records).unwrap();
                                }
                            }
                            break;
                        }
                        base_offset += batch.records();
                    }
                }
            }
        }
    }

    /// Returns a new `ControlLog` that has read the whole log.
    fn read_from_scratch(&self) -> ControlLog {
        let mut control_log = ControlLog::new(voters([9]));
        self.read(&mut control_log, self.end());
        control_log
    }
}

/// An operation on the log.
#[derive(Clone, Debug)]
enum LogOp {
    Append(Vec<Batch>),
    Truncate {
        below_end: i64,
    },
    /// A leader's snapshot replaces the log.
    InstallSnapshot {
        beyond_end: i64,
        records: Vec<ControlRecord>,
    },
}

fn log_op() -> impl Strategy<Value = LogOp> {
    prop_oneof![
        4 => prop::collection::vec(batch(), 0..4).prop_map(LogOp::Append),
        2 => (0..8_i64).prop_map(|below_end| LogOp::Truncate { below_end }),
        1 => (1..9_i64, snapshot())
            .prop_map(|(beyond_end, records)| LogOp::InstallSnapshot { beyond_end, records }),
    ]
}

proptest! {
    #![proptest_config(cases(CASES))]

    #[test]
    fn after_any_operations_the_state_equals_a_fresh_read_of_the_log(
        bootstrap in prop::option::of(snapshot()),
        log_ops in prop::collection::vec(log_op(), 0..12),
    ) {
        let mut log = Log::default();
        log.snapshots.extend(bootstrap.map(|records| (0, records)));
        let mut control_log = log.read_from_scratch();
        for log_op in log_ops {
            match log_op {
                LogOp::Append(batches) => log.batches.extend(batches),
                LogOp::Truncate { below_end } => {
                    let end = log.truncate((log.end() - below_end).max(log.start));
                    control_log.truncate_to(end);
                    prop_assert!(control_log.next_offset() <= end);
                }
                LogOp::InstallSnapshot { beyond_end, records } => {
                    let end = log.end() + beyond_end;
                    let snapshots = BTreeMap::from([(end, records)]);
                    log = Log { start: end, batches: Vec::new(), snapshots };
                }
            }
            log.read(&mut control_log, log.end());
            prop_assert_eq!(control_log.next_offset(), log.end());
            prop_assert_eq!(&control_log, &log.read_from_scratch());
        }
    }

    #[test]
    fn reading_a_log_incrementally_equals_reading_it_at_once(
        bootstrap in prop::option::of(snapshot()),
        batches in prop::collection::vec(batch(), 0..12),
    ) {
        let mut log = Log { batches, ..Log::default() };
        log.snapshots.extend(bootstrap.map(|records| (0, records)));
        let mut control_log = ControlLog::new(voters([9]));
        let mut end = 0;
        for batch in &log.batches {
            log.read(&mut control_log, end);
            end += batch.records();
        }
        log.read(&mut control_log, end);
        prop_assert_eq!(control_log, log.read_from_scratch());
    }

    #[test]
    fn voters_at_an_offset_are_the_latest_voters_record_up_to_it(
        batches in prop::collection::vec(batch(), 0..12),
    ) {
        let log = Log { batches, ..Log::default() };
        let control_log = log.read_from_scratch();
        let (mut offset, mut latest_voters, mut level) = (0, None, KRaftVersion::V0);
        for batch in &log.batches {
            let records = match batch {
                Batch::Data { records } => vec![ControlRecord::SnapshotFooter; usize::try_from(*records).unwrap()],
                Batch::Control(records) => records.clone(),
            };
            for record in records {
                match record {
                    ControlRecord::Voters(voters) => latest_voters = Some(voters),
                    ControlRecord::KRaftVersion(version) => level = version,
                    _ => {}
                }
                prop_assert_eq!(control_log.voters_at(offset), Ok(latest_voters.as_ref()));
                prop_assert_eq!(control_log.kraft_version_at(offset), Ok(level));
                offset += 1;
            }
        }
        prop_assert!(control_log.voters_at(offset).is_err());
    }
}
