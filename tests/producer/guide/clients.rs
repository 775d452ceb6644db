//! Producers that share one connection, as they do behind a proxy.

use super::{BROKER, Disk};
use crate::idempotent_producer::{Attempt, IdempotentProducer, Library, Violation};
use kafka_coordination::ErrorCode;
use std::collections::VecDeque;

pub(super) const ALL_LIBRARIES: [Library; 3] =
    [Library::Librdkafka, Library::Java, Library::FranzGo];

/// The batches of one producer.
pub(super) struct Request {
    pub(super) producer_id: i64,
    pub(super) attempts: Vec<Attempt>,
}

/// The producer id of a request, and the error of each of its batches.
pub(super) type Response = (i64, Vec<ErrorCode>);

/// The id of each producer is its index.
pub(super) struct Clients {
    producers: Vec<IdempotentProducer>,
    leaders: Vec<Option<i32>>,
    /// What is on its way, in each direction.
    pub(super) requests: VecDeque<Request>,
    pub(super) responses: VecDeque<Response>,
}

impl Clients {
    pub(super) fn new(libraries: &[Library], partitions: usize) -> Self {
        Self {
            producers: libraries
                .iter()
                .map(|it| IdempotentProducer::new(*it, partitions))
                .collect(),
            leaders: vec![Some(BROKER); partitions],
            requests: VecDeque::new(),
            responses: VecDeque::new(),
        }
    }

    pub(super) fn producer(&mut self, id: i64) -> &mut IdempotentProducer {
        &mut self.producers[usize::try_from(id).unwrap()]
    }

    pub(super) fn ids(&self) -> core::ops::Range<i64> {
        0..self.producers.len().try_into().unwrap()
    }

    /// Sends a producer's next request, if it has one.
    pub(super) fn send(&mut self, producer_id: i64, ms: i64) {
        let leaders = self.leaders.clone();
        if let Some((_, attempts)) = self.producer(producer_id).next_request(&leaders, ms) {
            self.requests.push_back(Request { producer_id, attempts });
        }
    }

    pub(super) fn receive(&mut self, ms: i64) {
        if let Some((producer_id, errors)) = self.responses.pop_front() {
            let mut errors = errors.into_iter();
            self.producer(producer_id).handle_response(BROKER, |_| errors.next().unwrap(), ms);
        }
    }

    /// Loses the responses that are on their way. Returns the requests that the broker has not served.
    pub(super) fn disconnect(&mut self, ms: i64) -> VecDeque<Request> {
        self.responses.clear();
        self.producers.iter_mut().for_each(|it| it.handle_disconnect(BROKER, ms));
        core::mem::take(&mut self.requests)
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.producers.iter().all(IdempotentProducer::is_flushed)
    }

    /// Compares the reports to the applications with a partition's log.
    pub(super) fn check(&self, partition: usize, disk: &Disk) -> Result<(), Violation> {
        let mut producers = self.ids().zip(&self.producers);
        producers.try_for_each(|(id, producer)| producer.check(partition, &disk.numbers_of(id)))
    }
}
