//! Injecting and healing faults.

use crate::cluster::Cluster;
use crate::event::Event;
use crate::node::endpoints_at;
use crate::replica_invariants::check_log_matches_disk;
use std::collections::BTreeSet;

/// The maximum delay in milliseconds before a host polls a replica that is shutting down.
const MAX_POLL_DELAY_MS: u32 = 5;

impl Cluster {
    /// Injects or heals a fault.
    pub(crate) fn inject_fault(&mut self) -> Result<(), String> {
        if self.is_healed {
            return Ok(());
        }
        self.events.push(
            self.now + 1 + self.rng.millis(2) * self.scenario_config.fault_interval_ms / 2,
            Event::InjectFault,
        );
        let index = self.rng.below(self.nodes.len());
        match self.rng.below_u32(10) {
            // An injected bug has a known seed that finds it, and a move would change that run.
            0 if self.bug.is_none() && self.rng.chance(500) => self.move_node(index)?,
            0 | 1 => self.crash(index)?,
            2 => {
                let until = self.now + self.rng.millis(4_000);
                self.nodes[index].paused_until = until;
                self.trace_event(|_| format!("pause   node {index} until {until}"));
            }
            3 => self.partition_network(),
            4 => {
                let other = self.rng.below(self.nodes.len());
                self.network_partitions.insert((index, other));
                self.trace_event(|_| format!("network cut {index} -> {other}"));
            }
            5 | 6 => {
                self.network_partitions.clear();
                self.trace_event(|_| String::from("network partitions healed"));
            }
            7 if self.scenario_config.disk_losses => self.lose_disk(index)?,
            8 => self.resign()?,
            _ => self.shut_down(index),
        }
        if self.bug.is_none() && self.rng.chance(200) {
            self.nodes.iter().try_for_each(check_log_matches_disk)?;
        }
        Ok(())
    }

    /// Crashes a node, which then restarts at another address.
    pub(crate) fn move_node(&mut self, index: usize) -> Result<(), String> {
        self.crash(index)?;
        let node = &mut self.nodes[index];
        let port = node.port() + 2;
        node.config.quorum.local_endpoints =
            endpoints_at(index, self.scenario_config.listeners, port);
        self.trace_event(|_| format!("move    node {index} to port {port}"));
        Ok(())
    }

    /// Partitions about half of the nodes from the others.
    fn partition_network(&mut self) {
        let half: BTreeSet<_> = (0..self.nodes.len()).filter(|_| self.rng.chance(500)).collect();
        for one in 0..self.nodes.len() {
            for other in 0..self.nodes.len() {
                if half.contains(&one) != half.contains(&other) {
                    self.network_partitions.insert((one, other));
                }
            }
        }
        self.trace_event(|_| format!("network split off {half:?}"));
    }

    /// Makes the leader resign.
    pub(crate) fn resign(&mut self) -> Result<(), String> {
        let Some(index) = self.leader() else { return Ok(()) };
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        let replica = node.replica.as_mut().expect("is the leader");
        let epoch = replica.epoch();
        replica.resign(epoch, clock).map_err(|error| format!("leader {index}: {error}"))?;
        self.trace_event(|_| format!("resign  node {index} from {epoch}"));
        self.execute_effects(index)
    }

    /// Starts a graceful shutdown of a node. Its host polls the replica after a short random delay.
    pub(crate) fn shut_down(&mut self, index: usize) {
        let at = self.now + self.rng.millis(MAX_POLL_DELAY_MS);
        let (now, node) = (self.now, &mut self.nodes[index]);
        let clock = node.clock(now);
        let Some(replica) = &mut node.replica else { return };
        replica.shut_down(3_000, clock);
        node.timer_at = Some(at);
        self.events.push(at, Event::Timer { node: index });
        self.trace_event(|_| format!("leave   node {index}"));
    }

    pub(crate) fn heal(&mut self) -> Result<(), String> {
        self.is_healed = true;
        self.network_partitions.clear();
        self.last_value_before_heal = Some(self.next_value);
        self.trace_event(|_| String::from("healed"));
        for index in 0..self.nodes.len() {
            // A slow write that has just begun is a lasting fault.
            if self.nodes[index].blocked_at.is_none() {
                self.nodes[index].paused_until = 0;
                self.start(index)?;
            }
            if self.nodes[index].blocked_at.is_none() {
                self.nodes[index].timer_at = None;
                self.execute_effects(index)?;
            }
        }
        Ok(())
    }
}
