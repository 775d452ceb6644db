//! The promised format of the rows, and rows that are damaged.

use crate::choices::Choices;
use crate::consumer::join_group;
use crate::events::warnings;
use crate::fixture::{
    BILLING, Fixture, MARKER_KEY, commit, encode, encode_at, group_id, image, join, orders, sample,
};
use crate::store::Rows;
use crate::{edited_rows, seed};
use kafka_coordination::WriteOutcome;
use kafka_coordination::group::GroupConfig;
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, ListGroupsRequest, ResponseKind};
use kafka_coordination::wire::stored_groups::{StoredGroupsError, StoredGroupsOutput};

/// A host that has got `Load`.
fn loading() -> Fixture {
    let mut host = Fixture::new(GroupConfig::default(), orders());
    assert!(matches!(host.poll(), Some(StoredGroupsOutput::Load)));
    host
}

pub(crate) fn states(host: &mut Fixture) -> Vec<String> {
    let response = host.call(encode(ApiKey::ListGroups, ListGroupsRequest::default()));
    let ResponseKind::ListGroups(response) = response else { panic!() };
    let groups = response.groups.iter();
    let mut states: Vec<_> = groups
        .map(|it| format!("{} {} {}", it.group_id.0, it.group_type, it.group_state))
        .collect();
    states.sort();
    states
}

#[test]
fn these_requests_write_the_sample() {
    let mut host = Fixture::serving();
    host.commit(BILLING, 42);
    host.heartbeat(join("modern"));
    host.heartbeat(join("downgraded"));
    host.call(encode_at(ApiKey::JoinGroup, 3, join_group().with_group_id(group_id("downgraded"))));
    host.heartbeat(join("downgraded").with_member_epoch(-1));
    assert_eq!(host.table, sample());
}

#[test]
fn the_sample_opens_whole_with_and_without_its_marker() {
    for has_marker in [true, false] {
        let mut host = Fixture::new(GroupConfig::default(), orders());
        host.table = sample();
        host.table.retain(|key, _| has_marker || key != MARKER_KEY);
        let (offset, logged) = warnings(|| host.offset(BILLING));
        assert_eq!((offset, logged), (42, Vec::new()));
        let expected = [
            "billing classic Empty",
            "downgraded classic PreparingRebalance",
            "modern consumer Stable",
        ];
        assert_eq!(states(&mut host), expected);
        assert_eq!(host.groups.stats().skipped_records, 0);
    }
}

#[test]
fn a_reserved_or_damaged_row_fails_the_load_and_changes_nothing() {
    let mut host = loading();
    let mut load_with = |key: &[u8], row: &[u8]| {
        let mut rows = sample();
        rows.insert(key.into(), row.into());
        host.groups.loaded(rows, &host.clock).unwrap_err()
    };
    for key in [&b"\xff"[..], b"\xff\0", b"\xff\xff\0", MARKER_KEY] {
        let error = load_with(key, b"\0\0\0\0\0\0\0\0\x02");
        assert_eq!(error, StoredGroupsError::ReservedRow { key: key.into() });
    }
    for row in [&[][..], &[0; 7], b"\0\0\0\0\0\0\0\x02k", &[0xff; 19], &[0x7f; 20]] {
        let error = load_with(b"\x7fkey", row);
        assert_eq!(error.to_string(), r#"the row of the key "\x7fkey" is damaged"#);
    }
    host.groups.loaded([(MARKER_KEY, &sample()[MARKER_KEY])], &host.clock).unwrap();
    assert_eq!(host.offset(BILLING), -1);
    assert_eq!(host.groups.loaded(sample(), &host.clock), Err(StoredGroupsError::NotRequested));
}

#[test]
fn a_table_that_loses_its_rows_fails_the_next_load() {
    for is_import in [true, false] {
        let mut host = loading();
        if is_import {
            host.groups.loaded(Rows::new(), &host.clock).unwrap();
            assert!(matches!(host.poll(), Some(StoredGroupsOutput::Import)));
            host.groups.import([], &host.clock).unwrap();
        } else {
            host.groups.loaded(sample(), &host.clock).unwrap();
            host.send(commit(BILLING, 43));
        }
        let write = host.next_write();
        let outcome = if is_import { WriteOutcome::Stored } else { WriteOutcome::Unknown };
        host.groups.written(write, outcome, &host.clock);
        host.clock.advance(100);
        assert!(matches!(host.poll(), Some(StoredGroupsOutput::Load)));
        let without_marker = sample().into_iter().filter(|(key, _)| key != MARKER_KEY).collect();
        for rows in [Rows::new(), without_marker] {
            assert_eq!(host.groups.loaded(rows, &host.clock), Err(StoredGroupsError::LostRows));
        }
    }
}

#[test]
fn a_topic_with_another_id_after_a_restart_causes_a_warning() {
    let mut host = Fixture::serving();
    host.commit(BILLING, 42);
    host.restart(image(&[("orders", 2, 2)]));
    let (offset, logged) = warnings(|| host.offset(BILLING));
    assert_eq!((offset, logged.len()), (-1, 1));
    assert!(logged[0].contains("another id") && logged[0].contains("orders"), "{logged:?}");
}

/// Each prefix, and each change of one byte to 0xff or in its lowest bit.
pub(crate) fn damaged(whole: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    (0..whole.len()).flat_map(|at| {
        let with = |byte| [&whole[..at], &[byte], &whole[at + 1..]].concat();
        [whole[..at].to_vec(), with(0xff), with(whole[at] ^ 1)]
    })
}

#[test]
fn a_cut_or_damaged_row_fails_the_load_or_leaves_groups_that_work() {
    let (mut failed, mut served) = (0, 0);
    for (key, row) in sample() {
        let keys = damaged(&key).map(|key| (key, row.clone()));
        for changed in keys.chain(damaged(&row).map(|row| (key.clone(), row))) {
            let mut host = loading();
            host.table = sample();
            host.table.remove(&key);
            host.table.extend([changed]);
            if host.groups.loaded(&host.table, &host.clock).is_err() {
                failed += 1;
                continue;
            }
            states(&mut host);
            host.heartbeat(join("modern"));
            host.clock.advance(100_000);
            host.commit(("other", "orders", 0), 1);
            served += 1;
        }
    }
    assert!(failed > 100 && served > 100, "{failed} {served}");
}

#[test]
fn a_table_with_random_edits_fails_the_load_or_leaves_groups_that_work() {
    let mut loads = [0; 2];
    for seed in seed::seeds(200) {
        let mut choices = Choices::new(seed);
        let length = 4 * (1 + choices.below(6));
        let mut byte = |_| {
            let any = choices.below(256).try_into().unwrap();
            choices.mostly(any, 4, &[0, 1, 2, 0x7f, 0xff])
        };
        let input: Vec<u8> = (0..length).map(&mut byte).collect();
        println!("{input:?}");
        loads[usize::from(edited_rows::check(&input))] += 1;
    }
    let [failed, served] = loads;
    assert!(failed > 0 && served > 0, "{failed} {served}");
}

#[test]
fn a_record_that_cannot_be_decoded_is_counted_and_the_others_are_served() {
    let mut host = Fixture::new(GroupConfig::default(), orders());
    host.table = sample();
    // The key of an offset that ends after its type, with no second key and a value of one byte.
    host.table.insert(vec![0, 1], vec![0; 9]);
    assert_eq!(warnings(|| host.offset(BILLING)).0, 42);
    assert_eq!(host.groups.stats().skipped_records, 1);
}
