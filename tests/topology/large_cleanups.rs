//! A cleanup of more groups than the plugin can delete at once.

use crate::events::without_host_mistakes;
use crate::fixtures::{SingleGroup, ZeroRandom, at_ms, manager};
use kafka_coordination::ErrorCode;
use kafka_coordination::topology::{
    Cleanup, DeleteCall, Ending, Fencing, Groups, Life, OperationId, StoredEpoch, StreamsGroup,
    TopologyEffect, TopologyManager,
};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Groups whose records are committed at once.
#[derive(Default)]
struct Log {
    groups: BTreeMap<String, StreamsGroup>,
    with_offsets: BTreeSet<String>,
}

impl Groups for Log {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.groups.get(group_id).copied()
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        self.latest(group_id)
    }

    fn has_member(&self, _: &str, _: &str) -> bool {
        false
    }

    fn has_offsets(&self, group_id: &str) -> bool {
        self.with_offsets.contains(group_id)
    }
}

struct Host {
    manager: TopologyManager,
    log: Log,
    /// The calls that wait for the plugin, which makes one at a time.
    calls: VecDeque<DeleteCall>,
    ended: Vec<OperationId>,
    writes: usize,
    /// The number of the write that fails, from 1 on.
    failing_write: usize,
    ms: i64,
}

fn id(number: usize) -> String {
    format!("{number:05}")
}

impl Host {
    /// Starts a cleanup of this many empty groups, each with a description.
    fn new(groups: usize, failing_write: usize) -> Self {
        let (mut manager, mut log) = (manager(Fencing::Tokens, None), Log::default());
        let group = SingleGroup::new(3, Life::Empty).0.unwrap();
        for group_id in (0..groups).map(id) {
            manager.observe(&group_id, Some(&group));
            log.groups.insert(group_id, group);
        }
        assert!(matches!(manager.start_cleanup(&log, at_ms(0)), Cleanup::Started(_)));
        let (calls, ended) = (VecDeque::new(), Vec::new());
        let mut host = Self { manager, log, calls, ended, writes: 0, failing_write, ms: 0 };
        host.execute_effects();
        host
    }

    fn execute_effects(&mut self) {
        while let Some(effect) = self.manager.poll_effect() {
            match effect {
                TopologyEffect::Write { operation, beliefs, .. } => {
                    self.writes += 1;
                    if self.writes == self.failing_write {
                        self.written(operation, Err(ErrorCode::NotEnoughReplicas));
                        continue;
                    }
                    for write in beliefs {
                        let group = self.log.groups.get_mut(&*write.group_id).unwrap();
                        group.belief = write.belief;
                        self.manager.observe(&write.group_id, Some(group));
                    }
                    self.written(operation, Ok(()));
                }
                TopologyEffect::AwaitCommit { operation } => self.written(operation, Ok(())),
                TopologyEffect::Delete(call) => self.calls.push_back(call),
                TopologyEffect::CleanupEnded { operation } => {
                    // A repeated result must not pass for the commit of the next part's barriers.
                    self.written(operation, Ok(()));
                    self.ended.push(operation);
                }
                other => panic!("{other:?}"),
            }
        }
    }

    fn written(&mut self, operation: OperationId, result: Result<(), ErrorCode>) {
        let now = at_ms(self.ms);
        without_host_mistakes(|| {
            self.manager.written(operation, result, &self.log, &mut ZeroRandom, now);
        });
    }

    /// The plugin takes 100 ms for each call. Returns the number of calls.
    fn run_plugin(&mut self, ending: &Ending) -> usize {
        let mut count = 0;
        while let Some(call) = self.calls.pop_front() {
            count += 1;
            self.ms += 100;
            let now = at_ms(self.ms);
            self.manager.handle_timeout(&self.log, &mut ZeroRandom, now);
            self.manager.delete_ended(&call, ending.clone(), &self.log, &mut ZeroRandom, now);
            self.execute_effects();
        }
        count
    }

    fn uncleaned_ids(&self) -> Vec<String> {
        let groups = self.log.groups.iter().filter(|(_, it)| it.belief.stored != StoredEpoch::None);
        groups.map(|(group_id, _)| group_id.clone()).collect()
    }
}

#[test]
fn no_delete_of_a_large_cleanup_times_out_at_a_slow_plugin() {
    let mut host = Host::new(10_000, 0);
    let calls = host.run_plugin(&Ending::Done);
    assert_eq!((calls, host.manager.stats().counters.failed_deletes), (10_000, 0));
    assert_eq!(host.uncleaned_ids(), [""; 0]);
    assert_eq!(BTreeSet::from_iter(&host.ended).len(), 100);
}

#[test]
fn a_group_that_waits_for_its_part_is_not_locked_and_is_checked_again() {
    let mut host = Host::new(250, 0);
    assert!(host.manager.is_busy(&id(99)) && !host.manager.is_busy(&id(100)));
    assert_eq!(host.manager.start_cleanup(&host.log, at_ms(0)), Cleanup::Skipped);
    // No group of the second part is eligible any more.
    host.log.with_offsets.extend((100..200).map(id));
    host.log.groups.get_mut(&id(200)).unwrap().life = Life::Live;
    host.log.groups.remove(&id(201));
    assert_eq!(host.run_plugin(&Ending::Done), 148);
    assert_eq!(host.uncleaned_ids(), (100..=200).map(id).collect::<Vec<_>>());
}

#[test]
fn a_cleanup_goes_on_after_deletes_that_fail_or_time_out() {
    let mut host = Host::new(250, 0);
    assert_eq!(host.run_plugin(&Ending::Failed(None)), 250);
    assert_eq!((host.ended.len(), host.uncleaned_ids().len()), (3, 250));

    let mut host = Host::new(250, 0);
    host.calls.clear();
    host.ms = 600_000;
    host.manager.handle_timeout(&host.log, &mut ZeroRandom, at_ms(host.ms));
    host.execute_effects();
    assert_eq!(host.run_plugin(&Ending::Done), 150);
    assert_eq!(host.uncleaned_ids(), (0..100).map(id).collect::<Vec<_>>());
}

#[test]
fn after_a_failed_write_the_other_groups_wait_for_the_next_cleanup() {
    // Each part writes its barriers, and then its results.
    for (failing_write, calls) in [(1, 0), (2, 100), (3, 100), (4, 200)] {
        let mut host = Host::new(250, failing_write);
        assert_eq!(host.run_plugin(&Ending::Done), calls);
        assert!(matches!(
            host.manager.start_cleanup(&host.log, at_ms(host.ms)),
            Cleanup::Started(_)
        ));
        host.execute_effects();
        host.run_plugin(&Ending::Done);
        assert_eq!(host.uncleaned_ids(), [""; 0]);
    }
}

#[test]
fn no_further_part_begins_after_an_unload_and_an_import_leaves_it_to_the_next_cleanup() {
    let mut host = Host::new(250, 0);
    host.manager.unloaded();
    assert_eq!((host.run_plugin(&Ending::Done), host.writes), (100, 1));

    let mut host = Host::new(250, 0);
    let state = host.manager.export().unwrap();
    host.manager = TopologyManager::import(host.manager.config().clone(), &state).unwrap();
    assert_eq!(host.run_plugin(&Ending::Done), 100);
    host.manager.start_cleanup(&host.log, at_ms(host.ms));
    host.execute_effects();
    assert_eq!(host.run_plugin(&Ending::Done), 150);
}
