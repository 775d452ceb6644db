//! The simulated network. It loses, delays and duplicates messages, and downgrades requests to a
//! version that both nodes support.

use crate::cluster::Cluster;
use crate::event::Event;
use crate::message::{downgraded, summary};
use crate::node::index_of;
use kafka_coordination::ErrorCode;
use kafka_coordination::kraft::Correlation;
use kafka_coordination::kraft::message::{
    Answer, Node as Address, PartitionAnswer, Request, Response,
};

impl Cluster {
    pub(crate) fn send(
        &mut self,
        from: usize,
        address: &Address,
        correlation: Correlation,
        request: Request,
    ) {
        let to = index_of(address);
        // A former address is silent until the faults end. Then it has to work again, since a quorum
        // whose majority has moved can elect no leader.
        if address.port != self.nodes[to].port() && !self.is_healed {
            return;
        }
        // Unlike the crate, Kafka starts no election once its log has its removal. So no peer gets
        // the request, and a rejection lets the sender go on fetching.
        if let Request::Vote(vote) = &request
            && !self.nodes[from].starts_elections()
            && self.nodes[from].behaves_like_kafka()
        {
            let error = ErrorCode::None;
            let partition =
                Some(PartitionAnswer { error, leader_id: None, epoch: vote.epoch, body: false });
            let rejection = Response::Vote(Answer { error, partition, nodes: Vec::new() });
            return self.respond(to, from, correlation, &rejection);
        }
        self.trace_event(|_| format!("send    {from} -> {to}: {}", summary(&request)));
        // The older of the two nodes' software releases decides the request version.
        let release = self.nodes[from].release.min(self.nodes[to].release);
        let Some(request) = downgraded(request, release) else {
            // The request fails locally: the peer supports no version that can express it.
            let failed = Response::Failed(ErrorCode::UnsupportedVersion);
            return self.respond(to, from, correlation, &failed);
        };
        for at in self.arrival_times(from, to) {
            let request = request.clone();
            self.events.push(at, Event::Request { from, to, correlation, request });
        }
    }

    pub(crate) fn respond(
        &mut self,
        from: usize,
        to: usize,
        correlation: Correlation,
        response: &Response,
    ) {
        for at in self.arrival_times(from, to) {
            let response = response.clone();
            self.events.push(at, Event::Response { from, to, correlation, response });
        }
    }

    /// The arrival times of a message: none if it is lost, two if it is duplicated.
    fn arrival_times(&mut self, from: usize, to: usize) -> Vec<i64> {
        let scenario_config = &self.scenario_config;
        if let Some(lasting) = &self.lasting {
            if !lasting.delivers(from, to) || self.rng.chance(lasting.kind.loss_rate()) {
                return Vec::new();
            }
            let delay_ms =
                lasting.kind.latency_ms() + self.rng.millis(scenario_config.max_delay_ms);
            return vec![self.now + 1 + delay_ms];
        }
        if self.is_healed {
            return vec![self.now + 1 + self.rng.millis(scenario_config.max_delay_ms)];
        }
        if self.network_partitions.contains(&(from, to))
            || self.rng.chance(scenario_config.message_loss_rate)
        {
            return Vec::new();
        }
        let copies = if self.rng.chance(scenario_config.duplication_rate) { 2 } else { 1 };
        let mut at = || {
            let factor = if self.rng.chance(50) { 20 } else { 1 };
            self.now + 1 + self.rng.millis(scenario_config.max_delay_ms) * factor
        };
        (0..copies).map(|_| at()).collect()
    }
}
