//! The steps of a run. They depend only on the seed, never on the state that they meet.

use super::history::{NON_IDEMPOTENT_PRODUCER, PRODUCERS, TRANSACTIONAL_PRODUCERS};
use crate::storage::disk::injection::{Fault, below};
use kafka_coordination::SeededRandom;

/// The names of the topics, and the `cleanup.policy` with which each is created.
pub(super) const TOPICS: [&str; 3] = ["a", "b", "c"];
pub(super) const POLICIES: [&str; 3] = ["delete", "compact", "compact,delete"];

#[derive(Clone, Debug)]
pub(super) enum Step {
    Produce {
        topic: usize,
        producer: i64,
    },
    /// Sends a producer's last batch again.
    Retry {
        topic: usize,
        producer: i64,
    },
    EndTransaction {
        topic: usize,
        producer: i64,
        commits: bool,
    },
    AllocateProducerIds,
    DeleteRecords {
        topic: usize,
        percent: i64,
    },
    SetPolicy {
        topic: usize,
        policy: &'static str,
    },
    /// Deletes a topic, and creates its name again.
    Recreate {
        topic: usize,
    },
    /// One fetch of a member from the other.
    Fetch {
        node: usize,
    },
    /// One request of each copy that a member needs of the other's logs.
    Refetch {
        node: usize,
    },
    /// A new leader epoch, with this member as the leader if it is in the ISR.
    Elect {
        node: usize,
        topic: usize,
    },
    /// An unclean election of the follower, if it is outside the ISR.
    ElectUnclean {
        topic: usize,
    },
    AdvanceTime {
        ms: i64,
    },
    /// The steps run `meanwhile`, at an fsync that holds no lock, or else afterwards.
    Background {
        node: usize,
        task: Task,
        meanwhile: Vec<Self>,
    },
    /// `count` operations fail, `after` some that succeed.
    Fault {
        node: usize,
        fault: Fault,
        after: usize,
        count: usize,
    },
    SetSpace {
        node: usize,
        space: Space,
    },
    ShutDown {
        node: usize,
    },
    Kill {
        node: usize,
    },
}

/// The work of the scheduler.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Task {
    /// The fsyncs that the batches of a single node share. Each log has a task for that.
    Sync,
    Flush,
    Checkpoint,
    EnforceRetention,
    Compact,
    /// Compaction for lack of space, which a coordinator's log gets.
    Reclaim,
    DeleteRemovedLogs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Space {
    Free,
    Full,
    /// Another program also takes all that is freed.
    Exhausted,
}

#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) seed: u64,
    pub(super) nodes: usize,
    /// Whether a single node has its default of `flush.messages`. Otherwise it has Kafka's.
    pub(super) flushes_appends: bool,
    pub(super) segment_bytes: usize,
    /// How often the power fails when a process has ended.
    pub(super) power_failure_percent: usize,
    /// How often a broker that is down starts before a step.
    pub(super) start_percent: usize,
    /// Whether the run ends on a file system that reorders the changes of a directory.
    pub(super) reorders: bool,
    pub(super) steps: Vec<Step>,
}

#[derive(Debug)]
pub(super) struct Dice(pub(super) SeededRandom);

impl Dice {
    pub(super) fn below(&mut self, bound: usize) -> usize {
        below(&mut self.0, bound)
    }

    pub(super) fn number(&mut self, bound: i64) -> i64 {
        self.below(bound.try_into().unwrap()).try_into().unwrap()
    }

