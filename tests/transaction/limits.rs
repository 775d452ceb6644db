//! Limits on the state that clients create, and bounds on work and memory.

use crate::host::{Host, MARKER_WRITTEN, Response, TOPIC};
use kafka_coordination::ErrorCode;
use kafka_coordination::transaction::{
    MarkOutcome, TransactionConfig, TransactionConfigError, TransactionCoordinator,
    TransactionState,
};

const POLICY_VIOLATION: Response = Some(Err(ErrorCode::PolicyViolation));
const WEEK_MS: i64 = 604_800_000;

#[test]
fn limits_reject_new_transactional_ids_but_not_known_or_loaded_ones() {
    let config = TransactionConfig::default;
    for config in [config().with_ids_max(20), config().with_bytes_max(4_000)] {
        let mut host = Host::new(config);
        let ids = (0..100)
            .take_while(|id| host.init_producer_id(&id.to_string(), None) != POLICY_VIOLATION)
            .count();
        assert!((10..=20).contains(&ids), "{ids}");
        let producer = host.init_new_producer("0");
        assert_eq!(host.add_partitions("0", producer, &[0, 1, 2]), Some(Ok(None)));

        host.config = host.config.clone().with_ids_max(1).with_bytes_max(1);
        let before = host.coordinator.stats();
        host.reload();
        assert_eq!((host.coordinator.stats().ids, host.coordinator.stats().ongoing), (ids, 1));
        assert_eq!(host.coordinator.stats().bytes, before.bytes);
        assert_eq!(
            host.add_partitions("0", producer, &[3]),
            Some(Ok(None)),
            "known ids have a reserve"
        );
        assert_eq!(
            host.add_partitions("0", producer, &(4..100).collect::<Vec<_>>()),
            POLICY_VIOLATION
        );
        assert_eq!(host.add_partitions("0", producer, &[2]), Some(Ok(None)));
        assert!(matches!(host.commit("0", producer), Some(Ok(_))));
        assert_eq!(host.coordinator.stats().completing, 1);
        host.report_markers(MARKER_WRITTEN);
        host.advance(WEEK_MS);
        let stats = host.coordinator.stats();
        assert_eq!((stats.ids, stats.ongoing, stats.completing, stats.bytes), (0, 0, 0, 0));
    }
}

#[test]
fn a_stalled_log_rejects_new_writes_but_not_end_txn() {
    let mut host = Host::new(TransactionConfig::default().with_pending_writes_max(2));
    let (open, idle) = (host.init_new_producer("open"), host.init_new_producer("idle"));
    host.add_partitions("open", open, &[0]);
    host.is_replication_stalled = true;
    assert_eq!((host.init_producer_id("a", None), host.init_producer_id("b", None)), (None, None));
    let (not_available, before) =
        (Some(Err(ErrorCode::CoordinatorNotAvailable)), host.coordinator.stats());
    assert_eq!(host.init_producer_id("c", None), not_available);
    assert_eq!(host.init_producer_id("idle", None), not_available);
    assert_eq!(host.add_partitions("idle", idle, &[0]), not_available);
    assert_eq!((host.coordinator.stats(), before.pending_writes), (before, 2));
    assert_eq!(host.commit("open", open), None);
    host.replicate();
    assert_eq!(host.state("open"), TransactionState::PrepareCommit);
    assert_eq!(host.add_partitions("idle", idle, &[0]), Some(Ok(None)));
}

#[test]
fn added_partitions_are_limited_so_that_the_prepare_record_fits_a_batch() {
    /// The size of the batch header, plus the maximum overhead of one record.
    const BATCH_OVERHEAD: usize = 61 + 15;
    let mut host = Host::new(TransactionConfig::default().with_batch_max_bytes(1_000));
    let producer = host.init_new_producer("a");
    let added = (0..1_000)
        .take_while(|&it| host.add_partitions("a", producer, &[it]) != POLICY_VIOLATION)
        .count();
    assert!((200..250).contains(&added), "{added}");
    assert!(matches!(host.commit("a", producer), Some(Ok(_))));
    for (key, value) in &host.log {
        assert!(BATCH_OVERHEAD + key.len() + value.as_ref().unwrap().len() <= 1_000);
    }
}

