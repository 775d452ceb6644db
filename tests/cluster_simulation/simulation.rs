//! One simulation run: the nodes, the faults, and the recovery after them.

use crate::broker::{Broker, Bug, Disk};
use crate::checker::{Invariant, Violation, convergence_failure};
use crate::clients::Clients;
use crate::controller::Controller;
use crate::coverage::Coverage;
use crate::events::{host_mistakes, warnings};
use crate::fault_injector::FaultInjector;
use crate::network::{Context, Event, Node};
use crate::scenario::{OUTPUT_PARTITION, REPLICA_LAG_MAX_MS, Rng, ScenarioConfig, Workload};
use crate::storage::Storage;
use kafka_coordination::SeededRandom;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The time after the faults within which the replicas must converge. A fault lasts up to 2.5 times
/// `replica.lag.time.max.ms`, and a message is delayed by up to 3 times that.
const CONVERGENCE_MS: i64 = 10 * REPLICA_LAG_MAX_MS;
/// The time within which the clients must finish. All their transactions may still be outstanding
/// when the faults end.
const PROGRESS_MS: i64 = 90_000;

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Outcome {
    pub(crate) violation: Option<Violation>,
    pub(crate) coverage: Coverage,
    pub(crate) events: u64,
}

struct Simulation {
    cx: Context,
    controller: Controller,
    brokers: Vec<Broker>,
    clients: Clients,
    fault_injector: FaultInjector,
    events: u64,
}

/// Runs a seed with `workload`, or with the workload that the seed picks.
pub(crate) fn run(seed: u64, workload: Option<Workload>, bug: Option<Bug>) -> Outcome {
    let ((mut outcome, calls), warnings) =
        warnings(|| host_mistakes(|| simulate(seed, workload, bug)));
    if !calls.is_empty() {
        let detail = format!("{calls:?}");
        outcome
            .violation
            .get_or_insert(Violation { invariant: Invariant::HostMakesAllCalls, detail });
    }
    // A planted bug is to be found by the invariant that it violates.
    let is_rejection =
        |it: &String| bug.is_none() && it.contains("the leader rejects this follower");
    if let Some(detail) = warnings.into_iter().find(is_rejection) {
        outcome
            .violation
            .get_or_insert(Violation { invariant: Invariant::NoRejectedFollower, detail });
    }
    outcome
}

fn simulate(seed: u64, workload: Option<Workload>, bug: Option<Bug>) -> Outcome {
    let mut rng = Rng(SeededRandom::new(seed));
    let scenario = ScenarioConfig::new(workload, &mut rng);
    tracing::info!(?scenario);
    let mut cx = Context::new(scenario, bug, rng);
    let controller = Controller::new(&mut cx);
    let disks = initial_disks(&controller, &mut cx);
    let brokers = (0..).zip(disks).map(|(id, disk)| Broker::start(id, disk, &mut cx)).collect();
    let clients = Clients::start(&mut cx);
    let fault_injector = FaultInjector::new(&mut cx);
    let mut simulation = Simulation { cx, controller, brokers, clients, fault_injector, events: 0 };
    if catch_unwind(AssertUnwindSafe(|| simulation.run())).is_err() {
        let detail = format!("at {:?}", simulation.cx.now);
        simulation.cx.checker.violation = Some(Violation { invariant: Invariant::NoPanic, detail });
    }
    let Simulation { cx: Context { checker, coverage, .. }, events, .. } = simulation;
    Outcome { violation: checker.violation, coverage, events }
}

fn initial_disks(controller: &Controller, cx: &mut Context) -> Vec<Disk> {
    let mut disks: Vec<_> = (0..cx.scenario.brokers).map(|_| Disk::default()).collect();
    if cx.scenario.workload == Workload::CompactedLog {
        for (&id, partition) in &controller.partitions {
            let storage = Storage::compacted(&mut cx.rng);
            cx.checker.log_mut(id).extend(&storage, storage.high_watermark);
            for broker in partition.electable_replicas() {
                disks[broker as usize].logs.insert(id, storage.clone());
            }
        }
    }
    disks
}

impl Simulation {
    fn run(&mut self) {
        self.run_for(self.cx.scenario.faults_end_ms);
        self.await_clients();
        // No writes here: they would hide a replica that catches up only with the next write.
        self.await_convergence();
        self.clients.write_one_more_batch(&mut self.cx);
        self.await_clients();
        self.await_convergence();
        self.clients.check_final_output(&mut self.cx);
    }

    fn await_clients(&mut self) {
        self.run_until(Invariant::ClientsFinish, PROGRESS_MS, |simulation| {
            simulation.clients.remaining_work(&simulation.cx)
        });
        self.run_until(
            Invariant::RecordIsDeliveredOrArchived,
            PROGRESS_MS,
            Self::unfinished_record,
        );
    }

    /// Describes a record that the share group can read and has not finished, if any.
    fn unfinished_record(&self) -> Option<String> {
        self.cx.scenario.shares?;
        let (checker, events_topic) = (&self.cx.checker, self.controller.events_topic);
        let partitions = self.controller.partitions.keys().copied();
        partitions.filter(|id| id.topic_id == events_topic || *id == OUTPUT_PARTITION).find_map(
            |id| {
                let log = checker.log(id);
                let offset = checker.shares.first_unfinished(id, log)?;
                (offset < log.readable_end(true))
                    .then(|| format!("{id:?}@{offset} is not finished"))
            },
        )
    }

    fn await_convergence(&mut self) {
        self.run_until(Invariant::ReplicasConverge, CONVERGENCE_MS, |simulation| {
            let not_idle = simulation.brokers.iter().position(|broker| !broker.is_idle());
            let not_idle = not_idle
                .map(|id| format!("broker {id} is down, or has delayed operations or copies"));
            not_idle.or_else(|| {
                convergence_failure(
                    &simulation.controller,
                    &simulation.brokers,
                    &simulation.cx.checker,
                )
            })
        });
    }

    /// Runs until there is no `unmet_condition`, and fails if that takes too long.
    fn run_until(
        &mut self,
        invariant: Invariant,
        max_ms: i64,
        unmet_condition: fn(&Self) -> Option<String>,
    ) {
        let deadline = self.cx.now.saturating_add(max_ms);
        while !self.cx.checker.has_ended()
            && let Some(unmet_condition) = unmet_condition(self)
        {
            if self.cx.now >= deadline {
                return self.cx.checker.fail(invariant, unmet_condition);
            }
            self.run_for(300);
        }
    }

    fn run_for(&mut self, ms: i64) {
        let end = self.cx.now.saturating_add(ms);
        while self.cx.now < end && !self.cx.checker.has_ended() {
            let (node, event) = self.cx.next_event();
            let _span = tracing::info_span!("at", ms = self.cx.now.as_millis(), ?node).entered();
            tracing::trace!(?event);
            self.events += 1;
            let cx = &mut self.cx;
            match (node, event) {
                (Node::Controller, event) => self.controller.handle(event, cx),
                (Node::Broker(id), event) => {
                    if !self.brokers[id as usize].handle(event, cx) {
                        continue;
                    }
                }
                (Node::Client(index), event) => {
                    self.clients.handle(index, event, &self.controller, cx);
                    continue;
                }
                (Node::FaultInjector, Event::Timer) if cx.injects_faults() => {
                    let Self { controller, brokers, clients, .. } = self;
                    self.fault_injector.handle_timeout(controller, brokers, clients, cx);
                }
                (Node::FaultInjector, _) => continue,
            }
            self.controller.commit(&mut self.cx);
            self.cx.checker.check_replicas(&self.controller, &mut self.brokers);
        }
    }
}
