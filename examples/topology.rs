//! The topology description of a streams group through a crash, a second push and its cleanup.
//!
//! Copy [`Shard`]. It is a single broker's, whose records are committed as soon as they are written.
//! The listing of `docs/modules/topology.md` adds replicas, writes that fail, and `unload`.
//!
//! `cargo run -p kafka-coordination-tour --bin topology`

#![allow(clippy::std_instead_of_alloc, reason = "a program, which has the standard library")]
#![allow(clippy::wildcard_imports, reason = "it shows one module")]

use kafka_coordination::topology::*;
use kafka_coordination::{ErrorCode, Monotonic, Random, SeededRandom};
use std::collections::BTreeMap;

/// Stands for the groups' records in your log. Each has the group's `Belief`.
struct Records(BTreeMap<String, StreamsGroup>);

impl Groups for Records {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.0.get(group_id).copied()
    }
    /// With replicas, this view has only the records below the high watermark.
    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.latest(group_id)
    }
    fn has_member(&self, group_id: &str, member_id: &str) -> bool {
        member_id == "member" && self.latest(group_id).is_some_and(|it| it.life == Life::Live)
    }
    fn has_offsets(&self, _group_id: &str) -> bool {
        false
    }
}

struct Shard {
    manager: TopologyManager,
    records: Records,
    plugin: InMemoryPlugin<&'static str>,
}

impl Shard {
    /// Store a counter for `leader_epoch`, and raise it durably before each load.
    fn load(&mut self, leader_epoch: i32, now: Monotonic) -> Result<(), TopologyLoadError> {
        let config = TopologyConfig::default().with_plugin(Plugin::Present(Fencing::Tokens));
        self.manager = TopologyManager::new(config);
        self.manager.loaded(leader_epoch, now)?;
        self.records.0.iter().for_each(|(id, group)| self.manager.observe(id, Some(group)));
        Ok(())
    }

    /// After each call of the manager, and at its `next_deadline`, call this until it is false.
    fn step(&mut self, random: &mut impl Random, now: Monotonic) -> bool {
        let Self { manager, records, plugin } = self;
        let ending = |is_done| if is_done { Ending::Done } else { Ending::Failed(None) };
        match manager.poll_effect() {
            Some(TopologyEffect::Write { operation, beliefs, .. }) => {
                for write in beliefs {
                    let Some(group) = records.0.get_mut(&*write.group_id) else { continue };
                    group.belief = write.belief;
                    manager.observe(&write.group_id, Some(group));
                    println!("  the record says {:?}", write.belief.stored);
                }
                // Report the write only when no crash can undo it.
                manager.written(operation, Ok(()), records, random, now);
            }
            Some(TopologyEffect::AwaitCommit { operation }) => {
                manager.written(operation, Ok(()), records, random, now);
            }
            Some(TopologyEffect::Set { call, .. }) => {
                let is_done = plugin.set(&call, "source -> count -> sink");
                manager.set_ended(&call, ending(is_done), records, random, now);
            }
            Some(TopologyEffect::Delete(call)) => {
                manager.delete_ended(&call, ending(plugin.delete(&call)), records, random, now);
            }
            // The others go on with a request. Check `may_remove` before you remove a group.
            Some(effect) => println!("  {effect:?}"),
            None if manager.next_deadline().is_some_and(|deadline| deadline <= now) => {
                manager.handle_timeout(records, random, now);
            }
            None => return false,
        }
        true
    }
}

fn main() -> Result<(), Box<dyn core::error::Error>> {
    // A broker reads its one `SystemClock`, and has random seeds.
    let (now, random) = (Monotonic::from_millis(0), &mut SeededRandom::new(1));
    let (group_id, member_id, current) = ("words", "member", TopologyEpoch::new(3));
    let group = StreamsGroup { current, belief: Belief::NEW, life: Life::Live };
    let records = Records(BTreeMap::from([(group_id.to_owned(), group)]));
    let manager = TopologyManager::new(TopologyConfig::default());
    let mut shard = Shard { manager, records, plugin: InMemoryPlugin::new(1) };
    shard.load(0, now)?;

    println!("a member pushes its description, and the broker crashes after the barrier");
    let description = Description::WellFormed;
    let push = PushRequest { group_id, member_id, topology_epoch: 3, description };
    shard.manager.push(&push, &shard.records, random, now);
    shard.step(random, now);
    shard.load(1, now)?;
    let belief = shard.records.latest(group_id).ok_or("no such group")?.belief;
    assert_eq!((belief.stored, shard.plugin.epoch(group_id)), (StoredEpoch::Uncertain, None));

    println!("the response to its next heartbeat asks for the description again");
    let (version, member_epoch, error, statuses) = (1, 1, ErrorCode::None, &[]);
    let beat = Heartbeat { group_id, version, member_epoch, error, statuses, current, belief };
    assert!(shard.manager.heartbeat(&beat, &shard.records, random, now));
    shard.manager.push(&push, &shard.records, random, now);
    while shard.step(random, now) {}
    assert_eq!(shard.plugin.epoch(group_id), current);

    println!("the member leaves, and the timer deletes the description");
    let group = shard.records.0.get_mut(group_id).ok_or("no such group")?;
    group.life = Life::Empty;
    shard.manager.observe(group_id, Some(group));
    assert!(!shard.manager.may_remove(group_id, Some(group)));
    let later = shard.manager.next_deadline().ok_or("no timer")?;
    while shard.step(random, later) {}
    assert_eq!(shard.plugin.epoch(group_id), None);
    assert!(shard.manager.may_remove(group_id, shard.records.latest(group_id).as_ref()));
    Ok(())
}
