//! Each member has a whole session and no more, whatever the log does.

use super::host::{Host, SESSION_MS, commit, joining};
use kafka_coordination::ErrorCode;
use kafka_coordination::group::{GroupConfig, GroupCoordinator, GroupEffect};

#[test]
fn a_member_that_joins_again_survives_the_late_replication_of_its_removal() {
    let mut host = Host::new(GroupConfig::default());
    host.beat(&joining("m", &["a"]));
    host.replicates = false;
    host.pass(45_000);
    assert_eq!(host.group().members.len(), 0);
    host.beat(&joining("m", &["a"]));
    host.pass(44_999);
    assert_eq!(host.group().members.len(), 1);
}

#[test]
fn a_member_whose_wait_was_ended_by_a_refused_upgrade_does_not_stay_for_ever() {
    let mut host = Host::new(GroupConfig::default());
    host.join("i", &["a"], &[]);
    host.join("j", &["a"], &[]);
    host.pass(7_000);
    host.sync("i", &[]);
    // The second member starts a rebalance. Its session ends while it waits for the first.
    host.join("j", &["b"], &[]);
    host.pass(SESSION_MS - 1);
    host.max_bytes = 0;
    host.beat(&joining("m", &["a"]));
    assert_eq!(host.groups.stats().members, 2);
    host.pass(100 * SESSION_MS);
    assert_eq!(host.groups.stats().members, 0);
}

#[test]
fn time_passes_between_two_sweeps() {
    for interval_ms in [0, -1] {
        let mut host =
            Host::new(GroupConfig::default().with_retention_check_interval_ms(interval_ms));
        host.call(|it, env| {
            it.handle_timeout(env);
            assert!(it.next_deadline() > Some(env.now));
        });
    }
}

#[test]
fn a_closed_coordinator_does_not_sweep() {
    let mut host = Host::new(GroupConfig::default().with_offsets_retention_ms(1));
    host.call(commit("g", [0]));
    host.call(GroupCoordinator::close);
    host.pass(600_000);
    assert_eq!((host.log.len(), host.groups.next_deadline()), (1, None));
}

#[test]
fn a_member_that_does_not_sync_goes_although_its_removal_is_refused_late() {
    let mut host = Host::new(GroupConfig::default());
    host.beat(&joining("m", &["a"]));
    host.rebalance_timeout_ms = 1_000;
    host.join("i", &["a"], &[]);
    host.call(|it, env| {
        env.now = env.now.saturating_add(1_000);
        it.handle_timeout(env);
        let Some(GroupEffect::Append(removal)) = it.poll_effect() else { panic!("it stays") };
        env.now = env.now.saturating_add(5_000);
        it.handle_timeout(env);
        it.appended(removal.id(), Err(ErrorCode::NotEnoughReplicas), env);
    });
    assert_eq!(host.group().members.len(), 2);
    host.pass(7_000);
    assert_eq!(host.group().members.len(), 1);
}
