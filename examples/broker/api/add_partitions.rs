//! `AddPartitionsToTxn`: all of the partitions, or none, are in a producer's transaction from now on.
//!
//! Clients send it up to version 3. Later versions are for brokers, with many transactions in one request.

use crate::broker::Broker;
use kafka_coordination::ErrorCode;
use kafka_coordination::wire::transaction::{
    AddPartitionsReply, AddedPartitions, added_partitions,
};
use kafka_protocol::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};

pub(super) fn answer(
    broker: &Broker,
    version: i16,
    request: &AddPartitionsToTxnRequest,
) -> AddPartitionsToTxnResponse {
    let mut reply = AddPartitionsReply::new(request, version);
    for (number, added) in added_partitions(request, version).enumerate() {
        add(broker, number, &added, &mut reply);
    }
    reply.finish()
}

fn add(
    broker: &Broker,
    number: usize,
    added: &AddedPartitions<'_>,
    reply: &mut AddPartitionsReply,
) {
    let topics = broker.topics();
    let names = added.check(|name, partition| {
        let topic = topics.by_name(name).filter(|topic| topic.log(partition).is_some());
        topic.map(|topic| topic.name.clone()).ok_or(ErrorCode::UnknownTopicOrPartition)
    });
    let names = match names {
        Ok(names) => names,
        Err(errors) => return reply.answer_each(number, errors.into_iter().map(Err)),
    };
    let partitions = added.partitions(&names);
    let request = added.request(&partitions);
    if !added.verify_only() {
        return reply.answer(number, broker.transactions.add_partitions(broker, &request));
    }
    let verified = broker.transactions.ask(|coordinator| {
        let results = coordinator.verify(&request)?;
        Ok(results.map(|(_, _, result)| result.map_err(|error| error.code())).collect::<Vec<_>>())
    });
    match verified {
        Ok(results) => reply.answer_each(number, results),
        Err(error) => reply.answer(number, Err(error)),
    }
}
