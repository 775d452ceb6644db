//! Runs the code of `docs/modules/topology.md` on a slow log that fails, with a slow plugin, slow
//! loads and crashes.

#[cfg(feature = "coordinators")]
mod coordinator;
mod plugin;

include!("host.rs");

use crate::events::host_mistakes;
use crate::fixtures::{PUSH_REQUEST, at_ms, heartbeat};
use crate::seed::seeds;
use kafka_coordination::SeededRandom;
use plugin::{FENCINGS, SlowPlugin, below};
use std::collections::BTreeSet;

const GROUPS: [&str; 2] = ["a", "b"];
const STEPS: usize = 500;
const CLEANUP_MS: i64 = 600_000;

/// What the log or the plugin under the guide's code does wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mistake {
    TakesAppendedForCommitted,
    SkipsBarrier,
    HidesFailedWrite,
    /// Like `TakesAppendedForCommitted`, and `committed` returns the latest state.
    HasOneView,
    KeepsLeaderEpoch,
    DropsTokenWithDescription,
    LoadsUncertainAsNone,
}

#[derive(Default)]
struct Log {
    mistake: Option<Mistake>,
    records: Vec<(String, Option<StreamsGroup>)>,
    /// How many records no crash can remove.
    committed: usize,
    is_failing: bool,
    /// The plugin calls that are about to start.
    calls: Vec<TopologyEffect>,
    /// The requests that have no response.
    waiting: BTreeSet<OperationId>,
}

impl Log {
    fn state(&self, group_id: &str, records: usize) -> Option<StreamsGroup> {
        self.records[..records].iter().rfind(|it| it.0 == group_id)?.1
    }

    fn makes(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    fn respond(&mut self, request: OperationId) {
        assert!(self.waiting.remove(&request), "one response to each request");
    }

    fn remove_if_empty(&mut self, group_id: &str) {
        if self.latest(group_id).is_some_and(|it| it.life == Life::Empty) && !self.is_failing {
            self.records.push((group_id.into(), None));
        }
    }
}

impl Groups for Log {
    fn latest(&self, group_id: &str) -> Option<StreamsGroup> {
        self.state(group_id, self.records.len())
    }

    fn committed(&self, group_id: &str) -> Option<StreamsGroup> {
        if self.makes(Mistake::HasOneView) {
            return self.latest(group_id);
        }
        self.state(group_id, self.committed)
    }

    fn has_member(&self, group_id: &str, _: &str) -> bool {
        self.latest(group_id).is_some_and(|it| it.life == Life::Live)
    }

    fn has_offsets(&self, _: &str) -> bool {
        false
    }
}

impl Shard for Log {
    fn streams_group_ids(&self) -> Vec<String> {
        GROUPS.into_iter().filter(|id| self.latest(id).is_some()).map(Into::into).collect()
    }

    fn end_offset(&self) -> i64 {
        self.records.len().try_into().unwrap()
    }

    fn high_watermark(&self) -> i64 {
        if self.makes(Mistake::TakesAppendedForCommitted) || self.makes(Mistake::HasOneView) {
            return self.end_offset();
        }
        self.committed.try_into().unwrap()
    }

    fn append(&mut self, writes: &[BeliefWrite], atomicity: Atomicity) -> Result<(), ErrorCode> {
        // Of a write that is split, the first batch may succeed alone.
        let before_failure = usize::from(atomicity == Atomicity::Split && writes.len() > 1);
        let count = if self.is_failing { before_failure } else { writes.len() };
        for &BeliefWrite { ref group_id, belief } in &writes[..count] {
            if !(belief.stored == StoredEpoch::Uncertain && self.makes(Mistake::SkipsBarrier)) {
                let group = self.latest(group_id).map(|it| StreamsGroup { belief, ..it });
                self.records.push((group_id.to_string(), group));
            }
        }
        if self.is_failing && !self.makes(Mistake::HidesFailedWrite) {
            return Err(ErrorCode::NotEnoughReplicas);
        }
        Ok(())
    }

    fn delete_groups(&mut self, request: OperationId, allowed: &[Arc<str>], _: &[Arc<str>]) {
        self.respond(request);
        for group_id in allowed {
            self.remove_if_empty(group_id);
        }
    }

    fn join(&mut self, request: OperationId, may_convert: bool) {
        self.respond(request);
        if may_convert {
            // Classic members join only this group.
            self.remove_if_empty(GROUPS[0]);
        }
    }

