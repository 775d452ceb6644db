//! The flush in the background, and the steps in which a node applies its commands.

use super::example::simulation::{Input, Quorum, SETTINGS};
use super::host::storage::Disk;
use super::host::{Outcome, Result, Settings};
use crate::events::without_host_mistakes;
use kafka_coordination::RequestId;
use kafka_coordination::kraft::ReplicaRole;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

/// Three voters, and their leader.
fn elected(settings: Settings) -> Result<(Quorum, i32)> {
    let mut quorum = Quorum::new(3, &[1, 2, 3], settings, 0)?;
    quorum.advance(10_000)?;
    let leader = quorum.leader().ok_or("there is no leader")?;
    Ok((quorum, leader))
}

fn create(quorum: &mut Quorum, node: i32, name: usize) -> RequestId {
    quorum.request(node, |id| Input::Command(id, format!("create {name}").into()))
}

fn topic_count(quorum: &Quorum, id: i32) -> usize {
    quorum.nodes[&id].host.as_ref().unwrap().state.topics.len()
}

fn slow_down_flushes(quorum: &mut Quorum, id: i32, max_step_ms: u32) -> Result<()> {
    let node = quorum.node(id)?;
    node.max_flush_step_ms = max_step_ms;
    node.disk.0.borrow_mut().is_slow = true;
    Ok(())
}

#[test]
fn a_leader_sends_while_it_flushes_and_waits_for_a_flush_that_hangs() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    let before = quorum.nodes[&leader].disk.synced_end_offset()?;
    slow_down_flushes(&mut quorum, leader, u32::MAX - 1)?;
    create(&mut quorum, leader, 0);
    quorum.advance(1_900)?;
    for (&id, node) in &quorum.nodes {
        assert_eq!(node.disk.synced_end_offset()?, before + i64::from(id != leader));
    }
    // In this simulation, a flush finishes at once if the node blocks on it.
    quorum.advance(200)?;
    assert_eq!(quorum.nodes[&leader].disk.synced_end_offset()?, before + 1);
    Ok(())
}

#[test]
fn a_leader_does_not_count_itself_before_its_flush() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    quorum.crash(leader % 3 + 1)?;
    slow_down_flushes(&mut quorum, leader, u32::MAX - 1)?;
    let request = create(&mut quorum, leader, 0);
    quorum.advance(1_900)?;
    assert_eq!(quorum.outcomes.get(&request), None);
    quorum.advance(200)?;
    assert_eq!(quorum.outcomes.get(&request), Some(&Outcome::Applied("created".into())));
    Ok(())
}

/// Each further sync would add to the time in which the leader responds to no fetch.
#[test]
fn a_new_segment_waits_only_for_the_flush_that_runs() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    let disk = quorum.nodes[&leader].disk.clone();
    let before = disk.synced_end_offset()?;
    slow_down_flushes(&mut quorum, leader, u32::MAX - 1)?;
    disk.0.borrow_mut().segment_records = before + 2;
    for name in 0..3 {
        create(&mut quorum, leader, name);
        quorum.advance(100)?;
    }
    assert_eq!(disk.synced_end_offset()?, before + 1);
    quorum.advance(2_000)?;
    assert_eq!(disk.synced_end_offset()?, before + 3);
    Ok(())
}

#[test]
fn no_sync_follows_a_flush_that_has_failed() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    let before = quorum.nodes[&leader].disk.synced_end_offset()?;
    slow_down_flushes(&mut quorum, leader, u32::MAX - 1)?;
    let steps = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&steps);
    quorum.nodes[&leader].disk.0.borrow_mut().fails_at = Box::new(move |step| {
        seen.borrow_mut().push(step);
        step == "write back the log"
    });
    for name in 0..30 {
        create(&mut quorum, leader, name);
        quorum.advance(100)?;
    }
    assert!(quorum.nodes[&leader].host.is_none());
    assert_eq!(steps.borrow().last(), Some(&"write back the log"));
    assert_eq!(quorum.nodes[&leader].disk.synced_end_offset()?, before);
    Ok(())
}

/// The leader's flushes are slow, while it appends, applies, makes snapshots and deletes. Its power
/// fails at one step, and that of all other nodes with it. Returns the steps that came during a flush,
/// or `None` if there is no such step.
fn lose_power_at(failing_step: usize) -> Result<Option<BTreeSet<&'static str>>> {
    let (mut quorum, leader) = elected(Settings { snapshot_retention_ms: 100, ..SETTINGS })?;
    slow_down_flushes(&mut quorum, leader, 400)?;
    quorum.node(leader)?.max_step_ms = 10;
    let steps = Rc::new(RefCell::new(Vec::new()));
    let seen = Rc::clone(&steps);
    let disk = quorum.nodes[&leader].disk.clone();
    disk.0.borrow_mut().segment_records = 16;
    disk.0.borrow_mut().fails_at = Box::new(move |step| {
        seen.borrow_mut().push(step);
        seen.borrow().len() == failing_step + 1
    });
    let mut requests = Vec::new();
    let mut during_flush = BTreeSet::new();
    for ms in (0..3_000).take_while(|_| steps.borrow().len() <= failing_step) {
        if ms % 60 == 0 {
            requests.push(create(&mut quorum, leader, requests.len()));
        }
        let (was_flushing, count) = (disk.is_flushing(), steps.borrow().len());
        quorum.advance(1)?;
        if was_flushing && disk.is_flushing() {
            during_flush.extend(&steps.borrow()[count..]);
        }
    }
    let has_failed = steps.borrow().len() > failing_step;
    disk.0.borrow_mut().fails_at = Box::new(|_| false);
    slow_down_flushes(&mut quorum, leader, 0)?;
    (1..=3).try_for_each(|id| quorum.crash(id))?;
    // A majority with the former leader must have all that was acknowledged.
    let majority = [leader, leader % 3 + 1];
    majority.into_iter().try_for_each(|id| quorum.start(id))?;
    quorum.advance(15_000)?;
    for (name, request) in requests.iter().enumerate() {
        let has = |id| {
            let host = quorum.nodes[&id].host.as_ref().unwrap();
            host.state.topics.contains(name.to_string().as_bytes())
        };
        let is_acknowledged = matches!(quorum.outcomes.get(request), Some(Outcome::Applied(_)));
        assert!(!is_acknowledged || majority.into_iter().all(has), "step {failing_step}: {name}");
    }
    Ok(has_failed.then_some(during_flush))
}

