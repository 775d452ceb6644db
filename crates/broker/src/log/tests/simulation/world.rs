//! The state of a run, and its loop.

use super::history::{History, NON_IDEMPOTENT_PRODUCER};
use super::node::{Node, swapped};
use super::replica::Replica;
use super::steps::{Dice, Plan, Space, Step, TOPICS, Task};
use crate::log::Log;
use crate::random::SEEDED;
use crate::storage::disk::injection::{
    self, AFTER_FSYNC, Machine, NOW_MS, OPERATIONS, PAGE_CACHE, PageCache,
};
use kafka_coordination::metadata::MetadataLoader;
use kafka_coordination::{SeededRandom, TopicId};
use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::rc::Rc;

/// A topic with one partition.
#[derive(Debug, Default)]
pub(super) struct Topic {
    pub(super) id: TopicId,
    pub(super) was_compacted: bool,
    pub(super) replicas: [Replica; 2],
    /// The node that leads, or has led last.
    pub(super) leader: usize,
    /// While there is no leader, the history of the last.
    pub(super) orphaned: Option<History>,
    pub(super) is_follower_in_isr: bool,
    pub(super) committed: i64,
    /// The highest log start offset that any replica has been allowed to have.
    pub(super) deletable: i64,
    /// Whether deleted keys or aborted records may have returned, as in Kafka. The model does not
    /// follow that, so the topic is created again.
    pub(super) is_inconsistent: bool,
}

impl Topic {
    /// Checks what a running broker has removed from either end of its log. A single node commits
    /// records before they are flushed, so invariant 2 covers its end.
    fn check_removals(&mut self, id: usize, log: &Log, now: i64, is_cluster: bool) {
        let (start, end) = (log.start(), log.end());
        if start > self.deletable {
            let allowed = self.replicas.iter().map(|it| it.deletable(self.was_compacted, now));
            self.deletable = allowed.fold(self.deletable, i64::max);
            assert!(
                start <= self.deletable,
                "3, too much is deleted: {start} for {}",
                self.deletable
            );
        }
        let is_in_isr = self.is_follower_in_isr || id == self.leader && self.orphaned.is_none();
        let has_committed = !(is_cluster && is_in_isr) || end >= self.committed;
        assert!(
            has_committed,
            "3, a replica in the ISR lacks records: {end} for {}",
            self.committed
        );
    }
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) plan: Plan,
    pub(super) dice: Dice,
    pub(super) nodes: Vec<Node>,
    /// `None` after a deletion or a creation has failed, until the client repeats both.
    pub(super) topics: [Option<Topic>; TOPICS.len()],
    pub(super) metadata: MetadataLoader,
    pub(super) now: i64,
    /// Counts the values, the topic ids and the broker epochs.
    unique: u16,
    pub(super) next_producer_id: i64,
    pub(super) has_killed: bool,
    /// The topic and the node of the last check.
    pub(super) checking: (usize, usize),
    trace: Option<Vec<String>>,
}

/// Returns the trace if it `is_traced`, and either the failure, or whether a fault has killed.
pub(super) fn run(plan: &Plan, is_traced: bool) -> (Vec<String>, Result<bool, String>) {
    SEEDED.set(Some(SeededRandom::new(plan.seed.rotate_left(32))));
    OPERATIONS.set(0);
    // What the real one has differs from run to run.
    PAGE_CACHE.set(PageCache::Empty);
    let world = Rc::new(RefCell::new(World {
        plan: plan.clone(),
        dice: Dice(SeededRandom::new(!plan.seed)),
        nodes: (0..plan.nodes).map(|id| Node::new(plan, id)).collect(),
        topics: Default::default(),
        metadata: MetadataLoader::new(),
        now: 1_000_000,
        unique: 0,
        next_producer_id: 0,
        has_killed: false,
        checking: (0, 0),
        trace: is_traced.then(Vec::new),
    }));
    let result = catch_unwind(AssertUnwindSafe(|| {
        world.borrow_mut().start_nodes(100);
        for step in &plan.steps {
            world.borrow_mut().start_nodes(plan.start_percent);
            match step {
                Step::Background { node, task, meanwhile } => {
                    run_task(&world, *node, *task, meanwhile);
                }
                step => world.borrow_mut().step(step),
            }
            world.borrow_mut().stop_ending_nodes();
        }
        world.borrow_mut().finish();
    }));
    AFTER_FSYNC.set(None);
    Machine::default().swap();
    let mut world = world.borrow_mut();
    world.trace(|it| format!("Checking {} on node {} last", TOPICS[it.checking.0], it.checking.1));
    let result = result.map(|()| world.has_killed).map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().map(ToString::to_string);
        literal.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default()
    });
    (world.trace.take().unwrap_or_default(), result)
}

