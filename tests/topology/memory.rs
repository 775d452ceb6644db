//! The manager and the plugin release the memory of a burst of groups.

use crate::fixtures::{SingleGroup, UniformGroups, ZeroRandom, at_ms, heartbeat, manager};
use kafka_coordination::topology::{
    Ending, Fencing, Heartbeat, InMemoryPlugin, Life, TopologyEffect,
};

fn heap_bytes<T>(value: T) -> u64 {
    allocation_counter::measure(|| drop(value)).bytes_current.unsigned_abs()
}

#[test]
fn the_cleanup_of_many_groups_leaves_little_memory() {
    let (mut manager, mut plugin) = (manager(Fencing::Tokens, None), InMemoryPlugin::<()>::new(1));
    let groups = &UniformGroups(SingleGroup::new(-2, Life::Empty).0.unwrap());
    let (random, now) = (&mut ZeroRandom, at_ms(0));
    let group_ids: Vec<_> = (0..30_000).map(|it| it.to_string()).collect();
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
        plugin.forget(group_id);
    }
    assert_eq!(manager.poll_effect(), None);
    // Each table keeps room for 1,024 entries.
    let bytes = (heap_bytes(manager), heap_bytes(plugin));
    assert!(bytes.0 < 400_000 && bytes.1 < 100_000, "{bytes:?}");
}
