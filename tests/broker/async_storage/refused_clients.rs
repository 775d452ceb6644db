//! Clients that do not simply retry a refused batch, on a `ProduceOrder` and a `PartitionLog`.

use crate::refusal_cases::{self, Broker, MAX_MESSAGE_BYTES, TOPIC};
use crate::replica::NOW;
use kafka_coordination::broker::{LogValidator, PartitionLog};
use kafka_coordination::metadata::{ClusterImage, ImageDelta};
use kafka_coordination::producer::{ProducerConfig, RecordBatch};
use kafka_coordination::wire::dispatch::{Call, Context, ProduceOrder, ProduceOutcome};
use kafka_coordination::{ErrorCode, TopicId, TopicPartition};
use kafka_protocol::messages::{ProduceRequest, RequestHeader};

#[derive(Default)]
struct Host {
    image: ClusterImage,
    metadata_offset: i64,
    log: Option<(TopicId, PartitionLog)>,
    order: ProduceOrder,
    stored: Vec<Vec<u8>>,
    elapsed_ms: i64,
}

impl Host {
    fn next_delta(&mut self) -> ImageDelta {
        self.metadata_offset += 1;
        ImageDelta::new(self.metadata_offset)
    }
}

impl Broker for Host {
    fn create_topic(&mut self) -> TopicId {
        let mut delta = self.next_delta();
        let id = TopicId::from_u128(100 + u128::try_from(self.metadata_offset).unwrap());
        delta.create_topic(id, TOPIC).add_partition(id, 0, &[1]);
        self.image.apply(&delta).unwrap();
        let mut log = PartitionLog::new(TopicPartition::new(TOPIC, 0), ProducerConfig::default());
        log.set_leader_epoch(Some(0));
        self.log = Some((id, log));
        id
    }

    fn delete_topic(&mut self) {
        let mut delta = self.next_delta();
        delta.delete_topic(self.log.take().unwrap().0);
        self.image.apply(&delta).unwrap();
    }

    fn pause(&mut self) {
        self.log.as_mut().unwrap().1.set_leader_epoch(None);
    }

    fn resume(&mut self) {
        self.log.as_mut().unwrap().1.set_leader_epoch(Some(1));
    }

    fn advance(&mut self, ms: i64) {
        self.elapsed_ms += ms;
    }

    fn produce(&mut self, version: i16, request: ProduceRequest) -> ErrorCode {
        let now = NOW.saturating_add(self.elapsed_ms);
        let header = RequestHeader::default().with_request_api_version(version);
        let context = Context::new(&header, [10, 0, 0, 1].into(), &self.image, 1, 1);
        let mut validator = LogValidator::default();
        validator.max_message_bytes = MAX_MESSAGE_BYTES;
        let mut exchange = self.order.begin(request, &context);
        while let Some((id, call)) = exchange.next_call() {
            let (Call::Append(call), Some((_, log))) = (call, &mut self.log) else { panic!() };
            let mut append = call.validate(&validator, now, &mut |_, _| None);
            append.append(log, now, |batch| {
                self.stored.push(batch.parts().concat());
                Ok(())
            });
            log.advance_high_watermark(log.end_offset());
            exchange.complete(id, append.finish(log));
        }
        self.order.end(&mut exchange);
        let ProduceOutcome::Respond(response) = exchange.into_response(&context, 0) else {
            panic!("the connection is closed")
        };
        ErrorCode::from_code(response.responses[0].partition_responses[0].error_code).unwrap()
    }

    fn values(&mut self) -> Vec<String> {
        let batches = self.stored.iter().map(|it| RecordBatch::read(it).unwrap());
        let values = batches.flat_map(|it| it.records().unwrap()).map(|it| it.unwrap().value);
        values.map(|it| String::from_utf8(it.unwrap().into()).unwrap()).collect()
    }
}

#[test]
fn java_goes_on_after_a_refused_batch_has_expired() {
    refusal_cases::expired_batch::<Host>();
}

#[test]
fn librdkafka_goes_on_after_it_has_purged_a_refused_batch() {
    refusal_cases::purged_batch::<Host>();
}

#[test]
fn a_client_goes_on_after_another_broker_has_stored_a_refused_batch() {
    refusal_cases::batch_stored_elsewhere::<Host>();
}

#[test]
fn no_batch_overtakes_a_first_one_that_is_split() {
    refusal_cases::first_batch_too_large::<Host>();
}

#[test]
fn no_batch_of_a_new_epoch_overtakes_one_that_java_has_renumbered() {
    refusal_cases::renumbered_batch::<Host>();
}

#[test]
fn a_lost_response_behind_a_first_record_that_is_too_large_repeats_nothing() {
    refusal_cases::lost_response_behind_large_record::<Host>();
}

#[test]
fn no_batch_with_a_new_topic_id_overtakes_one_with_the_old() {
    refusal_cases::new_topic_id::<Host>();
}

#[test]
fn the_name_and_the_id_of_a_topic_have_one_order() {
    refusal_cases::name_and_id::<Host>();
}