fn run_task(shared: &Rc<RefCell<World>>, id: usize, task: Task, meanwhile: &[Step]) {
    let mut world = shared.borrow_mut();
    world.trace(|_| format!("{task:?} on node {id}"));
    let Some(broker) = world.nodes[id].broker.clone() else { return };
    if matches!(task, Task::Compact | Task::Reclaim) {
        world.topics.iter_mut().flatten().for_each(|it| it.replicas[id].note_compaction());
    }
    let fsyncs = if task == Task::Sync { 1 } else { 12 };
    let (machine, mut skipped) = (Rc::clone(&world.nodes[id].machine), world.dice.below(fsyncs));
    drop(world);
    let pending = Rc::new(RefCell::new(meanwhile.to_vec()));
    let (world, own, steps) = (Rc::clone(shared), Rc::clone(&machine), Rc::clone(&pending));
    let hook = move |path: &Path| {
        swapped(&own, || {
            let mut world = world.borrow_mut();
            if !steps.borrow().is_empty() && world.holds_no_lock(id, path) {
                if skipped == 0 {
                    for step in steps.take() {
                        world.step(&step);
                    }
                }
                skipped = skipped.saturating_sub(1);
            }
        });
    };
    AFTER_FSYNC.set(Some(Box::new(hook)));
    let result = swapped(&machine, || task.run(&broker));
    AFTER_FSYNC.set(None);
    let mut world = shared.borrow_mut();
    let node = &world.nodes[id];
    if node.expect_flushed(result).is_some() && node.is_sound() && meanwhile.is_empty() {
        node.check_no_leftovers(task);
    }
    world.check();
    for step in pending.take() {
        world.step(&step);
    }
}

impl World {
    pub(super) fn trace(&mut self, line: impl FnOnce(&Self) -> String) {
        let line = self.trace.is_some().then(|| line(self));
        if let Some(trace) = &mut self.trace {
            trace.extend(line);
        }
    }

    pub(super) const fn unique(&mut self) -> u16 {
        self.unique += 1;
        self.unique
    }

    pub(super) const fn is_cluster(&self) -> bool {
        self.plan.nodes > 1
    }

    pub(super) fn advance_time(&mut self, ms: i64) {
        self.now += ms;
        NOW_MS.set(Some(self.now));
    }

    /// Whether another thread could append during the fsync of `path`. The checkpoints are written
    /// under a lock, and so is a retry with space from the reserve.
    fn holds_no_lock(&self, id: usize, path: &Path) -> bool {
        let node = &self.nodes[id];
        self.topics.iter().flatten().any(|it| path.starts_with(&it.replicas[id].folder))
            && !node.has_new_fault()
            && !node.broker().topics().replicas().any(|it| it.is_locked())
    }

    fn step(&mut self, step: &Step) {
        // An earlier step during the same fsync has ended a process.
        if self.nodes.iter().any(Node::is_ending) {
            return;
        }
        self.advance_time(2);
        self.trace(|_| format!("{step:?}"));
        match *step {
            Step::Produce { topic, producer } => self.produce(topic, producer),
            Step::Retry { topic, producer } => self.retry(topic, producer),
            Step::EndTransaction { topic, producer, commits } => {
                self.end_transaction(topic, producer, commits);
            }
            Step::AllocateProducerIds => self.allocate_producer_ids(),
            Step::DeleteRecords { topic, percent } => self.delete_records(topic, percent),
            Step::SetPolicy { topic, policy } => self.set_policy(topic, policy),
            Step::Recreate { topic } => self.recreate(topic),
            Step::Fetch { node } => self.fetch(node),
            Step::Refetch { node } => (0..TOPICS.len()).for_each(|topic| self.refetch(node, topic)),
            Step::Elect { topic, node } => self.elect(topic, node),
            Step::ElectUnclean { topic } => self.elect_unclean(topic),
            Step::AdvanceTime { ms } => self.advance_time(ms),
            Step::Background { .. } => unreachable!("it needs a shared world"),
            Step::Fault { node, fault, after, count } => {
                self.nodes[node].run(|| injection::schedule(fault, after, count));
            }
            Step::SetSpace { node, space } => self.nodes[node].set_space(space),
            Step::ShutDown { node } => self.shut_down(node),
            Step::Kill { node } => self.end_process(node),
        }
        self.check();
    }

