//! The import of the offsets that a host has kept itself.

use crate::events::warnings;
use crate::fixture::{
    BILLING, Fixture, apply, delete, encode_at, error, fetch, group_id, image, old_offset, orders,
};
use kafka_coordination::group::GroupConfig;
use kafka_coordination::group::offsets::OffsetToCommit;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, OffsetFetchRequest, ResponseKind,
};
use kafka_coordination::wire::stored_groups::{StoredGroupsError, StoredGroupsOutput};
use kafka_coordination::{Clock, ErrorCode, TopicId, WriteOutcome};
use std::ops::Range;

/// The key and the row of an offset of [`BILLING`].
const ROW_BYTES: usize = 23 + 8 + 42;

#[track_caller]
fn load_until_import(host: &mut Fixture) {
    assert!(matches!(host.poll(), Some(StoredGroupsOutput::Load)));
    host.groups.loaded(&host.table, &host.clock).unwrap();
    assert!(matches!(host.poll(), Some(StoredGroupsOutput::Import)));
}

fn awaiting_import(batch_bytes: usize) -> Fixture {
    let config = GroupConfig::default().with_batch_max_bytes(batch_bytes);
    let mut host = Fixture::new(config, image(&[("orders", 1, 10)]));
    load_until_import(&mut host);
    host
}

/// The offset of each partition is `base` plus its index.
fn import(host: &mut Fixture, partitions: Range<i32>, base: i64) {
    let offsets = partitions.map(|it| old_offset(("billing", "orders", it), base + i64::from(it)));
    assert_eq!(host.groups.import(offsets, &host.clock), Ok(Vec::new()));
}

fn offsets(host: &mut Fixture) -> Vec<i64> {
    (0..5).map(|partition| host.offset(("billing", "orders", partition))).collect()
}

#[test]
fn an_import_is_written_in_bounded_parts_before_any_request_is_served() {
    for (bytes, expected) in
        [(2 * ROW_BYTES, &[2, 2, 1][..]), (2 * ROW_BYTES - 1, &[1; 5]), (70, &[1; 5])]
    {
        let mut host = awaiting_import(bytes);
        import(&mut host, 0..5, 10);
        for &rows in expected {
            let write = host.next_write();
            assert_eq!(write.changes().len(), rows + 1, "each part has the marker");
            let id = host.send(fetch(BILLING));
            assert_eq!(error(&host.response(id)), ErrorCode::CoordinatorLoadInProgress);
            host.store(write);
        }
        assert_eq!(offsets(&mut host), [10, 11, 12, 13, 14]);
    }
}

#[test]
fn an_interrupted_import_is_replaced_by_the_next_one() {
    let mut host = awaiting_import(2 * ROW_BYTES);
    import(&mut host, 0..5, 10);
    let write = host.next_write();
    host.store(write);
    host.restart(image(&[("orders", 1, 10)]));
    load_until_import(&mut host);
    import(&mut host, 1..4, 20);
    assert_eq!(offsets(&mut host), [-1, 21, 22, 23, -1]);
}

#[test]
fn a_part_that_fails_is_tried_again_after_a_second() {
    for outcome in [WriteOutcome::NotStored, WriteOutcome::Unknown] {
        let mut host = awaiting_import(2 * ROW_BYTES);
        import(&mut host, 0..5, 10);
        let write = host.next_write();
        host.groups.written(write, outcome, &host.clock);
        assert!(host.poll().is_none());
        assert_eq!(host.groups.next_deadline(), Some(host.clock.monotonic().saturating_add(1000)));
        host.clock.advance(1000);
        if outcome == WriteOutcome::Unknown {
            load_until_import(&mut host);
            import(&mut host, 0..5, 10);
        }
        assert_eq!(offsets(&mut host), [10, 11, 12, 13, 14]);
    }
}

#[test]
fn offsets_that_cannot_be_stored_are_reported_and_the_others_are_imported() {
    let mut host = awaiting_import(1 << 20);
    let ((group, plain), long) = (old_offset(BILLING, 5), "g".repeat(1 << 15));
    let with_id = |id| OffsetToCommit { topic_id: TopicId::from_u128(id), ..plain };
    let bad = [
        old_offset(("billing", "deleted", 0), 5),
        old_offset(("billing", "orders", 10), 5),
        old_offset(("billing", "orders", -1), 5),
        (group, with_id(2)),
        (&long, plain),
        (group, OffsetToCommit { metadata: &long, ..plain }),
    ];
    let good =
        (group, OffsetToCommit { offset: 7, leader_epoch: Some(3), metadata: "m", ..with_id(1) });
    let (left_out, logged) =
        warnings(|| host.groups.import([good].into_iter().chain(bad), &host.clock));
    assert_eq!((left_out.unwrap(), logged.len()), (bad.to_vec(), bad.len()));
    let ResponseKind::OffsetFetch(response) = host.call(fetch(BILLING)) else { panic!() };
    let it = &response.groups[0].topics[0].partitions[0];
    assert_eq!((it.committed_offset, it.committed_leader_epoch), (7, 3));
    assert_eq!(it.metadata.as_deref(), Some("m"));
}

#[test]
fn the_longest_metadata_that_is_imported_fits_an_old_version_of_offset_fetch() {
    let mut host = awaiting_import(1 << 20);
    let ((group, plain), metadata) = (old_offset(BILLING, 5), &*"m".repeat((1 << 15) - 1));
    let offsets = [(group, OffsetToCommit { metadata, ..plain })];
    assert_eq!(host.groups.import(offsets, &host.clock), Ok(Vec::new()));
    let all = OffsetFetchRequest::default().with_group_id(group_id(group)).with_topics(None);
    let response = host.call(encode_at(ApiKey::OffsetFetch, 5, all));
    let ResponseKind::OffsetFetch(response) = response else { panic!() };
    assert_eq!(response.topics[0].partitions[0].metadata.as_deref(), Some(metadata));
}

#[test]
fn a_table_whose_offsets_have_expired_is_not_imported_again() {
    let mut host = awaiting_import(1 << 20);
    import(&mut host, 0..1, 10);
    for (days, offset) in [(0, 10), (6, 10), (2, -1)] {
        host.clock.advance(days * 24 * 3_600_000);
        assert_eq!(host.offset(BILLING), offset);
    }
    assert_eq!(host.table.len(), 1);
    host.restart(orders());
    assert!(matches!(host.poll(), Some(StoredGroupsOutput::Load)));
    host.groups.loaded(&host.table, &host.clock).unwrap();
    assert!(host.poll().is_none());
    let again = host.groups.import([old_offset(BILLING, 10)], &host.clock);
    assert_eq!(again, Err(StoredGroupsError::NotRequested));
}

#[test]
fn a_table_of_the_released_example_is_not_imported_when_its_last_row_is_deleted() {
    let mut host = Fixture::serving();
    host.commit(BILLING, 5);
    host.table.pop_last();
    host.restart(orders());
    assert_eq!(host.offset(BILLING), 5);
    host.send(delete(BILLING));
    let write = host.next_write();
    apply(&mut host.table, &write);
    assert_eq!(host.table, Fixture::serving().table);
}
