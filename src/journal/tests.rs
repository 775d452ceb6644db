//! Unit tests of the journal, with strings as undo entries and events.

use alloc::vec::Vec;

use super::{Deadline, GroupWrite, GroupWriteKind, Journal, UndoLog, WriteFailure};
use crate::error_code::ErrorCode;
use crate::heap::HeapSize;
use crate::time::{Monotonic, Timestamp};

/// A store that counts its changes, and how many of them are committed.
#[derive(Debug, Default, PartialEq)]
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
