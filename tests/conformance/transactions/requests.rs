//! Requests of clients and brokers, and their responses.

use super::coordinator::Replay;
use super::topic_partition;
use crate::fields::{Fields, integer};
use kafka_coordination::transaction::{
    AddPartitions, EndTransaction, InitProducerId, ProducerKey, TopicPartitions, TransactionAnswer,
    TransactionError,
};
use kafka_coordination::{ErrorCode, RequestId, TopicPartition, TransactionVersion};
use serde_json::{Map, Value, json};

impl Replay {
    pub(super) fn init_producer_id(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request = RequestId(step.integer("request")?);
        let id = step.value("transactional_id")?.as_str();
        let flag = |name| step.find(name).and_then(Value::as_bool).unwrap_or_default();
        let expected = match (step.find("producer_id"), step.find("producer_epoch")) {
            (Some(id), Some(epoch)) => Some(ProducerKey::new(integer(id)?, integer(epoch)?)),
            _ => None,
        };
        let init = InitProducerId {
            transactional_id: id.unwrap_or_default(),
            timeout_ms: step.integer("timeout_ms")?,
            enable_two_phase_commit: flag("enable_2pc"),
            keep_prepared: flag("keep_prepared"),
            expected,
        };
        let shard = match id {
            None => {
                let id = self.next_producer_id.take().ok_or("no producer id")?;
                let producer = id.map(|id| ProducerKey::new(id, 0));
                self.responses.push(producer_value(request, producer.map(Some)));
                return Ok(());
            }
            Some(id) => { self.config.check(&init) }
                .map_err(|error| error.code())
                .and_then(|()| self.route(id)),
        };
        match shard {
            Ok((partition, epoch)) => {
                self.with_coordinator(partition, epoch, |coordinator, env| {
                    coordinator.init_producer_id(request, &init, env);
                });
            }
            Err(error) => self.responses.push(producer_value(request, Err(error))),
        }
        Ok(())
    }

    pub(super) fn add_partitions(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request = RequestId(step.integer("request")?);
        let id = step.value("transactional_id")?.as_str().unwrap_or_default();
        let requested_partitions: Vec<TopicPartition> =
            step.list("partitions")?.iter().map(topic_partition).collect::<Result<_, _>>()?;
        let indexes: Vec<[i32; 1]> = requested_partitions.iter().map(|it| [it.partition]).collect();
        let topics = requested_partitions.iter().zip(&indexes);
        let topics: Vec<_> = topics
            .map(|(it, partitions)| TopicPartitions { topic: &it.topic, partitions })
            .collect();
        let is_verify = step.string("op")? == "verify_partitions";
        let client_version = if is_verify { 2 } else { step.integer("client_version")? };
        let add = AddPartitions {
            transactional_id: id,
            producer: ProducerKey::new(
                step.integer("producer_id")?,
                step.integer("producer_epoch")?,
            ),
            partitions: &topics,
            client_version: TransactionVersion::new(client_version),
        };
        let shard = if id.is_empty() { Err(TransactionError::NoId.code()) } else { self.route(id) };
        if is_verify {
            let codes = shard.and_then(|(partition, epoch)| {
                let coordinator = self.coordinators.at(partition, epoch);
                let coordinator = coordinator.ok_or(ErrorCode::NotCoordinator)?;
                let verified = coordinator.verify(&add).map_err(|error| error.code())?;
                Ok(verified.map(|(_, _, result)| code_of(result)).collect::<Vec<_>>())
            });
            let codes = codes.unwrap_or_else(|error| vec![error; requested_partitions.len()]);
            let errors = requested_partitions.iter().zip(codes);
            let errors = errors.map(|(it, code)| (it.to_string(), Value::from(code.name())));
            let errors: Map<String, Value> = errors.collect();
            self.responses.push(json!({"request": request.0, "errors": errors}));
            return Ok(());
        }
        match shard {
            Ok((partition, epoch)) => {
                self.with_coordinator(partition, epoch, |coordinator, env| {
                    coordinator.add_partitions(request, &add, env);
                });
            }
            Err(error) => {
                self.responses.push(json!({"request": request.0, "error": error.name()}));
            }
        }
        Ok(())
    }

    pub(super) fn end_txn(&mut self, step: &Fields<'_>) -> Result<(), String> {
        let request = RequestId(step.integer("request")?);
        let id = step.value("transactional_id")?.as_str().unwrap_or_default();
        let end = EndTransaction {
            transactional_id: id,
            producer: ProducerKey::new(
                step.integer("producer_id")?,
                step.integer("producer_epoch")?,
            ),
            commit: step.boolean("commit")?,
            client_version: TransactionVersion::new(step.integer("client_version")?),
        };
        let shard = if id.is_empty() { Err(TransactionError::NoId.code()) } else { self.route(id) };
        match shard {
            Ok((partition, epoch)) => {
                self.with_coordinator(partition, epoch, |coordinator, env| {
                    coordinator.end_transaction(request, &end, env);
                });
            }
            Err(error) => self.responses.push(producer_value(request, Err(error))),
        }
        Ok(())
    }
}

fn code_of(result: Result<(), TransactionError>) -> ErrorCode {
    result.map_or_else(|error| error.code(), |()| ErrorCode::None)
}

fn producer_value(request: RequestId, result: Result<Option<ProducerKey>, ErrorCode>) -> Value {
    let none = ProducerKey::new(-1, -1);
    let (error, producer) = match result {
        Ok(producer) => (ErrorCode::None, producer.unwrap_or(none)),
        Err(error) => (error, none),
    };
    json!({
        "request": request.0,
        "error": error.name(),
        "producer_id": producer.id,
        "producer_epoch": producer.epoch,
    })
}

pub(super) fn response_value(request: RequestId, response: &TransactionAnswer) -> Value {
    match *response {
        TransactionAnswer::InitProducerId(result) => {
            producer_value(request, result.map(Some).map_err(|error| error.code()))
        }
        TransactionAnswer::EndTransaction(result) => {
            producer_value(request, result.map_err(|error| error.code()))
        }
        TransactionAnswer::AddPartitions(result) => {
            json!({"request": request.0, "error": code_of(result).name()})
        }
    }
}
