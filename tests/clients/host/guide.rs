//! A host of the code that `docs/modules/producer.md` prints.

#![expect(dead_code, reason = "there is no follower to call `replicate`")]

include!("../../producer/guide/host.rs");

use crate::storage::{Fault, Storage};
use crate::topics::{Partition, Topics, now};
use kafka_coordination::codecs::Codecs;
use kafka_coordination::metadata::{MetadataImage as _, TopicView};
use kafka_coordination::producer::ProducerConnection;
use kafka_coordination::wire::dispatch::Context;
use kafka_coordination::wire::kafka_protocol::messages::produce_response::{
    PartitionProduceResponse, TopicProduceResponse,
};
use kafka_coordination::wire::kafka_protocol::messages::{ProduceRequest, ProduceResponse};

impl Log for Storage {
    fn is_leader(&self) -> bool {
        self.outage.is_none_or(Fault::has_unknown_outcome)
    }

    fn validator(&self) -> LogValidator {
        LogValidator::default()
    }

    fn offsets(&self) -> Range<i64> {
        0..self.end_offset()
    }

    fn read_all(&mut self) -> impl Iterator<Item = std::io::Result<Vec<u8>>> {
        let error = self.outage.map(|_| Err(std::io::Error::other("the storage is unavailable")));
        error.into_iter().chain(self.batches().map(|it| Ok(it.bytes().to_vec())))
    }

    fn append(&mut self, batches: &[u8], _: i64) -> WriteOutcome {
        let is_unknown = self.write(batches.to_vec()).is_some_and(Fault::has_unknown_outcome);
        if is_unknown { WriteOutcome::Unknown } else { WriteOutcome::Stored }
    }
}

pub(crate) struct GuidePartition {
    storage: Storage,
    producers: PartitionProducers,
}

impl GuidePartition {
    pub(crate) fn new() -> Self {
        Self { storage: Storage::default(), producers: PartitionProducers::default() }
    }
}

impl Partition for GuidePartition {
    type Connection = ProducerConnection;
    type Appended = ProduceResponse;

    fn storage(&mut self) -> &mut Storage {
        &mut self.storage
    }

    fn restore(&mut self) {
        self.storage.outage = None;
    }

    fn expire(&mut self, now: Timestamp) -> usize {
        self.producers.expire(now)
    }

    fn begin_produce(
        connection: &mut ProducerConnection,
        request: ProduceRequest,
        (version, _): (i16, &Context<'_>),
        topics: &mut Topics<Self>,
    ) -> Option<ProduceResponse> {
        let image = topics.own_image.clone();
        let batches = &mut connection.begin_request(version).ok()?;
        let mut response = ProduceResponse::default();
        for topic in request.topic_data {
            let id = topic.topic_id.into();
            let name = match version {
                ..13 => Some(topic.name.as_str()),
                _ => image.topic_by_id(id).map(TopicView::name),
            };
            let mut results = Vec::new();
            for data in topic.partition_data {
                let mut partition = name.and_then(|it| topics.partition(it, data.index));
                let parts = partition.as_mut().map(|it| (&mut it.storage, &mut it.producers));
                let bytes = data.records?.to_vec();
                let key = (id, name, data.index);
                let written = produce(batches, key, parts, bytes, &mut Codecs::default(), now());
                let result = PartitionProduceResponse::default().with_index(data.index);
                let failed = |code: ErrorCode| {
                    result.clone().with_base_offset(-1).with_error_code(code.code())
                };
                results.push(match written {
                    Ok(Produced { offsets, .. }) => {
                        match partition.and_then(|it| it.storage.outage) {
                            Some(Fault::Unanswered) => return None,
                            Some(Fault::Moved) => failed(ErrorCode::NotLeaderOrFollower),
                            _ => result.with_base_offset(offsets.start),
                        }
                    }
                    Err(error) => failed(error.code()),
                });
            }
            let topic =
                TopicProduceResponse::default().with_topic_id(topic.topic_id).with_name(topic.name);
            response.responses.push(topic.with_partition_responses(results));
        }
        Some(response)
    }

    fn finish_produce(
        response: ProduceResponse,
        _: &Context<'_>,
        _: &mut Topics<Self>,
    ) -> Option<ProduceResponse> {
        Some(response)
    }
}
