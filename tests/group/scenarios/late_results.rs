//! Results that reach a coordinator late: those of its predecessor, and repeated ones.

use super::classic_client::call_without_appending;
use super::host::{GROUP, Host, commit, join_heartbeat};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{
    ConsumerHeartbeat, GroupConfig, ResolvedExpressions, TopicExpression,
};

#[test]
fn the_append_result_of_a_previous_coordinator_is_ignored() {
    // How the successor's first write differs from the predecessor's.
    let differences: [fn(&mut Host) -> i32; 3] = [
        |_| 1,
        |host| {
            host.advance(1);
            0
        },
        |host| {
            host.reload();
            host.call(commit(GROUP, [0]));
            0
        },
    ];
    for difference in differences {
        for late_result in [Ok(0), Err(ErrorCode::NotLeaderOrFollower)] {
            let mut host = Host::new(GroupConfig::default());
            let old = call_without_appending(&mut host, commit(GROUP, [0]));
            let partition = difference(&mut host);
            host.reload();
            let own = call_without_appending(&mut host, commit(GROUP, [partition]));
            let responses = host.call(|groups, env| {
                groups.appended(old, late_result, env);
                groups.committed(2, env);
            });
            assert_eq!(responses, []);
            assert_eq!(host.call(|groups, env| groups.appended(own, Ok(1), env)).len(), 1);
            assert_eq!(host.fetch_offsets(GROUP, None), Ok(vec![partition]));
        }
    }
}

#[test]
fn a_late_regex_resolution_neither_replaces_a_newer_one_nor_delays_the_next() {
    let mut host = Host::new(GroupConfig::default());
    let subscribe = |host: &mut Host, text| {
        let expression = Some(TopicExpression { text, compiles: true });
        host.consumer_heartbeat(&ConsumerHeartbeat { expression, ..join_heartbeat("m", &[]) });
    };
    let resolve = |host: &mut Host, image_offset, started, topics: &[&str]| {
        let resolved = ResolvedExpressions { image_offset, started, topics: &[(".*", topics)] };
        host.call(|groups, env| groups.resolved(GROUP, Some(&resolved), env));
    };
    let now = |host: &mut Host| {
        let mut now = None;
        host.call(|_, env| now = Some(env.time));
        now.unwrap()
    };
    subscribe(&mut host, ".*");
    let first_started = now(&mut host);
    host.reload();
    host.create_topic("c", 1);
    subscribe(&mut host, ".*");
    let started = now(&mut host);
    resolve(&mut host, 2, started, &["a", "b", "c"]);

    let (epoch, records) = (host.group().epoch, host.log.len());
    resolve(&mut host, 1, first_started, &["a", "b"]);
    assert_eq!((host.group().epoch, host.log.len()), (epoch, records));

    host.advance(10_001);
    host.call(|groups, env| groups.resolved(GROUP, None, env));
    subscribe(&mut host, "a.*");
    assert_eq!(host.regex_resolutions, 3);
}
