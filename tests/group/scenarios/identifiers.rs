//! Group ids, member ids, client ids and client hosts are compared in full, whatever their length.

use super::host::{Host, REQUEST, commit, join_heartbeat};
use kafka_coordination::group::{ConsumerHeartbeat, GroupConfig, GroupResponse};

#[test]
fn ids_and_hosts_that_differ_in_the_last_character_are_distinguished() {
    let mut host = Host::new(GroupConfig::default());
    for length in 0..80 {
        let [name, other] = ["x", "y"].map(|last| "n".repeat(length) + last);
        let (group_id, client_id, client_host) = (&*name, &*name, &*name);
        let join_request =
            ConsumerHeartbeat { group_id, client_id, client_host, ..join_heartbeat(&name, &["a"]) };
        host.consumer_heartbeat(&join_request);
        host.reload();
        let same = ConsumerHeartbeat { member_epoch: 2, topics: None, owned: None, ..join_request };
        // The number of records that a heartbeat writes; `None` if it is rejected.
        let mut written = |heartbeat| {
            let before = host.log.len();
            let is_accepted = matches!(
                *host.consumer_heartbeat(&heartbeat),
                [GroupResponse::ConsumerGroupHeartbeat(Ok(_))]
            );
            is_accepted.then_some(host.log.len() - before)
        };
        assert_eq!([written(same), written(same)], [Some(0); 2]);
        assert_eq!(written(ConsumerHeartbeat { group_id: &other, ..same }), None);
        assert_eq!(written(ConsumerHeartbeat { member_id: &other, ..same }), None);
        assert_eq!(written(ConsumerHeartbeat { client_id: &other, ..same }), Some(1));
        assert_eq!(written(same), Some(1));
        assert_eq!(written(ConsumerHeartbeat { client_host: &other, ..same }), Some(1));
    }
}

#[test]
fn a_group_that_replaces_a_deleted_one_has_its_own_offsets() {
    let mut host = Host::new(GroupConfig::default());
    for (group_id, partition) in [("old", 0), ("old", 1)] {
        host.call(commit(group_id, [partition]));
    }
    host.call(|it, env| it.delete_groups(REQUEST, &["old"], env));
    for (group_id, partition) in [("new", 2), ("old", 3), ("old", 4), ("new", 5)] {
        host.call(commit(group_id, [partition]));
    }
    assert_eq!(host.fetch_offsets("old", None), Ok(vec![3, 4]));
    assert_eq!(host.fetch_offsets("new", None), Ok(vec![2, 5]));
}
