//! The manager and the plugin release the memory of a burst of groups.

use crate::fixtures::{
    PUSH_REQUEST, SingleGroup, UniformGroups, ZeroRandom, at_ms, drain, heartbeat, manager,
};
use kafka_coordination::topology::{
    Ending, Fencing, Heartbeat, InMemoryPlugin, Life, SetCall, TopologyEffect, TopologyManager,
};

fn heap_bytes<T>(value: T) -> u64 {
    allocation_counter::measure(|| drop(value)).bytes_current.unsigned_abs()
}

/// These groups become empty, a cleanup deletes their descriptions, and they are removed.
fn clean_up(
    manager: &mut TopologyManager,
    plugin: &mut InMemoryPlugin<()>,
    group_ids: impl IntoIterator<Item: ToString>,
) {
    let groups = &UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let (random, now) = (&mut ZeroRandom, at_ms(0));
    let group_ids: Vec<_> = group_ids.into_iter().map(|it| it.to_string()).collect();
    for group_id in &group_ids {
        assert!(manager.heartbeat(&Heartbeat { group_id, ..heartbeat() }, groups, random, now));
        manager.observe(group_id, Some(&groups.0));
    }
    manager.start_cleanup(groups, now);
    while let Some(effect) = manager.poll_effect() {
        match effect {
            TopologyEffect::Write { operation, .. } | TopologyEffect::AwaitCommit { operation } => {
                manager.written(operation, Ok(()), groups, random, now);
            }
            TopologyEffect::Delete(call) => {
                assert!(plugin.delete(&call));
                manager.delete_ended(&call, Ending::Done, groups, random, now);
            }
            other => assert!(matches!(other, TopologyEffect::CleanupEnded { .. }), "{other:?}"),
        }
    }
    for group_id in &group_ids {
        manager.observe(group_id, None);
    }
    assert_eq!(manager.poll_effect(), None);
}

#[test]
fn the_cleanup_of_many_groups_leaves_little_memory() {
    for count in [10_000, 100_000] {
        let (mut manager, mut plugin) = (manager(Fencing::Tokens, None), InMemoryPlugin::new(1));
        clean_up(&mut manager, &mut plugin, 0..count);
        // Each table of the manager keeps room for 1,024 entries, and the plugin keeps 10,000 deletes.
        let bytes = (heap_bytes(manager), heap_bytes(plugin));
        assert!(bytes.0 < 400_000 && bytes.1 < 3_000_000, "{count} groups: {bytes:?}");
    }
}

/// A push of the group `g`, whose call has ended for the manager, but has not reached the plugin.
fn push(manager: &mut TopologyManager) -> SetCall {
    let (mut group, now) = (SingleGroup::new(-1, Life::Live), at_ms(0));
    manager.push(&PUSH_REQUEST, &group, &mut ZeroRandom, now);
    let call = drain(manager, &mut group, now).set_calls.remove(0);
    manager.set_ended(&call, Ending::Done, &group, &mut ZeroRandom, now);
    drain(manager, &mut group, now);
    manager.observe("g", None);
    call
}

#[test]
fn a_delete_fences_a_late_call_for_ten_thousand_further_deletes() {
    let (mut manager, mut plugin) = (manager(Fencing::Tokens, None), InMemoryPlugin::new(1));
    let late = push(&mut manager);
    clean_up(&mut manager, &mut plugin, ["g"]);
    clean_up(&mut manager, &mut plugin, 1..10_000);
    assert!(!plugin.set(&late, ()));
    clean_up(&mut manager, &mut plugin, [10_000]);
    assert!(plugin.set(&late, ()));
}

#[test]
fn an_old_delete_removes_no_later_description_or_token_of_its_group() {
    for is_deleted_again in [false, true] {
        let (mut manager, mut plugin) = (manager(Fencing::Tokens, None), InMemoryPlugin::new(1));
        let late = push(&mut manager);
        clean_up(&mut manager, &mut plugin, ["g"]);
        clean_up(&mut manager, &mut plugin, 0..100);
        let current = push(&mut manager);
        assert!(plugin.set(&current, ()));
        if is_deleted_again {
            clean_up(&mut manager, &mut plugin, ["g"]);
        }
        clean_up(&mut manager, &mut plugin, 100..10_050);
        assert!(!plugin.set(&late, ()));
        assert_eq!(plugin.epoch("g"), (!is_deleted_again).then_some(current.epoch()));
    }
}