#[test]
fn a_leader_loses_nothing_wherever_its_power_fails() -> Result<()> {
    let mut during_flush = BTreeSet::new();
    for step in 0.. {
        let Some(steps) = without_host_mistakes(|| lose_power_at(step))? else { break };
        during_flush.extend(steps);
    }
    for step in ["append", "store a snapshot", "delete snapshots", "delete a batch"] {
        assert!(during_flush.contains(step), "no flush has run during {step}");
    }
    Ok(())
}

/// Each of the four batches has eight commands, and a snapshot is due after ten.
#[test]
fn a_crash_between_any_two_steps_applies_no_command_twice() -> Result<()> {
    for applied_count in 0..=32 {
        let (mut quorum, leader) = elected(SETTINGS)?;
        let follower = leader % 3 + 1;
        let mut has_crashed = false;
        for ms in 0..20_000 {
            quorum.node(follower)?.max_step_ms = 200;
            if ms % 500 == 0 && ms < 2_000 {
                for index in 0..8 {
                    create(&mut quorum, leader, ms + index);
                }
            }
            if !has_crashed && topic_count(&quorum, follower) >= applied_count {
                quorum.crash(follower)?;
                quorum.start(follower)?;
                has_crashed = true;
            }
            quorum.advance(1)?;
        }
        assert!(has_crashed && topic_count(&quorum, follower) == 32, "after {applied_count}");
    }
    Ok(())
}

#[test]
fn a_backlog_that_never_ends_still_gets_snapshots() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    quorum.node(leader)?.max_step_ms = 40;
    let mut snapshots = BTreeSet::new();
    for name in 0..1_000 {
        create(&mut quorum, leader, name);
        quorum.advance(10)?;
        let host = quorum.nodes[&leader].host.as_ref().unwrap();
        assert!(name < 20 || host.has_steps());
        snapshots.extend(host.replica.log().latest_snapshot());
    }
    assert!(snapshots.len() > 3, "{snapshots:?}");
    assert_eq!(quorum.leader(), Some(leader));
    Ok(())
}

#[test]
fn a_committed_command_gets_its_response_also_after_the_leader_has_changed() -> Result<()> {
    let (mut quorum, leader) = elected(Settings { records_per_snapshot: u32::MAX, ..SETTINGS })?;
    quorum.node(leader)?.max_step_ms = 2_000;
    let committed: Vec<_> = (0..30).map(|name| create(&mut quorum, leader, name)).collect();
    quorum.advance(200)?;
    quorum.node(leader)?.is_cut_off = true;
    let lost = create(&mut quorum, leader, 30);
    quorum.advance(6_000)?;
    quorum.node(leader)?.is_cut_off = false;
    quorum.advance(5_000)?;
    assert_eq!(quorum.nodes[&leader].host.as_ref().unwrap().replica.role(), ReplicaRole::Follower);
    assert_eq!(quorum.outcomes.get(&lost), Some(&Outcome::Unknown));
    assert!(topic_count(&quorum, leader) < 30);
    quorum.advance(60_000)?;
    let created = Outcome::Applied("created".into());
    assert!(committed.iter().all(|request| quorum.outcomes.get(request) == Some(&created)));
    Ok(())
}

/// The delivery has more batches than one read returns.
#[test]
fn a_snapshot_replaces_a_delivery_that_is_half_done() -> Result<()> {
    let (mut quorum, leader) = elected(SETTINGS)?;
    let follower = leader % 3 + 1;
    let create_each = |quorum: &mut Quorum, names: Range<usize>| -> Result<()> {
        for name in names {
            create(quorum, leader, name);
            quorum.advance(100)?;
        }
        Ok(())
    };
    quorum.node(follower)?.max_step_ms = 600_000;
    create_each(&mut quorum, 0..20)?;
    // The first delivery has one batch, and the second has all others.
    while topic_count(&quorum, follower) < 2 {
        quorum.advance(100)?;
    }
    quorum.node(follower)?.is_cut_off = true;
    create_each(&mut quorum, 20..60)?;
    quorum.node(follower)?.is_cut_off = false;
    assert!(topic_count(&quorum, follower) < 4);
    quorum.node(follower)?.max_step_ms = 0;
    quorum.advance(600_000)?;
    assert_eq!((quorum.installed_snapshot_count, topic_count(&quorum, follower)), (1, 60));
    Ok(())
}