    fn send(&mut self, effect: TopologyEffect) {
        match effect {
            TopologyEffect::AnswerPush { operation, .. }
            | TopologyEffect::RefuseDeleteGroups { operation, .. }
            | TopologyEffect::RefuseJoin { operation, .. } => self.respond(operation),
            TopologyEffect::CleanupEnded { .. } => {}
            call => self.calls.push(call),
        }
    }

    fn fail_waiting_requests(&mut self, _: ErrorCode) {
        self.waiting.clear();
    }
}

struct Broker {
    log: Log,
    /// `None` while the shard loads.
    descriptions: Option<Descriptions>,
    leader_epoch: i32,
    fencing: Fencing,
    plugin: SlowPlugin,
    random: SeededRandom,
    now: Monotonic,
}

impl Broker {
    fn below(&mut self, bound: usize) -> usize {
        below(&mut self.random, bound)
    }

    fn step(&mut self) {
        let group_id = GROUPS[self.below(GROUPS.len())];
        let uncommitted = self.log.records.len() - self.log.committed;
        match self.below(40) {
            0..8 => self.log.committed += self.below(uncommitted + 1),
            8..14 if self.plugin.has_calls() => self.end_call(true),
            14 => self.log.is_failing = self.below(3) == 0,
            15 => self.now = self.now.saturating_add(CLEANUP_MS),
            16 => {
                // The broker loses the shard, or crashes.
                match self.descriptions.take().filter(|_| uncommitted == 0) {
                    Some(descriptions) => descriptions.unload(&mut self.log),
                    None => self.log.waiting.clear(),
                }
                let kept = self.log.committed + self.below(uncommitted + 1);
                self.log.records.truncate(kept);
            }
            17..22 => self.load(),
            22..25 => self.change_members(group_id, Life::Live),
            25..28 => self.change_members(group_id, Life::Empty),
            choice => self.serve(group_id, choice),
        }
        self.run(1_000);
    }

    fn run(&mut self, then_ms: i64) {
        if let Some(descriptions) = &mut self.descriptions {
            descriptions.run(&mut self.log, &mut self.random, self.now);
        }
        self.log.calls.drain(..).for_each(|call| self.plugin.start(call, self.now));
        self.now = self.now.saturating_add(then_ms);
    }

    fn load(&mut self) {
        if self.descriptions.is_some() {
            return;
        }
        self.leader_epoch += i32::from(!self.log.makes(Mistake::KeepsLeaderEpoch));
        if self.log.makes(Mistake::LoadsUncertainAsNone) {
            let groups = self.log.records.iter_mut().filter_map(|it| it.1.as_mut());
            for group in groups.filter(|it| it.belief.stored == StoredEpoch::Uncertain) {
                group.belief.stored = StoredEpoch::None;
            }
        }
        let loaded = Descriptions::load(&self.log, self.leader_epoch, self.fencing, self.now);
        self.descriptions = Some(loaded.unwrap());
    }

    /// The last member leaves, or one joins with the next topology.
    fn change_members(&mut self, group_id: &str, life: Life) {
        let Some(descriptions) = &mut self.descriptions else { return };
        let before = self.log.latest(group_id);
        let epoch = before.and_then(|it| it.current).map_or(0, TopologyEpoch::get);
        let current = TopologyEpoch::new(epoch + i32::from(life == Life::Live));
        let belief = before.map_or(Belief::NEW, |it| it.belief);
        self.log.records.push((group_id.into(), Some(StreamsGroup { current, belief, life })));
        descriptions.observe(&self.log, group_id);
    }

    fn serve(&mut self, group_id: &str, choice: usize) {
        let Self { log, random, now, .. } = self;
        let (Some(descriptions), Some(group)) = (&mut self.descriptions, log.latest(group_id))
        else {
            return;
        };
        let StreamsGroup { current, belief, .. } = group;
        match choice {
            28 | 29 => {
                let request = descriptions.manager.delete_groups(GROUPS, log, *now);
                log.waiting.insert(request);
            }
            30 => {
                let join = descriptions.manager.classic_join(GROUPS[0], log, *now);
                if let ClassicJoin::Pending(request) = join {
                    log.waiting.insert(request);
                }
            }
            31 if descriptions.may_remove(log, group_id) => {
                log.remove_if_empty(group_id);
                descriptions.observe(log, group_id);
            }
            _ => {
                let heartbeat = Heartbeat { group_id, current, belief, ..heartbeat() };
                // A member may also push because of an earlier response.
                if descriptions.manager.heartbeat(&heartbeat, log, random, *now) || choice > 36 {
                    let topology_epoch = current.unwrap().get();
                    let push = PushRequest { group_id, topology_epoch, ..PUSH_REQUEST };
                    let request = descriptions.manager.push(&push, log, random, *now);
                    log.waiting.insert(request);
                }
            }
        }
    }