#[test]
fn the_memory_estimate_is_close_to_the_heap_usage() {
    let mut host = Host::default();
    let partitions: Vec<i32> = (0..20).collect();
    for id in (0..2_000).map(|id| format!("payments-{id}")) {
        let producer = host.init_new_producer(&id);
        host.add_partitions(&id, producer, &partitions);
    }
    let heap = allocation_counter::measure(|| host.reload_without_freeing()).bytes_current as usize;
    let bytes = host.coordinator.stats().bytes;
    assert!((heap * 3 / 4..heap * 5 / 4).contains(&bytes), "{bytes} for {heap}");
}

impl Host {
    /// Reloads without freeing the current coordinator, so that only allocations are measured.
    fn reload_without_freeing(&mut self) {
        let empty = TransactionCoordinator::new(self.config.clone(), 0);
        std::mem::forget(std::mem::replace(&mut self.coordinator, empty));
        self.reload();
    }
}

/// Assumes that each change of the partition list's length moves at most all its elements.
#[test]
fn markers_reported_one_by_one_take_linear_work() {
    for (count, stride) in [(2_000, 1), (20_000, 1), (20_000, 7_919)] {
        let mut host = Host::default();
        let producer = host.init_new_producer("a");
        host.add_partitions("a", producer, &(0..count).collect::<Vec<_>>());
        host.commit("a", producer);
        let mark = host.markers[0].0;
        let listed_count = |host: &Host| host.coordinator.describe("a").unwrap().partitions.len();
        let mut moved = 0;
        for done in 0..count {
            assert_eq!(host.state("a"), TransactionState::PrepareCommit);
            let (before, unwritten) = (listed_count(&host), (count - done) as usize);
            assert!(unwritten <= before && (before - unwritten) * 32 < before);
            // A repeated result counts once.
            let result = (TOPIC, done * stride % count, MARKER_WRITTEN);
            host.call(|coordinator, env| coordinator.marked(mark, [result, result], env));
            moved += if listed_count(&host) == before { 0 } else { before };
        }
        assert_eq!(host.state("a"), TransactionState::CompleteCommit);
        assert!(moved <= 50 * count as usize, "{moved} moves for {count} partitions");
    }
}

#[test]
fn a_marker_that_keeps_failing_is_retried_with_a_backoff() {
    let mut host = Host::default();
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.commit("a", producer);
    for _ in 0..=16 {
        assert_eq!(host.markers.len(), 1);
        host.report_markers(MarkOutcome::Lost);
    }
    for backoff_ms in [50, 100, 200, 400, 800, 1_000, 1_000] {
        host.advance(backoff_ms - 1);
        assert!(host.markers.is_empty());
        host.advance(1);
        assert_eq!(host.markers.len(), 1);
        host.report_markers(MarkOutcome::Answered(ErrorCode::NotLeaderOrFollower));
    }
    host.advance(1_000);
    host.report_markers(MARKER_WRITTEN);
    assert_eq!(host.state("a"), TransactionState::CompleteCommit);
}

#[test]
fn one_call_expires_a_bounded_number_of_transactional_ids() {
    let mut host = Host::default();
    for id in 0..10_000 {
        host.init_new_producer(&id.to_string());
    }
    host.advance_clock(WEEK_MS);
    let mut remaining_ids = Vec::new();
    while host.has_expired_deadline() {
        host.call(TransactionCoordinator::handle_timeout);
        remaining_ids.push(host.coordinator.stats().ids);
    }
    assert_eq!(remaining_ids, [10_000 - 4_096, 10_000 - 8_192, 0]);
}

#[test]
fn configs_that_are_not_positive_are_invalid() {
    let config = TransactionConfig::default;
    assert_eq!(config().validate(), Ok(()));
    for (config, name) in [
        (config().with_timeout_max_ms(0), "timeout_max_ms"),
        (config().with_expiration_ms(-1), "expiration_ms"),
        (config().with_write_timeout_ms(0), "write_timeout_ms"),
        (config().with_batch_max_bytes(0), "batch_max_bytes"),
        (config().with_ids_max(0), "ids_max"),
        (config().with_bytes_max(0), "bytes_max"),
        (config().with_pending_writes_max(0), "pending_writes_max"),
    ] {
        assert_eq!(config.validate(), Err(TransactionConfigError::NotPositive { name }));
    }
}

