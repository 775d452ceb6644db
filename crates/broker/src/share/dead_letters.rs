//! Producing to a dead-letter queue, on this broker or on another.

use super::SharePartitions;
use crate::sync::lock;
use crate::tasks::block_if_large;
use crate::topics::Topics;
use kafka_coordination::wire::dispatch::{
    Call, Context, DeadLetters, ProduceOrder, ProduceOutcome,
};
use kafka_coordination::{Clock, ErrorCode, TopicId, TopicIdPartition};
use kafka_protocol::messages::{ProduceRequest, ProduceResponse, RequestHeader};
use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;
use tokio::time::sleep;

/// Fewer than the connections to another broker, which the persister needs too.
const MAX_REQUESTS: usize = 6;
/// So a queue whose requests hang leaves permits to the others.
const MAX_REQUESTS_PER_QUEUE: usize = 2;

/// Limits the produce requests to dead-letter queues that are in memory at once.
#[derive(Debug)]
pub(super) struct Permits {
    all: Semaphore,
    by_queue: Mutex<HashMap<TopicId, Arc<Semaphore>>>,
}

impl Permits {
    pub(super) fn new() -> Self {
        Self { all: Semaphore::new(MAX_REQUESTS), by_queue: Mutex::default() }
    }

    /// Waits for a permit, which lasts until the result is dropped.
    async fn acquire(&self, queue: TopicId) -> impl Send {
        let own = {
            let mut by_queue = lock(&self.by_queue);
            by_queue.retain(|_, permits| Arc::strong_count(permits) > 1);
            let new = || Arc::new(Semaphore::new(MAX_REQUESTS_PER_QUEUE));
            Arc::clone(by_queue.entry(queue).or_insert_with(new))
        };
        (own.acquire_owned().await, self.all.acquire().await)
    }
}

impl SharePartitions {
    pub(super) async fn produce(&self, letters: &mut DeadLetters) -> Result<(), ErrorCode> {
        sleep(Duration::from_millis(letters.backoff_ms().into())).await;
        let _permit = self.dead_letter_permits.acquire(letters.destination().topic_id).await;
        let (topics, id) = (self.cache.topics(), letters.destination());
        let registration = topics.image().partition(id.topic_id, id.partition);
        let leader = registration.ok_or(ErrorCode::UnknownTopicOrPartition)?.leader();
        let leader = leader.ok_or(ErrorCode::LeaderNotAvailable)?;
        let cost = letters.source().map_or(0, |_| usize::MAX);
        let request = block_if_large(cost, || self.request(letters, &topics));
        let response = if leader == self.cache.node.id {
            self.produce_locally(request, id, &topics).await?
        } else {
            self.brokers.call(leader, 9..=13, request).await?
        };
        let partition = response.responses.first().and_then(|it| it.partition_responses.first());
        match partition.and_then(|it| ErrorCode::from_code(it.error_code)) {
            Some(ErrorCode::None) => Ok(()),
            error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
        }
    }

    fn request(&self, letters: &mut DeadLetters, topics: &Topics) -> ProduceRequest {
        let source = letters.source().and_then(|id| topics.partition_by_id(id));
        let batches = source.and_then(|it| it.dead_letter_source(letters));
        let codecs = self.codec.codecs();
        let decompress = &mut |codec, bytes: &[u8]| codecs.decompress_to_vec(codec, bytes).ok();
        letters.request(batches, decompress, self.clock.timestamp())
    }

    /// Serves the broker's own request without the network, and without authorization.
    async fn produce_locally(
        &self,
        request: ProduceRequest,
        id: TopicIdPartition,
        topics: &Topics,
    ) -> Result<ProduceResponse, ErrorCode> {
        let topic = topics.by_id(id.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        let (partition, mut codec) = (topic.partition(id.partition)?, self.codec);
        let header = RequestHeader::default().with_request_api_version(13);
        let context = Context::new(&header, Ipv4Addr::LOCALHOST.into(), topics.image(), 0, 0);
        let (mut order, now) = (ProduceOrder::default(), self.clock.timestamp());
        let mut exchange = order.begin(request, &context);
        if let Some((id, Call::Append(call))) = exchange.next_call() {
            let validator = &topic.config.validator;
            let appended = partition.append(call.validate_with(validator, now, &mut codec));
            exchange.complete(id, appended.reply);
            if let Some(wait) = appended.replication_wait {
                exchange.replicated(id, wait.outcome().await.0);
            }
        }
        order.end(&mut exchange);
        match exchange.into_response(&context, 0) {
            ProduceOutcome::Respond(response) => Ok(response),
            _ => Err(ErrorCode::UnknownServerError),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::task::{Context, Poll, Waker};

    #[test]
    fn a_dead_letter_queue_whose_requests_hang_leaves_permits_to_the_others() {
        let (permits, context) = (Permits::new(), &mut Context::from_waker(Waker::noop()));
        let queues = [1; 100].into_iter().chain([2, 2, 3, 3, 4]);
        let mut requests: Vec<_> =
            queues.map(|it| (it, Box::pin(permits.acquire(TopicId::from_u128(it))))).collect();
        let polled: Vec<_> =
            requests.iter_mut().map(|(queue, it)| (*queue, it.as_mut().poll(context))).collect();
        let served = polled.iter().filter(|(_, it)| Poll::is_ready(it)).map(|(queue, _)| *queue);
        assert_eq!(served.collect::<Vec<_>>(), [1, 1, 2, 2, 3, 3]);
    }
}
