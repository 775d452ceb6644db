//! The stats of a `TopologyManager`, its `tracing` events, and the validation of its config.

use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, heartbeat, manager,
};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    BackoffConfig, Ending, Fencing, Life, Plugin, TopologyConfig, TopologyConfigError,
    TopologyEffect, TopologyManager,
};

#[test]
fn stats_count_backoff_windows_operations_and_plugin_calls() {
    let mut manager = manager(Fencing::Tokens, Some(10_000));
    let mut group = SingleGroup::new(-1, Life::Live);
    manager.observe("g", group.0.as_ref());
    let idle = manager.stats();
    assert_eq!((idle.operations, idle.plugin_calls, idle.backoff_windows), (0, 0, 0));
    assert_eq!(idle.cleanup_candidates, 0, "a live group needs no cleanup");

    assert!(manager.heartbeat(&heartbeat(), &group, &mut ZeroRandom, at_ms(0)));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    drain(&mut manager, &mut group, at_ms(0));
    let busy = manager.stats();
    assert_eq!((busy.operations, busy.plugin_calls, busy.backoff_windows), (1, 1, 1));

    manager.handle_timeout(&group, &mut ZeroRandom, at_ms(10_000));
    drain(&mut manager, &mut group, at_ms(10_000));
    manager.observe("g", SingleGroup::new(-2, Life::Empty).0.as_ref());
    let after = manager.stats();
    assert_eq!((after.operations, after.plugin_calls, after.cleanup_candidates), (0, 0, 1));
    assert_ne!(after.counters, idle.counters);
}

#[cfg(feature = "std")]
#[test]
fn a_plugin_call_that_times_out_is_logged() {
    let mut manager = manager(Fencing::Tokens, Some(10_000));
    let mut group = SingleGroup::new(-1, Life::Live);
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, at_ms(0));
    let token = drain(&mut manager, &mut group, at_ms(0)).set_calls[0].token().number();
    let logged =
        crate::events::events(|| manager.handle_timeout(&group, &mut ZeroRandom, at_ms(10_000)));
    let timeout = format!("DEBUG topology description plugin call timed out token={token}");
    let failure = format!(
        "WARN topology description not stored group={:?} \
         outcome=Transient(Some(\"Topology description plugin did not answer.\"))",
        PUSH_REQUEST.group_id
    );
    assert_eq!(logged, [timeout, failure]);
}

/// The plugin answers only the deletion of "a". A push times out together with the other deletions.
#[test]
fn deletions_that_time_out_are_counted_in_one_warning_in_ten_seconds() {
    let mut manager = manager(Fencing::Tokens, Some(1));
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let with_members = UniformGroups(SingleGroup::new(-2, Life::Live).0.unwrap());
    for (ms, group_ids, count) in [
        (1, &["a"][..], None),
        (2, &["a", "b", "c", "d"], Some(3)),
        (10_001, &["b"], None),
        (10_002, &["b"], Some(1)),
    ] {
        let (start, random) = (at_ms(ms - 1), &mut ZeroRandom);
        manager.delete_groups(group_ids.iter().copied(), &groups, start);
        manager.push(&PUSH_REQUEST, &with_members, random, start);
        while let Some(effect) = manager.poll_effect() {
            match effect {
                TopologyEffect::Write { operation, .. }
                | TopologyEffect::AwaitCommit { operation } => {
                    manager.written(operation, Ok(()), &with_members, random, start);
                }
                TopologyEffect::Delete(call) if &**call.group_id() == "a" => {
                    manager.delete_ended(&call, Ending::Done, &groups, random, start);
                }
                _ => {}
            }
        }
        let mut logged =
            crate::events::events(|| manager.handle_timeout(&groups, random, at_ms(ms)));
        logged.retain(|event| event.starts_with("WARN"));
        assert!(logged.remove(0).starts_with("WARN topology description not stored"));
        let warning = count.map(|count| {
            format!(
                "WARN the topology description plugin has not answered deletions in time, so their \
                 groups cannot expire or be deleted: check the plugin and its storage count={count}"
            )
        });
        assert_eq!(logged, warning.as_slice(), "{ms}");
        assert_eq!(warnings_of_failed_write(&mut manager, groups, usize::MAX, ms), [""; 0]);
    }
}