    fn end_call(&mut self, has_faults: bool) {
        let manager = self.descriptions.as_mut().map(|it| (&mut it.manager, &self.log));
        self.plugin.end_call(has_faults, manager, &mut self.random, self.now);
    }

    /// Checks that the plugin has what the committed records say.
    fn check(&self) -> Result<(), String> {
        GROUPS.into_iter().try_for_each(|group_id| {
            let group = self.log.state(group_id, self.log.committed);
            self.plugin.check(group_id, group.map_or(StoredEpoch::None, |it| it.belief.stored))
        })
    }

    /// Without further faults, the descriptions of empty groups are deleted.
    fn clean_up(&mut self) -> Result<(), String> {
        self.log.is_failing = false;
        self.load();
        for group_id in GROUPS {
            // To observe an empty group again would hide that the manager has forgotten it.
            if self.log.has_member(group_id, PUSH_REQUEST.member_id) {
                self.change_members(group_id, Life::Empty);
            }
        }
        for _ in 0..40 {
            self.log.committed = self.log.records.len();
            self.now = self.now.saturating_add(CLEANUP_MS / 10);
            self.run(0);
            while self.plugin.has_calls() {
                self.end_call(false);
                self.run(0);
            }
            self.check()?;
        }
        assert_eq!(self.log.waiting, BTreeSet::new(), "each request gets a response");
        let descriptions = self.descriptions.as_ref().unwrap();
        let kept = GROUPS.into_iter().find(|id| !descriptions.may_remove(&self.log, id));
        kept.map_or(Ok(()), |group_id| Err(format!("{group_id} never expires")))
    }
}

/// Returns the first difference between the records and the plugin, and the warnings until then.
fn simulate(
    seed: u64,
    fencing: Fencing,
    mistake: Option<Mistake>,
) -> (Result<(), String>, Vec<String>) {
    let mut broker = Broker {
        log: Log { mistake, ..Log::default() },
        descriptions: None,
        leader_epoch: 0,
        fencing,
        plugin: SlowPlugin::new(fencing, mistake == Some(Mistake::DropsTokenWithDescription)),
        random: SeededRandom::new(seed),
        now: at_ms(0),
    };
    host_mistakes(|| {
        for _ in 0..STEPS {
            broker.step();
            broker.check()?;
        }
        broker.clean_up()
    })
}

/// The warnings of each run in which a mistake leaves a wrong description or leaks one.
fn harmful_runs(mistake: Mistake) -> impl Iterator<Item = Vec<String>> {
    let runs = (0..1_000).map(move |seed| simulate(seed, Fencing::Tokens, Some(mistake)));
    runs.filter(|run| run.0.as_ref().is_err_and(|it| it.contains("record"))).map(|run| run.1)
}

#[test]
fn the_guides_host_loses_and_leaks_no_description_and_gets_no_warning() {
    for (seed, fencing) in seeds(200).flat_map(|seed| FENCINGS.map(|it| (seed, it))) {
        assert_eq!(simulate(seed, fencing, None), (Ok(()), vec![]), "seed {seed}, {fencing:?}");
    }
}

#[test]
fn a_barrier_that_is_not_committed_is_named_before_it_does_harm() {
    use Mistake::{HidesFailedWrite, SkipsBarrier, TakesAppendedForCommitted};
    for mistake in [TakesAppendedForCommitted, SkipsBarrier, HidesFailedWrite] {
        let runs: Vec<_> = harmful_runs(mistake).take(20).collect();
        assert_eq!(runs.len(), 20, "{mistake:?}");
        for mut warnings in runs {
            warnings.dedup();
            assert_eq!(warnings, ["call TopologyManager::written after the commit"], "{mistake:?}");
        }
    }
}

#[test]
fn the_mistakes_that_the_manager_cannot_see_leave_a_wrong_description() {
    use Mistake::{DropsTokenWithDescription, HasOneView, KeepsLeaderEpoch, LoadsUncertainAsNone};
    for mistake in [HasOneView, KeepsLeaderEpoch, DropsTokenWithDescription, LoadsUncertainAsNone] {
        assert_eq!(harmful_runs(mistake).next(), Some(vec![]), "{mistake:?}");
    }
}
