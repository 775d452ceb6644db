//! Which `TopologyManager` operations wait until their records are committed, and which need not.

use crate::deviations::{error, group, stored_epoch};
use crate::driver::broker_with_groups;
use crate::streams_broker::{Behaviour, Broker};
use kafka_coordination::ErrorCode;

/// Expiring an empty streams group, and converting it to a classic group on a classic join, only
/// require that the result of the plugin's delete call is appended, and that no plugin call is
/// pending.
#[test]
fn a_group_expires_or_converts_before_the_record_of_its_delete_is_committed() {
    let final_group_type = |request: fn(&mut Broker)| {
        let mut broker = broker_with_groups(&[("g", group(3, &[]))]);
        broker.log.commits_at_once = false;
        broker.cleanup(0);
        broker.commit();
        request(&mut broker);
        assert_eq!(broker.log.latest.0["g"].kind, "streams", "the plugin has not responded");
        broker.complete_call(0, Behaviour::Success);
        request(&mut broker);
        assert!(!broker.responses.contains_key(&0), "the cleanup waits for its commit");
        broker.log.latest.0.get("g").map(|group| group.kind.clone())
    };
    assert_eq!(final_group_type(|broker| broker.expire_groups(1)), None);
    assert_eq!(
        final_group_type(|broker| broker.classic_join(1, "g", "")).as_deref(),
        Some("classic")
    );
}

/// The streams group is no longer empty, so it is not converted to a classic group.
#[test]
fn a_classic_join_continues_at_once_if_the_group_got_a_member_during_the_plugin_call() {
    let mut broker = broker_with_groups(&[("g", group(3, &[]))]);
    broker.classic_join(0, "g", "");
    broker.heartbeat(1, "g", "m", 0, 1, None);
    broker.log.commits_at_once = false;
    broker.complete_call(0, Behaviour::Success);
    assert_eq!(error(&broker.responses[&0]), ErrorCode::InconsistentGroupProtocol);
    broker.commit();
    assert_eq!((stored_epoch(&broker), broker.manager.operation_count()), (-1, 0));
}
