//! Reads return committed state while replication lags.

use super::host::{GROUP, Host, commit, join_heartbeat};
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig, GroupFilter};
use proptest::collection::vec;
use proptest::prelude::*;

const MEMBERS: [&str; 3] = ["m", "n", "o"];

/// A member joins, leaves temporarily or permanently, or rejoins with the classic protocol.
fn apply_action(host: &mut Host, (member, action): (usize, u8)) {
    let id = MEMBERS[member];
    let join_request = ConsumerHeartbeat { instance_id: Some(id), ..join_heartbeat(id, &["a"]) };
    match action {
        0 => host.join(id, &["a"], &[]),
        1 | 2 => {
            _ = host.consumer_heartbeat(&ConsumerHeartbeat {
                member_epoch: -i32::from(action),
                ..join_request
            });
        }
        3 => _ = host.consumer_heartbeat(&join_heartbeat(id, &["b"])),
        _ => _ = host.consumer_heartbeat(&join_request),
    }
}

fn host_after(actions: Vec<(usize, u8)>) -> Host {
    let mut host = Host::new(GroupConfig::default());
    for action in actions {
        apply_action(&mut host, action);
    }
    host
}

proptest! {
    #![proptest_config(crate::seed::cases(256))]

    /// GO-13: `OffsetFetch` sees only replicated state. The error names the member's epoch, and
    /// differs between the protocols.
    #[test]
    fn a_fetch_is_validated_against_the_committed_member(
        replicated in vec((0..MEMBERS.len(), 0_u8..6), 0..12),
        unreplicated in vec((0..MEMBERS.len(), 0_u8..6), 1..12),
    ) {
        let mut host = host_after(replicated);
        let members = host.coordinator.inspect().consumer_members(GROUP);
        let ids = members.iter().map(|member| &*member.member_id).chain(MEMBERS);
        let fetch = |host: &mut Host| -> Vec<_> {
            ids.clone().map(|id| host.fetch_offsets(GROUP, Some((id, 1_000)))).collect()
        };
        let before = fetch(&mut host);
        host.advances_high_watermark = false;
        for action in unreplicated {
            apply_action(&mut host, action);
            prop_assert_eq!(&fetch(&mut host), &before);
        }
    }

    #[test]
    fn describe_and_list_return_only_committed_state(
        replicated in vec((0..MEMBERS.len(), 0_u8..6), 0..12),
        unreplicated in vec((0..MEMBERS.len(), 0_u8..6), 1..12),
    ) {
        let mut host = host_after(replicated);
        let describe_and_list = |host: &mut Host| {
            let mut group = None;
            host.call(|it, env| group = it.describe_consumer_group(GROUP, env.image).ok());
            let filter = GroupFilter { states: &[], types: &["consumer"] };
            let states: Vec<_> = host.coordinator.list(&filter).unwrap().map(|it| it.state).collect();
            (group, states)
        };
        let before = describe_and_list(&mut host);
        host.advances_high_watermark = false;
        for action in unreplicated {
            apply_action(&mut host, action);
            prop_assert_eq!(&describe_and_list(&mut host), &before);
        }
    }

    /// GO-20: the cost of a request does not depend on other groups. This test checks memory, and
    /// the `group` benchmark measures the time.
    #[test]
    fn a_commit_or_fetch_allocates_the_same_with_other_groups(others in vec(0..20, 1..30), own_partitions in 1..20) {
        let allocated_bytes = |others: &[i32]| {
            let mut host = Host::new(GroupConfig::default());
            for (group, &partitions) in others.iter().enumerate() {
                host.call(commit(&group.to_string(), 0..partitions));
            }
            host.call(commit(GROUP, 0..own_partitions));
            host.log.clear();
            let requests = || {
                host.call(commit(GROUP, 0..own_partitions));
                host.fetch_offsets(GROUP, None).unwrap();
            };
            allocation_counter::measure(requests).bytes_total
        };
        prop_assert_eq!(allocated_bytes(&others), allocated_bytes(&[]));
    }
}

#[test]
fn a_fetch_during_a_rebalance_does_not_copy_the_group() {
    let allocated_bytes = |members: usize| {
        let mut host = Host::new(GroupConfig::default());
        for member in 0..members {
            host.consumer_heartbeat(&join_heartbeat(&member.to_string(), &["a"]));
        }
        host.advances_high_watermark = false;
        host.consumer_heartbeat(&join_heartbeat("new", &["b"]));
        let fetch = || assert_eq!(host.fetch_offsets(GROUP, Some(("0", 2))), Ok(Vec::new()));
        allocation_counter::measure(fetch).bytes_total
    };
    assert_eq!(allocated_bytes(100), allocated_bytes(5));
}