    pub(super) fn percent(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    pub(super) fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())]
    }

    fn write(&mut self, topic: usize) -> Step {
        if self.percent(75) {
            return Step::Produce { topic, producer: self.number(PRODUCERS) };
        }
        let producer = self.number(TRANSACTIONAL_PRODUCERS);
        Step::EndTransaction { topic, producer, commits: self.percent(50) }
    }

    /// A follower joins the ISR and copies a log, while that takes writes, and often through a fault.
    fn refetch(&mut self, node: usize, topic: usize) -> Vec<Step> {
        let mut steps = vec![Step::Fetch { node }; 4];
        if self.percent(50) {
            let fault = self.pick(&[Fault::Kill, Fault::Kill, Fault::NoSpace, Fault::Io]);
            steps.push(Step::Fault { node, fault, after: self.below(200), count: 1 });
        }
        for _ in 0..8 {
            steps.extend(self.percent(25).then(|| self.write(topic)));
            steps.extend(self.percent(50).then_some(Step::Fetch { node }));
            steps.push(Step::Refetch { node });
        }
        steps
    }

    fn fault(&mut self, node: usize) -> Step {
        use Fault::{FsyncIo, FsyncNoSpace, Io, Kill, NoSpace, ReadIo};
        let error = self.pick(&[NoSpace, NoSpace, Io, ReadIo, FsyncIo, FsyncNoSpace]);
        let (fault, within) = (self.pick(&[Kill, error]), self.pick(&[5, 15, 40, 100]));
        Step::Fault { node, fault, after: self.below(within), count: self.pick(&[1, 1, 4]) }
    }
}

impl Plan {
    pub(super) fn new(seed: u64, len: usize) -> Self {
        let dice = &mut Dice(SeededRandom::new(seed));
        let nodes = 1 + usize::from(seed % 2 == 1);
        let mut plan = Self {
            seed,
            nodes,
            flushes_appends: seed.is_multiple_of(4),
            segment_bytes: dice.pick(&[170, 260, 450]),
            power_failure_percent: dice.pick(&[30, 60, 90]),
            start_percent: if nodes == 1 { 100 } else { dice.pick(&[5, 50, 100, 100]) },
            reorders: dice.percent(25),
            steps: Vec::new(),
        };
        // Most steps go to one topic, so that its history gets deep.
        let (busy, fault_percent) = (dice.below(TOPICS.len()), dice.pick(&[5, 20, 40]));
        while plan.steps.len() < len {
            let topic = if dice.percent(70) { busy } else { dice.below(TOPICS.len()) };
            let node = dice.below(nodes);
            if dice.percent(5 * nodes) {
                plan.add_scenario(dice, node, topic);
            } else if dice.percent(50) {
                plan.steps.push(dice.write(topic));
                plan.steps.extend((nodes > 1 && dice.percent(70)).then_some(Step::Fetch { node }));
            } else {
                plan.steps.extend(dice.percent(fault_percent).then(|| dice.fault(node)));
                plan.add_other_step(dice, node, topic);
            }
        }
        if plan.flushes_appends {
            plan.add_syncs(dice, busy);
        }
        plan
    }

    /// Between two fsyncs any steps can meet the batches that wait, and writes arrive during one too.
    fn add_syncs(&mut self, dice: &mut Dice, busy: usize) {
        let percent = dice.pick(&[20, 50, 90]);
        for step in std::mem::take(&mut self.steps) {
            let is_write = matches!(step, Step::Produce { .. } | Step::EndTransaction { .. });
            let retry = match step {
                Step::Produce { topic, producer }
                    if producer != NON_IDEMPOTENT_PRODUCER && dice.percent(15) =>
                {
                    Some(Step::Retry { topic, producer })
                }
                _ => None,
            };
            self.steps.extend([step].into_iter().chain(retry));
            if is_write && dice.percent(percent) {
                self.steps.extend(dice.percent(3).then(|| {
                    let fault = dice.pick(&[Fault::FsyncIo, Fault::NoSpace, Fault::Kill]);
                    Step::Fault { node: 0, fault, after: dice.below(2), count: dice.pick(&[1, 4]) }
                }));
                let meanwhile = (0..dice.pick(&[0, 0, 1, 3])).map(|_| dice.write(busy)).collect();
                self.steps.push(Step::Background { node: 0, task: Task::Sync, meanwhile });
            }
        }
    }