#[cfg(feature = "std")]
#[test]
fn aborts_fenced_producers_limits_and_skipped_records_are_logged() {
    let mut host = Host::new(TransactionConfig::default().with_ids_max(1));
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    let mut events = crate::events::events(|| {
        host.advance(60_001);
        host.report_markers(MarkOutcome::Answered(ErrorCode::CorruptMessage));
        host.advance(50);
        host.report_markers(MARKER_WRITTEN);
        host.add_partitions("a", producer, &[0]);
        host.init_producer_id("b", None);
        TransactionCoordinator::new(TransactionConfig::default(), 2).replay(&[], None).unwrap_err();
    });
    events.retain(|event| !event.starts_with("DEBUG"));
    let expected = [
        r#"INFO aborting transaction and fencing its producer transactional_id="a" producer_id=1000 producer_epoch=0 reason="timeout""#,
        r#"WARN marker refused transactional_id="a" topic="orders" partition=0"#,
        r#"INFO request of a fenced producer refused transactional_id="a" producer_id=1000 producer_epoch=0 current_epoch=1"#,
        r#"WARN request refused at a limit transactional_id="b""#,
        "WARN record of __transaction_state skipped",
    ];
    assert_eq!(events.len(), expected.len(), "{events:#?}");
    for (event, expected) in events.iter().zip(expected) {
        assert!(event.starts_with(expected), "{event}");
    }
}

#[cfg(feature = "std")]
#[test]
fn refusals_at_a_limit_are_logged_at_most_once_in_ten_seconds() {
    let mut host = Host::new(TransactionConfig::default().with_ids_max(1));
    host.init_new_producer("a");
    let warnings = [0, 9_999, 1].map(|ms| {
        host.advance(ms);
        let events = crate::events::events(|| _ = host.init_producer_id("b", None));
        events.iter().filter(|event| event.starts_with("WARN")).count()
    });
    assert_eq!(warnings, [1, 0, 1]);
}

#[cfg(feature = "std")]
#[test]
fn new_transactional_ids_cause_warnings_from_three_quarters_of_their_room_on() {
    let mut probe = Host::default();
    probe.init_new_producer("00");
    let id_bytes = probe.coordinator.stats().bytes;
    // Both have room for 36 ids.
    let config = TransactionConfig::default;
    for config in [config().with_ids_max(36), config().with_bytes_max(48 * id_bytes)] {
        let mut host = Host::new(config);
        let warns = |host: &mut Host, id: usize| {
            let events = crate::events::events(|| _ = host.init_new_producer(&format!("{id:02}")));
            events.iter().any(|event| event.starts_with("WARN three quarters"))
        };
        assert_eq!((1..=36).find(|&id| warns(&mut host, id)), Some(27));
        host.advance(9_999);
        assert!(!warns(&mut host, 28));
        host.advance(1);
        assert!(!warns(&mut host, 1), "a known id takes no room");
        assert!(warns(&mut host, 29));
        host.reload();
        assert_eq!((30..=36).filter(|&id| warns(&mut host, id)).collect::<Vec<_>>(), [30]);
        let events = crate::events::events(|| {
            assert_eq!(host.init_producer_id("37", None), POLICY_VIOLATION);
        });
        assert!(events[0].starts_with("WARN request refused at a limit"), "{events:?}");
    }
}

#[test]
fn a_marker_whose_failure_is_reported_twice_is_retried_once() {
    let mut host = Host::default();
    let producer = host.init_new_producer("a");
    host.add_partitions("a", producer, &[0]);
    host.commit("a", producer);
    // Covers both the immediate retries and the retries after a backoff.
    for _ in 0..30 {
        let markers = std::mem::take(&mut host.markers);
        assert_eq!(markers.len(), 1);
        let (mark, _, partition) = markers[0];
        host.call(|it, env| it.marked(mark, [(TOPIC, partition, MarkOutcome::Lost); 2], env));
        if host.markers.is_empty() {
            host.advance(1_000);
        }
    }
}

#[test]
fn a_transactional_id_that_does_not_fit_into_a_record_key_is_rejected() {
    let mut host = Host::default();
    let longest = "a".repeat(32_767);
    let producer = host.init_new_producer(&longest);
    assert_eq!(
        host.init_producer_id(&format!("{longest}x"), None),
        Some(Err(ErrorCode::InvalidRequest))
    );
    host.reload();
    assert_eq!(host.add_partitions(&longest, producer, &[0]), Some(Ok(None)));
}
