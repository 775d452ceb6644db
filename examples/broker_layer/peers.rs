//! The requests to other brokers: markers, verifications, and the list of topics.

use crate::disk::Disk;
use crate::server::Server;
use crate::{Result, network, topics};
use kafka_coordination::metadata::MetadataImage;
use kafka_coordination::wire::bytes::{Bytes, BytesMut};
use kafka_coordination::wire::dispatch::{AdmissionCall, Reply};
use kafka_coordination::wire::kafka_protocol::messages::{
    ApiKey, RequestHeader, RequestKind, ResponseKind,
};
use kafka_coordination::wire::transaction::{AdmissionBatch, MarkerBatch};
use kafka_coordination::wire::{decode_response, encode_request};
use std::thread;
use std::time::Duration;
use tracing::warn;

/// The start of this example's own request, which has the topics. No API of Kafka's has the key -1.
pub(crate) const TOPICS_REQUEST: &[u8] = b"\xff\xff";
/// How often the controller repeats it, for a broker that was down.
const TOPICS_INTERVAL: Duration = Duration::from_secs(1);
/// The most markers in one request. Their leader syncs each, and has `PEER_TIMEOUT` for all.
const MAX_MARKERS: usize = 50;

/// Returns `None` if there was no response. The request may have had its effect then.
fn send<D: Disk>(server: &Server<D>, peer: i32, request: &[u8]) -> Option<Bytes> {
    let response = server.address(peer).and_then(|address| network::ask(address, request));
    response.inspect_err(|error| warn!(peer, %error, "another broker does not respond")).ok()
}

fn ask<D: Disk>(
    server: &Server<D>,
    peer: i32,
    api: ApiKey,
    version: i16,
    request: impl Into<RequestKind>,
) -> Option<ResponseKind> {
    let header = RequestHeader::default().with_request_api_key(api as i16);
    let (header, mut frame) = (header.with_request_api_version(version), BytesMut::new());
    let invalid = |error| warn!(peer, ?api, %error, "a message between brokers is invalid");
    encode_request(&header, &request.into(), &mut frame).map_err(invalid).ok()?;
    let response = decode_response(send(server, peer, &frame)?, api as i16, version);
    Some(response.map_err(invalid).ok()?.1)
}

/// Takes the markers to one other broker, so that a broker that is down delays only its own.
pub(crate) fn send_markers<D: Disk>(server: &Server<D>, peer: i32) -> ! {
    let mut limit = MAX_MARKERS;
    let mut broker = server.lock();
    loop {
        let Some(outbox) = broker.outboxes.get_mut(&peer).filter(|it| !it.is_empty()) else {
            broker = server.wait(broker, None);
            continue;
        };
        let count = outbox.len().min(limit);
        let mut batch = MarkerBatch::new();
        for (mark, marker, partition) in outbox.drain(..count) {
            batch.push((), mark, marker, partition);
        }
        drop(broker);
        let response = match ask(server, peer, ApiKey::WriteTxnMarkers, 2, batch.request()) {
            Some(ResponseKind::WriteTxnMarkers(response)) => Some(response),
            _ => None,
        };
        limit = match response {
            Some(_) => MAX_MARKERS.min(limit + 1),
            // A request that has outlasted its time limit would do so again, for ever.
            None => count.div_ceil(2),
        };
        // The shard itself repeats a marker that has failed.
        for ((), mark, outcomes) in batch.outcomes(response.as_ref()) {
            server.update(|it| it.with_shards(|shards, _, env| shards.marked(mark, outcomes, env)));
        }
        broker = server.lock();
    }
}

/// Asks the transaction coordinator on another broker to verify or add the partitions of a write.
pub(crate) fn verify<D: Disk>(server: &Server<D>, peer: i32, call: AdmissionCall) -> Reply {
    let mut batch = AdmissionBatch::default();
    call.admissions().for_each(|admission| batch.push(call.transactional_id(), admission, ()));
    let response = match ask(server, peer, ApiKey::AddPartitionsToTxn, 5, batch.request()) {
        Some(ResponseKind::AddPartitionsToTxn(response)) => Some(response),
        _ => None,
    };
    call.finish_remote(batch.outcomes(response.as_ref()).map(|((), outcome)| outcome))
}

/// The number of brokers, and then a line for each topic.
pub(crate) fn list_topics<D: Disk>(server: &Server<D>) -> String {
    let image = server.lock().topics.image.clone();
    let lines = image.topics().map(|it| topics::line(it.name(), it.id(), it.partition_count()));
    format!("{}\n{}", server.node.count, lines.collect::<String>())
}

pub(crate) fn send_topics<D: Disk>(server: &Server<D>, peer: i32) {
    send(server, peer, &[TOPICS_REQUEST, list_topics(server).as_bytes()].concat());
}

pub(crate) fn repeat_topics<D: Disk>(server: &Server<D>, peer: i32) -> ! {
    loop {
        thread::sleep(TOPICS_INTERVAL);
        send_topics(server, peer);
    }
}

/// Creates the topics of the controller's list that this broker lacks.
pub(crate) fn receive_topics<D: Disk>(server: &Server<D>, list: &str) -> Result {
    let mut lines = list.lines();
    if server.node.is_controller() || lines.next() != Some(&server.node.count.to_string()) {
        return Err("the topics are those of another cluster".into());
    }
    let listed = lines.map(topics::parse_line).collect::<Result<Vec<_>>>()?;
    server.update(|broker| {
        for (name, id, partitions) in listed {
            let image = &broker.topics.image;
            match (image.topic_by_name(name), image.topic_by_id(id)) {
                (Some(known), _) if known.id() == id => {}
                (None, None) if broker.topics.has_room(partitions) => {
                    broker.create_topic(name, id, partitions);
                }
                _ => return Err(format!("the topic {name} conflicts with those here").into()),
            }
        }
        Ok(())
    })
}