    /// Adds steps that lead to a state which single steps rarely reach.
    fn add_scenario(&mut self, dice: &mut Dice, node: usize, topic: usize) {
        let (steps, other) = (&mut self.steps, self.nodes - 1 - node);
        let run = |task| Step::Background { node, task, meanwhile: Vec::new() };
        let fault = |fault, after| Step::Fault { node, fault, after, count: 1 };
        let fetches = |node| vec![Step::Fetch { node }; if self.nodes > 1 { 3 } else { 0 }];
        steps.extend((0..self.nodes).map(|node| Step::SetSpace { node, space: Space::Free }));
        steps.extend((0..3).map(|_| dice.write(topic)));
        steps.extend(fetches(node));
        steps.extend((node != other).then_some(Step::Elect { topic, node }));
        steps.extend(fetches(other));
        match dice.below(if node == other { 5 } else { 10 }) {
            // The removal of a log fails.
            0 => {
                steps.push(fault(dice.pick(&[Fault::Io, Fault::Kill]), dice.below(6)));
                steps.extend([Step::Recreate { topic }, run(Task::DeleteRemovedLogs)]);
            }
            // Retention deletes records that are not flushed.
            1 => {
                steps.extend([Step::AdvanceTime { ms: 2_000 }, run(Task::EnforceRetention)]);
                steps.push(if dice.percent(50) {
                    run(Task::Checkpoint)
                } else {
                    Step::Kill { node }
                });
            }
            // Tombstones and markers expire, while the follower is away.
            2..5 => {
                steps.push(Step::SetPolicy { topic, policy: "compact" });
                steps.extend((node != other).then_some(Step::ShutDown { node: other }));
                steps.extend((0..6).map(|_| dice.write(topic)));
                for _ in 0..=dice.below(3) {
                    steps.extend([Step::AdvanceTime { ms: 400 }, run(Task::Reclaim)]);
                }
                if node != other && dice.percent(30) {
                    steps.extend(fetches(other).into_iter().take(1 + dice.below(3)));
                    steps.push(Step::ElectUnclean { topic });
                }
                steps.extend(fetches(other));
                if node != other {
                    steps.extend(dice.refetch(other, topic));
                }
                steps.push(Step::SetPolicy { topic, policy: dice.pick(&POLICIES) });
            }
            // The leader gets a tail that the next one lacks, and truncates it.
            _ => {
                steps.extend((0..3 + dice.below(6)).map(|_| dice.write(topic)));
                steps.extend(
                    [Task::Flush, Task::Checkpoint].into_iter().take(dice.below(3)).map(run),
                );
                steps.extend([Step::Elect { topic, node: other }, dice.write(topic)]);
                steps.extend(dice.percent(50).then(|| fault(Fault::Kill, dice.below(24))));
                if dice.percent(30) {
                    steps.push(Step::Background {
                        node,
                        task: Task::Flush,
                        meanwhile: fetches(node),
                    });
                }
                steps.extend(fetches(node));
            }
        }
        steps.extend(dice.percent(60).then_some(Step::Kill { node }));
    }

    fn add_other_step(&mut self, dice: &mut Dice, node: usize, topic: usize) {
        let is_cluster = self.nodes > 1;
        let step = match dice.below(100) {
            0..45 => {
                use Task::{Checkpoint, Compact, EnforceRetention, Flush};
                let rare = dice.pick(&[Task::Reclaim, Task::DeleteRemovedLogs]);
                let task =
                    dice.pick(&[Flush, Checkpoint, Compact, Compact, EnforceRetention, rare]);
                let meanwhile = match dice.below(4) {
                    0 if is_cluster => {
                        vec![Step::Elect { topic, node: 1 - node }, Step::Fetch { node }]
                    }
                    1 => (0..3).map(|_| dice.write(topic)).collect(),
                    2 if dice.percent(25) => vec![dice.fault(node)],
                    _ => Vec::new(),
                };
                Step::Background { node, task, meanwhile }
            }
            45..54 => Step::AdvanceTime { ms: dice.number(1_000) },
            54..59 => Step::DeleteRecords { topic, percent: dice.number(120).min(100) },
            59..62 => Step::SetPolicy { topic, policy: dice.pick(&POLICIES) },
            62..64 => Step::Recreate { topic },
            64..66 => Step::SetSpace { node, space: dice.pick(&[Space::Full, Space::Exhausted]) },
            66..76 => Step::SetSpace { node, space: Space::Free },
            76..80 => Step::ShutDown { node },
            80..85 => Step::Kill { node },
            85..88 => Step::Retry { topic, producer: dice.number(PRODUCERS - 1) },
            88..91 if !is_cluster => Step::AllocateProducerIds,
            88..91 => Step::ElectUnclean { topic },
            91..93 if is_cluster => Step::Refetch { node },
            _ if is_cluster => Step::Elect { topic, node },
            _ => dice.write(topic),
        };
        self.steps.push(step);
    }
}
