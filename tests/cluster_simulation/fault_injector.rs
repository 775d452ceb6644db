//! Injects the faults of a scenario.

use crate::broker::Broker;
use crate::clients::Clients;
use crate::controller::{Controller, Partition};
use crate::network::{Context, Event, Node, Request};
use crate::scenario::{Fault, Workload};
use kafka_coordination::{Monotonic, TopicIdPartition};
use std::collections::BTreeMap;

/// A fault and its targets. Each fault uses only the fields that it needs.
#[derive(Clone, Copy, Debug)]
struct Injection {
    fault: Fault,
    partition: TopicIdPartition,
    broker: i32,
    /// The other end of the link, for network faults.
    peer: Node,
    duration_ms: i64,
}

pub(crate) struct FaultInjector {
    next_fault_at: Monotonic,
    scheduled: BTreeMap<(Monotonic, u64), Injection>,
}

impl FaultInjector {
    pub(crate) fn new(cx: &mut Context) -> Self {
        let next_fault_at = Monotonic::from_millis(600);
        cx.schedule(next_fault_at, Node::FaultInjector, Event::Timer);
        Self { next_fault_at, scheduled: BTreeMap::new() }
    }

    pub(crate) fn handle_timeout(
        &mut self,
        controller: &mut Controller,
        brokers: &mut [Broker],
        clients: &mut Clients,
        cx: &mut Context,
    ) {
        if self.next_fault_at <= cx.now {
            let steps = steps(random_injection(controller, cx), controller, cx);
            // Other faults would often disrupt a multi-step fault before its last step.
            let is_undisturbed = steps.len() > 1 && cx.rng.percent(50);
            let ends = steps.iter().map(|(delay_ms, step)| delay_ms + step.duration_ms);
            let fault_free_ms = ends.max().filter(|_| is_undisturbed).unwrap_or(0);
            self.next_fault_at =
                cx.random_time(fault_free_ms + 1, fault_free_ms + cx.scenario.fault_interval_ms);
            cx.schedule(self.next_fault_at, Node::FaultInjector, Event::Timer);
            for (delay_ms, injection) in steps {
                let at = cx.now.saturating_add(delay_ms);
                self.scheduled.insert((at, cx.unique_id()), injection);
                cx.schedule(at, Node::FaultInjector, Event::Timer);
            }
        } else if let Some(due) = self.scheduled.first_entry().filter(|it| it.key().0 <= cx.now) {
            inject(due.remove(), controller, brokers, clients, cx);
        }
    }
}

fn random_injection(controller: &Controller, cx: &mut Context) -> Injection {
    let partitions: Vec<_> = controller.partitions.keys().copied().collect();
    let partition = cx.rng.pick(&partitions);
    // Leaders and ISR members are picked more often.
    let Partition { isr, leader, .. } = &controller.partitions[&partition];
    let candidates: Vec<_> =
        (0..cx.scenario.brokers).chain(isr.iter().copied()).chain(*leader).collect();
    let (broker, peer) = (cx.rng.pick(&candidates), cx.rng.pick(&candidates));
    let peer = if peer == broker { Node::Controller } else { Node::Broker(peer) };
    let longest_ms = cx.rng.pick(&[300, 1_000, 2_500]);
    let duration_ms = cx.rng.between(50, longest_ms);
    Injection { fault: cx.rng.pick(&cx.scenario.faults), partition, broker, peer, duration_ms }
}

