//! Edits of a table, as the fuzz target `group_record` makes them: no panic, a load that fails has
//! changed nothing, and one that succeeds serves requests and leaves a table that loads again.
//!
//! An input is a list of edits to the sample, since random bytes would seldom be a group.

use crate::fixture::{
    BILLING, Fixture, commit, delete, encode, encode_at, fetch, group_id, join, orders, sample,
};
use crate::store::Rows;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, ConsumerGroupDescribeRequest, DeleteGroupsRequest, DescribeGroupsRequest,
    ListGroupsRequest,
};
use kafka_coordination::wire::stored_groups::StoredGroupsOutput;

/// Each edit has four bytes: its kind, the row, the position, and a value.
fn edited(input: &[u8]) -> Rows {
    let mut rows: Vec<_> = sample().into_iter().collect();
    for &[kind, row, position, byte] in input.as_chunks().0.iter().take(64) {
        let Some(index) = usize::from(row).checked_rem(rows.len()) else { break };
        let (key, row) = &mut rows[index];
        let bytes = if kind & 1 == 0 { key } else { row };
        let at = usize::from(position) % (bytes.len() + 1);
        match (kind >> 1) % 8 {
            0 => _ = rows.remove(index),
            1 => rows.push(rows[index].clone()),
            2 => bytes.truncate(at),
            3 => bytes.insert(at, byte),
            _ => _ = bytes.get_mut(at).map(|it| *it = byte),
        }
    }
    rows.into_iter().collect()
}

/// Returns whether the edited table loads.
pub(crate) fn check(input: &[u8]) -> bool {
    let mut host = Fixture::new(GroupConfig::default(), orders());
    host.table = edited(input);
    assert!(matches!(host.poll(), Some(StoredGroupsOutput::Load)));
    if host.groups.loaded(&host.table, &host.clock).is_err() {
        host.groups.loaded(sample(), &host.clock).unwrap();
        assert_eq!(host.offset(BILLING), 42);
        return false;
    }
    let ids = ["billing", "downgraded", "modern"].map(group_id).to_vec();
    let describe = ConsumerGroupDescribeRequest::default().with_group_ids(ids.clone());
    for frame in [
        encode(ApiKey::ListGroups, ListGroupsRequest::default()),
        encode(ApiKey::DescribeGroups, DescribeGroupsRequest::default().with_groups(ids.clone())),
        encode(ApiKey::ConsumerGroupDescribe, describe),
        encode(ApiKey::ConsumerGroupHeartbeat, join("modern")),
        encode(ApiKey::ConsumerGroupHeartbeat, join("downgraded")),
        fetch(BILLING),
        commit(BILLING, 43),
        delete(BILLING),
        encode_at(ApiKey::DeleteGroups, 2, DeleteGroupsRequest::default().with_groups_names(ids)),
    ] {
        // It fails unless the request gets a response. Sessions expire between the requests.
        host.call(frame);
        host.clock.advance(15_000);
    }
    let key = ("a group that no edit has named", "orders", 1);
    host.commit(key, 7);
    host.restart(orders());
    assert_eq!(host.offset(key), 7);
    true
}
