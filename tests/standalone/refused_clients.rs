//! Clients that do not simply retry a refused batch.

use crate::client::{metadata, produced};
use crate::host::{Host, config};
use crate::refusal_cases::{self, Broker, MAX_MESSAGE_BYTES, TOPIC};
use kafka_coordination::wire::kafka_protocol::messages::ProduceRequest;
use kafka_coordination::wire::standalone::ConnectionId;
use kafka_coordination::{ErrorCode, TopicId};

/// With `BY_HOST`, a pause is one of the host, which refuses the requests.
struct Standalone<const BY_HOST: bool = false> {
    host: Host,
    client: ConnectionId,
    deleted_values: Vec<String>,
    /// The error with which the host refuses each request.
    refusal: Option<ErrorCode>,
}

impl<const BY_HOST: bool> Default for Standalone<BY_HOST> {
    fn default() -> Self {
        let mut host = Host::new(config());
        Self { client: host.connect(), host, deleted_values: Vec::new(), refusal: None }
    }
}

impl<const BY_HOST: bool> Broker for Standalone<BY_HOST> {
    fn create_topic(&mut self) -> TopicId {
        self.host.add_topic(TOPIC, 1, &[("max.message.bytes", &MAX_MESSAGE_BYTES.to_string())]);
        self.host.request(12, metadata(TOPIC)).topics[0].topic_id.into()
    }

    fn delete_topic(&mut self) {
        self.deleted_values = self.values();
        self.host.remove_topic(TOPIC);
    }

    /// This broker leads each partition that it has.
    fn pause(&mut self) {
        if BY_HOST {
            self.refusal = Some(ErrorCode::NotEnoughReplicas);
        } else {
            self.delete_topic();
        }
    }

    fn resume(&mut self) {
        if self.refusal.take().is_none() {
            self.create_topic();
        }
    }

    fn advance(&mut self, ms: i64) {
        self.host.advance(ms);
    }

    fn produce(&mut self, version: i16, request: ProduceRequest) -> ErrorCode {
        let pending = match self.refusal {
            Some(error) => self.host.refuse(self.client, version, request, error),
            None => self.host.send(self.client, version, request),
        };
        produced(&self.host.response(pending)).err().unwrap_or(ErrorCode::None)
    }

    fn values(&mut self) -> Vec<String> {
        [self.deleted_values.clone(), self.host.fetch(TOPIC, 0, 0).unwrap()].concat()
    }
}

#[test]
fn java_goes_on_after_a_refused_batch_has_expired() {
    refusal_cases::expired_batch::<Standalone>();
    refusal_cases::expired_batch::<Standalone<true>>();
}

#[test]
fn librdkafka_goes_on_after_it_has_purged_a_refused_batch() {
    refusal_cases::purged_batch::<Standalone>();
    refusal_cases::purged_batch::<Standalone<true>>();
}

#[test]
fn a_client_goes_on_after_another_broker_has_stored_a_refused_batch() {
    refusal_cases::batch_stored_elsewhere::<Standalone>();
}

#[test]
fn no_batch_overtakes_a_first_one_that_is_split() {
    refusal_cases::first_batch_too_large::<Standalone>();
}

#[test]
fn no_batch_of_a_new_epoch_overtakes_one_that_java_has_renumbered() {
    refusal_cases::renumbered_batch::<Standalone>();
    refusal_cases::renumbered_batch::<Standalone<true>>();
}

#[test]
fn a_lost_response_behind_a_first_record_that_is_too_large_repeats_nothing() {
    refusal_cases::lost_response_behind_large_record::<Standalone>();
}

#[test]
fn no_batch_with_a_new_topic_id_overtakes_one_with_the_old() {
    refusal_cases::new_topic_id::<Standalone>();
    refusal_cases::new_topic_id::<Standalone<true>>();
}

#[test]
fn the_name_and_the_id_of_a_topic_have_one_order() {
    refusal_cases::name_and_id::<Standalone>();
}