#[test]
fn failed_deletions_are_logged_with_the_plugins_message_once_in_ten_seconds() {
    let mut manager = manager(Fencing::Tokens, Some(1));
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let disk = || Ending::Failed(Some("disk\nfull".into()));
    let failed =
        |ending| format!("WARN topology description not deleted group=\"g\" ending={ending}");
    let timed_out = "WARN the topology description plugin has not answered deletions in time, so \
                     their groups cannot expire or be deleted: check the plugin and its storage count=1";
    for (ms, is_late, ending, warning) in [
        (0, false, Ending::Done, None),
        (1, false, disk(), Some(failed(r#"Failed(Some("disk\nfull"))"#))),
        (10_000, false, disk(), None),
        (10_001, false, Ending::NotCalled, Some(failed("NotCalled"))),
        (30_000, true, disk(), Some(timed_out.to_owned())),
        // A timeout hides no message of the plugin.
        (30_001, false, Ending::Refused(None), Some(failed("Refused(None)"))),
    ] {
        let (now, random) = (at_ms(ms), &mut ZeroRandom);
        let operation = manager.delete_groups(["g"], &groups, now);
        while manager.poll_effect().is_some() {}
        manager.written(operation, Ok(()), &groups, random, now);
        let Some(TopologyEffect::Delete(call)) = manager.poll_effect() else { panic!("{ms}") };
        let mut logged = crate::events::events(|| {
            if is_late {
                manager.handle_timeout(&groups, random, at_ms(ms + 1));
            }
            manager.delete_ended(&call, ending, &groups, random, now);
        });
        logged.retain(|event| event.starts_with("WARN"));
        assert_eq!(logged, warning.as_slice(), "{ms}");
        assert_eq!(warnings_of_failed_write(&mut manager, groups, usize::MAX, ms), [""; 0]);
    }
}

/// Executes the effects. The plugin succeeds, and so does each write of an operation but the one
/// with the index `failing`. Returns the warnings.
fn warnings_of_failed_write(
    manager: &mut TopologyManager,
    groups: UniformGroups,
    failing: usize,
    ms: i64,
) -> Vec<String> {
    let (now, random) = (at_ms(ms), &mut ZeroRandom);
    let mut results =
        (0..).map(|it| if it == failing { Err(ErrorCode::NotEnoughReplicas) } else { Ok(()) });
    let mut logged = crate::events::events(|| {
        while let Some(effect) = manager.poll_effect() {
            match effect {
                TopologyEffect::Write { operation, .. }
                | TopologyEffect::AwaitCommit { operation } => {
                    manager.written(operation, results.next().unwrap(), &groups, random, now);
                }
                TopologyEffect::Set { call, .. } => {
                    manager.set_ended(&call, Ending::Done, &groups, random, now);
                }
                TopologyEffect::Delete(call) => {
                    manager.delete_ended(&call, Ending::Done, &groups, random, now);
                }
                _ => {}
            }
        }
    });
    logged.retain(|event| event.starts_with("WARN"));
    logged
}

/// The warnings for the first and the second write of an operation.
const FAILED_WRITES: [&str; 2] = [
    "WARN barrier of topology descriptions not written",
    "WARN result of the topology description plugin not written",
];

#[test]
fn each_failed_write_of_a_cleanup_names_its_first_groups_once_in_ten_seconds() {
    let mut manager = manager(Fencing::Tokens, None);
    let groups = UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    for group_id in ["a", "b", "c", "d", "e", "f", "g"] {
        manager.observe(group_id, Some(&groups.0));
    }
    for (ms, is_logged) in [(0, true), (9_999, false), (10_000, true)] {
        for (failing, message) in FAILED_WRITES.into_iter().enumerate() {
            _ = manager.start_cleanup(&groups, at_ms(ms));
            let fields = r#"code=NOT_ENOUGH_REPLICAS count=7 groups=["a", "b", "c", "d", "e"]"#;
            assert_eq!(
                warnings_of_failed_write(&mut manager, groups, failing, ms),
                is_logged.then(|| format!("{message} {fields}")).as_slice()
            );
        }
    }
}

#[test]
fn each_failed_write_of_a_push_names_its_group() {
    let groups = UniformGroups(SingleGroup::new(-2, Life::Live).0.unwrap());
    for (failing, message) in FAILED_WRITES.into_iter().enumerate() {
        let mut manager = manager(Fencing::Tokens, None);
        manager.push(&PUSH_REQUEST, &groups, &mut ZeroRandom, at_ms(0));
        assert_eq!(
            warnings_of_failed_write(&mut manager, groups, failing, 0),
            [format!(r#"{message} code=NOT_ENOUGH_REPLICAS count=1 groups=["g"]"#)]
        );
    }
}

#[test]
fn a_config_that_would_be_clamped_is_invalid() {
    let bad_field = |config: TopologyConfig| match config.validate() {
        Err(TopologyConfigError::OutOfRange { name, .. }) => Some(name),
        _ => None,
    };
    let default = TopologyConfig::default;
    let time_limited =
        |lifetime_ms| default().with_plugin(Plugin::Present(Fencing::Lifetime { lifetime_ms }));
    assert_eq!(default().validate(), Ok(()));
    assert_eq!(time_limited(5).with_call_timeout_ms(5).validate(), Ok(()));
    assert_eq!(bad_field(time_limited(5).with_call_timeout_ms(4)), Some("call_timeout_ms"));
    assert_eq!(bad_field(default().with_call_timeout_ms(0)), Some("call_timeout_ms"));
    assert_eq!(bad_field(time_limited(0)), Some("lifetime_ms"));
    let backoff = BackoffConfig::default().with_max_ms(29_999);
    assert_eq!(bad_field(default().with_backoff(backoff)), Some("backoff.max_ms"));
}
