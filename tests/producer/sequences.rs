//! The order of sequences, and the window of a producer's last batches.

use core::cmp::Ordering;
use kafka_coordination::Timestamp;
use kafka_coordination::producer::{BatchWindow, CachedBatch, MAX_SEQUENCE, compare};

#[test]
fn a_sequence_is_less_than_the_next_half_of_all_sequences() {
    const HALF: i32 = 1 << 30;
    for (less, greater) in [
        (0, 1),
        (1, HALF),
        (MAX_SEQUENCE, 0),
        (HALF + 1, 0),
        (HALF + 2, 1),
        (-1, 0),
        (-1, HALF),
        (-1, MAX_SEQUENCE),
        (i32::MIN, -1),
    ] {
        let orders = [compare(less, greater), compare(less, less), compare(greater, less)];
        assert_eq!(
            orders,
            [Ordering::Less, Ordering::Equal, Ordering::Greater],
            "{less} {greater}"
        );
    }
    assert_eq!([compare(0, HALF), compare(HALF, 0)], [Ordering::Less; 2], "opposite sequences");
}

/// The first and last sequences of the batches. They share last sequences, and one wraps around.
const RANGES: [(i32, i32); 3] = [(MAX_SEQUENCE, 0), (1, 1), (0, 1)];

/// Compares a window with all batches since it was cleared, also after each run of further calls.
fn explore(window: BatchWindow, batches: &[(usize, CachedBatch)], calls_left: i64) {
    let last_five = &batches[batches.len().saturating_sub(5)..];
    assert!(window.iter().eq(last_five.iter().map(|it| it.1)), "{window:?} after {batches:?}");
    assert_eq!((window.len(), window.is_empty()), (last_five.len(), batches.is_empty()));
    assert_eq!(window.oldest(), last_five.first().map(|it| it.1));
    assert_eq!(window.newest(), batches.last().map(|it| it.1));
    assert_eq!(window.last_sequence(), batches.last().map_or(-1, |it| it.1.last_sequence));
    for (range, (first, last)) in RANGES.into_iter().enumerate() {
        let expected = last_five.iter().find(|it| it.0 == range).map(|it| it.1);
        assert_eq!(window.find(first, last), expected, "{window:?}");
    }
    if calls_left == 0 {
        return;
    }
    for (range, (first, last_sequence)) in RANGES.into_iter().enumerate() {
        let batch = CachedBatch {
            last_sequence,
            last_offset: 100 - 2 * calls_left,
            offset_delta: i32::from(first != last_sequence),
            timestamp: Timestamp::from_millis(calls_left),
        };
        let mut pushed = window;
        pushed.push(batch);
        explore(pushed, &[batches, &[(range, batch)]].concat(), calls_left - 1);
    }
    let mut cleared = window;
    cleared.clear();
    explore(cleared, &[], calls_left - 1);
}

#[test]
fn a_window_has_the_last_five_batches_after_every_short_run_of_calls() {
    explore(BatchWindow::default(), &[], 6);
}

#[test]
fn a_window_is_printed_as_the_list_of_its_batches() {
    let timestamp = Timestamp::from_millis(3);
    let batches = [CachedBatch { last_sequence: 1, last_offset: 2, offset_delta: 0, timestamp }];
    assert_eq!(format!("{:?}", BatchWindow::from_iter(batches)), format!("{batches:?}"));
}
