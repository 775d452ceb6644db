//! Unit tests of the journal, with strings as undo entries and events.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use proptest::collection::vec;
use proptest::prelude::*;

use super::{Deadline, GroupWrite, GroupWriteKind, Journal, UndoLog, WriteFailure};
use crate::error_code::ErrorCode;
use crate::heap::HeapSize;
use crate::time::{Monotonic, Timestamp};

/// A store that counts its changes, and how many of them are committed.
#[derive(Clone, Debug, Default, PartialEq)]
struct Counter {
    changes: u32,
    committed: u32,
}

impl UndoLog for Counter {
    fn position(&self) -> u32 {
        self.changes
    }

    fn commit_to(&mut self, position: u32) {
        self.committed = position;
    }

    fn roll_back_to(&mut self, position: u32) {
        self.changes = position;
    }

    fn undo_bytes(&self) -> usize {
        0
    }
}

impl HeapSize for &'static str {
    fn heap_size(&self) -> usize {
        self.len()
    }
}

type TestJournal = Journal<&'static str, &'static str, Counter>;

/// Creates a journal whose batches hold two records.
fn journal() -> TestJournal {
    Journal::new(Counter::default(), 120)
}

fn make_change(journal: &mut TestJournal, name: &'static str, has_record: bool) {
    if has_record {
        journal.records.put_tombstone(name.as_bytes());
    }
    journal.store.changes += 1;
    journal.push_undo(name);
}

fn run_operation(journal: &mut TestJournal, name: &'static str, has_record: bool) {
    make_change(journal, name, has_record);
    let operation = journal.finish(GroupWriteKind::Plain, Timestamp::from_millis(1));
    journal.defer(operation, Deadline { at: Monotonic::from_millis(5), sequence: 0 }, name);
}

fn completed(journal: &mut TestJournal) -> Vec<(&'static str, Result<(), WriteFailure>)> {
    core::iter::from_fn(|| journal.poll_completed()).collect()
}

fn keys(write: &GroupWrite) -> Vec<&[u8]> {
    write.records().map(|(key, _)| key).collect()
}

#[test]
fn operations_share_the_next_write_and_wait_for_the_high_watermark() {
    let mut journal = journal();
    run_operation(&mut journal, "a", true);
    let first = journal.poll_write().unwrap();
    run_operation(&mut journal, "b", true);
    run_operation(&mut journal, "c", true);
    assert_eq!(journal.poll_write(), None);
    journal.appended(first.id(), Ok(7));
    assert_eq!(keys(&journal.poll_write().unwrap()), [b"b", b"c"]);

    journal.committed(7);
    assert_eq!(completed(&mut journal), []);
    journal.committed(8);
    assert_eq!(completed(&mut journal), [("a", Ok(()))]);
    assert_eq!(journal.undo_entries().copied().collect::<Vec<_>>(), ["b", "c"]);
    assert_eq!(journal.store, Counter { changes: 3, committed: 1 });
}

#[test]
fn a_rejected_write_rolls_back_all_later_operations() {
    let mut journal = journal();
    run_operation(&mut journal, "a", true);
    let first = journal.poll_write().unwrap();
    journal.appended(first.id(), Ok(0));
    let pending_bytes = journal.pending_bytes();
    run_operation(&mut journal, "b", true);
    let second = journal.poll_write().unwrap();
    run_operation(&mut journal, "c", false);
    run_operation(&mut journal, "d", true);
    let rollback = journal.appended(second.id(), Err(ErrorCode::MessageTooLarge)).unwrap();
    assert_eq!(rollback.undo, ["d", "c", "b"]);
    let with_others = Err(WriteFailure::RejectedWithOthers);
    let own_error = Err(WriteFailure::Rejected(ErrorCode::MessageTooLarge));
    assert_eq!(completed(&mut journal), [("b", own_error), ("c", with_others), ("d", with_others)]);
    assert_eq!(journal.undo_entries().copied().collect::<Vec<_>>(), ["a"]);
    assert_eq!((journal.store.changes, journal.pending_bytes()), (1, pending_bytes));
    journal.appended(second.id(), Ok(1));
    assert_eq!(journal.poll_write(), None);
}

#[test]
fn a_rolled_back_operation_leaves_no_records_or_undo_entries() {
    let mut journal = journal();
    run_operation(&mut journal, "a", true);
    for name in ["b", "c", "d"] {
        make_change(&mut journal, name, true);
        journal.split_point();
    }
    assert_eq!(journal.roll_back_operation(), ["d", "c", "b"]);
    run_operation(&mut journal, "e", true);
    assert_eq!(keys(&journal.poll_write().unwrap()), [b"a", b"e"]);
    assert_eq!(journal.undo_entries().copied().collect::<Vec<_>>(), ["a", "e"]);
    assert_eq!(journal.store.changes, 2);
}