/// Expands a fault into its single-step faults, each with its delay in milliseconds.
fn steps(picked: Injection, controller: &Controller, cx: &mut Context) -> Vec<(i64, Injection)> {
    let partition = &controller.partitions[&picked.partition];
    let followers = partition.isr.iter().copied().filter(|id| Some(*id) != partition.leader);
    let followers: Vec<_> = followers.collect();
    let Some(leader) = partition.leader.filter(|_| !followers.is_empty()) else {
        return vec![(0, picked)];
    };
    let follower = cx.rng.pick(&followers);
    let step = |fault, broker, duration_ms| Injection {
        fault,
        broker,
        peer: Node::Broker(leader),
        duration_ms,
        ..picked
    };
    match picked.fault {
        Fault::LeadershipFlap => {
            let (first_election_ms, interim_leadership_ms) =
                (cx.rng.between(200, 400), cx.rng.between(50, 400));
            let other_follower =
                followers.iter().copied().find(|id| *id != follower).unwrap_or(follower);
            let head_start_ms = cx.rng.between(0, 150);
            let (fault, broker) = cx.rng.pick(&[
                (Fault::MetadataStall, leader),
                (Fault::Pause, leader),
                (Fault::StalledLink, other_follower),
            ]);
            vec![
                (
                    0,
                    step(
                        Fault::NetworkPartition,
                        follower,
                        first_election_ms + interim_leadership_ms,
                    ),
                ),
                (
                    first_election_ms - head_start_ms,
                    step(fault, broker, head_start_ms + interim_leadership_ms + 100),
                ),
                (first_election_ms, step(Fault::ElectLeader, follower, 0)),
                (first_election_ms + interim_leadership_ms, step(Fault::ElectLeader, leader, 0)),
            ]
        }
        Fault::CrashDuringIsrExpansion => {
            let crash_ms = cx.rng.between(300, 600);
            vec![
                (0, step(Fault::AlterPartitionOutage, leader, 2_500)),
                (0, step(Fault::FenceBroker, follower, 0)),
                (crash_ms, step(Fault::Crash, follower, 0)),
                (crash_ms, step(Fault::NetworkPartition, follower, 2_500)),
            ]
        }
        Fault::IsolatedLeader => {
            let (fence_ms, isolation_ms) = (cx.rng.between(100, 700), cx.rng.between(1_000, 1_800));
            let disconnections =
                followers.iter().map(|id| (0, step(Fault::NetworkPartition, *id, isolation_ms)));
            let mut steps: Vec<_> = disconnections.collect();
            steps.extend([
                (0, step(Fault::MetadataStall, leader, isolation_ms)),
                (fence_ms, step(Fault::FenceBroker, leader, 0)),
                (isolation_ms - 200, step(Fault::DeleteRecords, leader, 0)),
            ]);
            steps
        }
        _ => vec![(0, picked)],
    }
}

fn inject(
    injection: Injection,
    controller: &mut Controller,
    brokers: &mut [Broker],
    clients: &mut Clients,
    cx: &mut Context,
) {
    let Injection { fault, partition, broker: id, peer, duration_ms } = injection;
    if !controller.partitions.contains_key(&partition) {
        return;
    }
    tracing::info!(?injection);
    let (broker, until) = (&mut brokers[id as usize], cx.now.saturating_add(duration_ms));
    match fault {
        Fault::Stop if broker.is_serving() => broker.stop(cx),
        Fault::ControlledShutdown if broker.is_serving() => broker.begin_controlled_shutdown(cx),
        Fault::Crash if broker.is_serving() && may_lose_data(id, controller, cx) => {
            broker.crash(cx);
        }
        Fault::Pause => broker.paused_until = until,
        Fault::MetadataStall => broker.metadata_stalled_until = until,
        Fault::AlterPartitionOutage => {
            broker.alter_partition_lost_until = until;
            broker.loses_only_responses = cx.rng.percent(30);
        }
        Fault::FullDisk => broker.disk_full_until = until,
        Fault::NetworkPartition => {
            cx.network_partitions
                .insert((peer.min(Node::Broker(id)), peer.max(Node::Broker(id))), until);
        }
        Fault::StalledLink => {
            cx.stalled_links.insert((Node::Broker(id), peer), until);
        }
        Fault::FenceBroker => controller.fence(id, cx),
        Fault::ElectLeader => controller.elect(partition, id, cx),
        Fault::Reassignment => {
            let broker = cx.rng.below(brokers.len()) as i32;
            controller.reassign(partition, broker, cx);
        }
        Fault::DeleteRecords => {
            let index = partition.partition % cx.scenario.event_partitions;
            let id = TopicIdPartition::new(controller.events_topic, index);
            let leader = controller.partitions[&id].leader.unwrap_or(0);
            let replica = brokers[leader as usize].replica(id);
            let high_watermark = replica.map_or(0, |replica| replica.log().high_watermark());
            let offset = high_watermark - cx.rng.between(0, high_watermark.min(3));
            cx.send_request(
                Node::FaultInjector,
                Node::Broker(leader),
                Request::DeleteRecords { id, offset },
            );
        }
        Fault::RecreateTopic => controller.recreate_events_topic(cx),
        Fault::TransactionalClientCrash => clients.crash_transactional_client(cx),
        Fault::TransactionalClientPause => clients.pause_transactional_client(cx),
        // The state of the broker or the partition does not allow this fault.
        Fault::Stop
        | Fault::ControlledShutdown
        | Fault::Crash
        | Fault::LeadershipFlap
        | Fault::CrashDuringIsrExpansion
        | Fault::IsolatedLeader => {}
    }
}

/// Replication tolerates data loss on min ISR - 1 brokers at a time, unless one of them has the
/// last complete replica of a partition. A replica that a reassignment removes does not count.
fn may_lose_data(id: i32, controller: &Controller, cx: &Context) -> bool {
    let has_other_electable = |partition: &Partition| {
        let removing = partition.reassignment.map(|(_, removing)| removing);
        partition.electable_replicas().any(|other| other != id && Some(other) != removing)
    };
    cx.scenario.workload == Workload::UncleanElections
        || cx.checker.broker_with_data_loss.is_none()
            && controller.partitions.values().all(has_other_electable)
}