    /// Follows and checks the logs of the running brokers.
    pub(super) fn check(&mut self) {
        self.trace(Self::describe_logs);
        if self.plan.flushes_appends {
            self.check_waits();
        }
        for (id, node) in self.nodes.iter().enumerate().filter(|(_, it)| it.broker.is_some()) {
            let is_ending = node.is_ending();
            for (index, topic) in self.topics.iter_mut().enumerate() {
                let Some(topic) = topic else { continue };
                let partition = node.partition(index).expect("11, a replica is offline");
                // The log learns of a new high watermark only when it is used.
                let shared = node
                    .broker()
                    .replicas
                    .inspect(|it| Some(it.manager().find(partition.id)?.log().high_watermark()));
                let committed = shared.unwrap_or(0);
                let (log, replica) = (partition.log(), &mut topic.replicas[id]);
                self.checking = (index, id);
                replica.observe(&log, committed);
                if id == topic.leader {
                    topic.committed = topic.committed.max(committed);
                }
                topic.is_inconsistent |= !is_ending && replica.has_given_up_refetch(&log);
                if !is_ending && !topic.is_inconsistent {
                    topic.check_removals(id, &log, self.now, self.plan.nodes > 1);
                    let Topic { was_compacted, deletable, .. } = *topic;
                    topic.replicas[id].check(&log, was_compacted, deletable, &mut self.dice);
                }
            }
        }
    }

    /// The start offset, the high watermark, the end offset and the size of each log.
    fn describe_logs(&self) -> String {
        let describe = |node: &Node| {
            let logs = (0..TOPICS.len()).filter_map(|it| node.partition(it)).map(|partition| {
                let log = partition.log();
                let role = if log.state.leader_epoch().is_some() { "*" } else { "" };
                let offsets = [log.start(), log.state.high_watermark(), log.end()];
                format!("{}{role} {offsets:?} {}", partition.topic, log.size())
            });
            format!("{} {:?}", logs.collect::<Vec<_>>().join(", "), node.faults())
        };
        let nodes: Vec<_> = self.nodes.iter().map(describe).collect();
        format!("  {} operations: {}", OPERATIONS.get(), nodes.join(" | "))
    }

    /// Ends all faults. Then every topic must take writes, and every follower must catch up.
    fn finish(&mut self) {
        for node in &mut self.nodes {
            node.set_space(Space::Free);
            node.run(|| injection::fail_after(0, 0));
        }
        // A single node takes no append until its restart.
        if self.nodes[0].has_failed_disk() {
            self.shut_down(0);
        }
        self.start_nodes(100);
        for topic in 0..TOPICS.len() {
            self.step(&Step::Produce { topic, producer: NON_IDEMPOTENT_PRODUCER });
        }
        let has_caught_up = |it: &Topic| {
            let [one, other] = it.replicas.each_ref().map(|it| &it.current.history);
            it.is_follower_in_isr && one.common_len(other) == one.0.len().max(other.0.len())
        };
        let mut fetches = 0..400;
        while self.is_cluster() && !self.topics.iter().flatten().all(has_caught_up) {
            let node = fetches.next().expect("5, a follower does not catch up") % 2;
            self.start_nodes(100);
            self.step(&Step::Fetch { node });
        }
        let mut requests = 0..400;
        while let Some(node) = self.nodes.iter().position(Node::needs_refetch) {
            requests.next().expect("13, a copy does not finish");
            self.start_nodes(100);
            self.step(&Step::Fetch { node });
            self.step(&Step::Refetch { node });
        }
        self.start_nodes(100);
        if self.plan.reorders {
            return self.check_reordered_power_failure();
        }
        self.plan.power_failure_percent = 100;
        (0..self.nodes.len()).for_each(|node| self.step(&Step::Kill { node }));
        self.start_nodes(100);
    }
}