#[test]
fn a_large_operation_is_split_and_each_write_has_its_undo_entries() {
    let mut journal = journal();
    for (name, may_split) in [("a", true), ("b", false), ("c", true), ("d", true)] {
        make_change(&mut journal, name, true);
        if may_split {
            journal.split_point();
        }
    }
    run_operation(&mut journal, "e", true);
    let first = journal.poll_write().unwrap();
    journal.appended(first.id(), Ok(0));
    let second = journal.poll_write().unwrap();
    journal.appended(second.id(), Ok(1));
    journal.committed(3);
    let third = journal.poll_write().unwrap();
    assert_eq!([&first, &second, &third].map(|it| keys(it).concat()), [&b"a"[..], b"bc", b"de"]);
    assert_eq!(completed(&mut journal), []);

    let code = ErrorCode::NotEnoughReplicas;
    let rollback = journal.appended(third.id(), Err(code)).unwrap();
    assert_eq!((&*rollback.undo, rollback.is_oversized), (&["e", "d"][..], false));
    assert_eq!(completed(&mut journal), [("e", Err(WriteFailure::Rejected(code)))]);
    assert_eq!(journal.store, Counter { changes: 3, committed: 3 });
}

#[test]
fn an_operation_without_records_completes_at_once_in_an_idle_journal() {
    let mut journal = journal();
    run_operation(&mut journal, "a", false);
    assert_eq!(completed(&mut journal), [("a", Ok(()))]);
    assert_eq!((journal.undo_entries().count(), journal.store.committed), (0, 1));
}

#[test]
fn a_timeout_rolls_nothing_back() {
    let mut journal = journal();
    run_operation(&mut journal, "a", true);
    assert_eq!(journal.next_due().map(Deadline::at), Some(Monotonic::from_millis(5)));
    journal.time_out();
    assert_eq!(completed(&mut journal), [("a", Err(WriteFailure::TimedOut))]);
    assert_eq!((journal.next_due(), journal.undo_entries().count()), (None, 1));
}

#[test]
fn a_clone_adds_to_a_write_that_has_lost_its_spare_capacity() {
    let mut journal = journal();
    journal.records.reserve(1, 1_000);
    run_operation(&mut journal, "a", true);
    let mut clone = journal.clone();
    run_operation(&mut clone, "b", true);
    assert!(clone.pending_bytes() < journal.pending_bytes());
    assert_eq!(keys(&clone.poll_write().unwrap()), [b"a", b"b"]);
}

/// A part of an operation that a split cannot divide. Its key is that of each of its records.
#[derive(Clone, Copy, Debug)]
struct Part {
    key: &'static str,
    kind: GroupWriteKind,
    timestamp: Timestamp,
    records: usize,
    undo_entries: usize,
    store_changes: u32,
}

proptest! {
    /// Records, undo entries, changes of the store and log offsets are each counted on their own.
    #[test]
    fn a_write_commits_or_rolls_back_exactly_its_parts(
        operations in vec((0..3_i64, 0..100_i64, vec((1..3_usize, 0..3_usize, 0..3_u32), 1..4)), 1..8),
        results in vec(prop::option::weighted(0.85, 0..3_i64), 21),
        max_batch_bytes in 80..300_usize,
    ) {
        let mut journal = TestJournal::new(Counter::default(), max_batch_bytes);
        let mut keys = "a b c d e f g h i j k l m n o p q r s t u".split(' ');
        let mut parts = VecDeque::new();
        for (producer_id, timestamp, counts) in operations {
            let transactional = GroupWriteKind::Transactional { producer_id, producer_epoch: 7 };
            let kind = if producer_id == 2 { transactional } else { GroupWriteKind::Plain };
            let timestamp = Timestamp::from_millis(timestamp);
            for ((records, undo_entries, store_changes), key) in counts.into_iter().zip(&mut keys) {
                (0..records).for_each(|_| journal.records.put_tombstone(key.as_bytes()));
                (0..undo_entries).for_each(|_| journal.push_undo(key));
                journal.store.changes += store_changes;
                journal.split_point();
                parts.push_back(Part { key, kind, timestamp, records, undo_entries, store_changes });
            }
            journal.finish(kind, timestamp);
        }
        let (mut end_offset, mut committed) = (0, 0);
        for result in results {
            let Some(write) = journal.poll_write() else { break };
            prop_assert_eq!(write.timestamp(), parts[0].timestamp);
            let undo = parts.iter().flat_map(|it| core::iter::repeat_n(it.key, it.undo_entries));
            let Some(gap) = result else {
                let rollback = journal.appended(write.id(), Err(ErrorCode::NotEnoughReplicas));
                prop_assert_eq!(rollback.unwrap().undo, undo.rev().collect::<Vec<_>>());
                parts.clear();
                break;
            };
            prop_assert!(journal.undo_entries().copied().eq(undo));
            // Markers of other producers may have taken offsets before this write.
            end_offset += gap;
            journal.appended(write.id(), Ok(end_offset));
            end_offset += i64::try_from(write.records().count()).unwrap();
            journal.committed(end_offset - 1);
            prop_assert_eq!(journal.store.committed, committed);
            journal.committed(end_offset);
            for records in self::keys(&write).chunk_by(|one, next| one == next) {
                let part = parts.pop_front().unwrap();
                prop_assert_eq!((records[0], records.len()), (part.key.as_bytes(), part.records));
                prop_assert_eq!(write.kind(), part.kind);
                committed += part.store_changes;
            }
        }
        prop_assert!(parts.is_empty() && journal.is_idle() && journal.pending_bytes() == 0);
        prop_assert_eq!(journal.store, Counter { changes: committed, committed });
    }
}
