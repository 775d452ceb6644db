//! Writes must fit the maximum batch size, because an oversized write fails on every retry.

use super::host::{GROUP, Host, REQUEST, commit};
use super::requests::offset;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{GroupConfig, GroupResponse};

const MAX_BATCH_BYTES: usize = 2_000;

fn host() -> Host {
    let config = GroupConfig::default().with_offsets_retention_ms(1_000);
    let mut host = Host::new(config.with_batch_max_bytes(MAX_BATCH_BYTES));
    host.log_max_batch_bytes = MAX_BATCH_BYTES;
    host
}

#[test]
fn a_commit_that_exceeds_a_batch_gets_invalid_commit_offset_size() {
    let offsets: Vec<_> = (0..100).map(|partition| offset("a", partition)).collect();
    for producer_id in [None, Some(7)] {
        let mut host = host();
        let refused = host.commit_offsets(GROUP, producer_id, &offsets);
        assert_eq!((refused, host.log.len()), (ErrorCode::InvalidCommitOffsetSize, 0));
        assert_eq!(host.commit_offsets(GROUP, producer_id, &offsets[..10]), ErrorCode::None);
    }
}

#[test]
fn a_group_whose_tombstones_exceed_a_batch_is_deleted() {
    let mut host = host();
    for partition in 0..500 {
        host.call(commit(GROUP, [partition]));
    }
    let responses = host.call(|it, env| it.delete_groups(REQUEST, &[GROUP], env));
    assert_eq!(responses, [GroupResponse::DeleteGroups(vec![(GROUP.into(), Ok(()))])]);
    host.reload();
    assert_eq!(host.group_count(), 0);
}

#[test]
fn more_offsets_than_a_batch_holds_are_deleted_by_one_request() {
    let mut host = host();
    for partition in 0..=500 {
        host.call(commit(GROUP, [partition]));
    }
    let partitions: Vec<_> = (0..500).map(|partition| ("a", partition)).collect();
    host.call(|it, env| it.delete_offsets(REQUEST, GROUP, &partitions, env));
    host.reload();
    assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![500]));
}

#[test]
fn more_groups_expire_than_a_batch_holds() {
    for offsets in [0, 1, 3] {
        let mut host = host();
        for group in 0..500 {
            host.call(commit(&group.to_string(), 0..offsets));
        }
        assert_eq!(host.group_count(), 500);
        host.advance(600_000);
        assert_eq!(host.group_count(), 0, "with {offsets} offsets each");
    }
}

#[test]
fn buffered_commits_account_for_the_record_batch_overhead() {
    let mut host = host();
    let group_id = "g".repeat(100);
    for length in 1..100 {
        host.call(|it, env| {
            (0..50).for_each(|partition| commit(&group_id[..length], [partition])(it, env));
        });
        assert_eq!(host.log.len(), 50 * length);
    }
}

#[test]
fn one_timeout_expires_only_some_of_many_groups_or_of_large_groups() {
    for (groups, offsets) in [(1_000, 0), (30, 1_000)] {
        let mut host = Host::new(GroupConfig::default().with_offsets_retention_ms(1));
        for group in 0..groups {
            host.call(commit(&group.to_string(), 0..offsets));
        }
        host.call(|it, env| {
            (env.now, env.time) = (env.now.saturating_add(600_000), env.time.saturating_add(1));
            it.handle_timeout(env);
        });
        assert!((1..groups).contains(&host.group_count()), "with {offsets} offsets each");
    }
}
