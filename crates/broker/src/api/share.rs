//! `ShareFetch` and `ShareAcknowledge`. [`crate::share`] serves them; this module adds the quotas
//! and the memory of the response.

use super::codec;
use crate::access::{Requester, mute};
use crate::broker::Broker;
use crate::net::server::{ConnectionState, RequestOutcome};
use kafka_coordination::ErrorCode;
use kafka_protocol::messages::{RequestHeader, RequestKind};
use std::sync::Arc;

pub(super) async fn handle(
    broker: &Broker,
    peer: &mut ConnectionState,
    requester: Requester<'_>,
    header: &RequestHeader,
    request: RequestKind,
) -> RequestOutcome {
    let Broker { shares, replicas, network, .. } = broker;
    replicas.shares.get_or_init(|| Arc::downgrade(shares));
    let is_fetch = matches!(request, RequestKind::ShareFetch(_));
    let pending = shares.start(|manager, id, topics, env| {
        let context = &requester.context(topics, header);
        match &request {
            RequestKind::ShareFetch(it) => manager.fetch(id, peer.id, it, context, env),
            RequestKind::ShareAcknowledge(it) => manager.acknowledge(id, it, context, env),
            _ => unreachable!("the router passes only these two"),
        }
    });
    drop(request);
    let max_bytes = requester.meter.max_fetch_bytes();
    let Some(outcome) = pending.outcome(network, &broker.stats.topics, max_bytes).await else {
        return RequestOutcome::Close;
    };
    broker.stats.requests.add_errors(header.request_api_key, outcome.errors().map(ErrorCode::code));
    let (bytes, pool) = (outcome.response_size(), &network.responses);
    peer.response_memory = Some(match pool.try_reserve(bytes) {
        Some(reservation) => reservation,
        None => pool.reserve(bytes).await,
    });
    let throttle_time_ms = if is_fetch {
        requester.meter.record_share_fetch(bytes as u64)
    } else {
        requester.meter.record_request()
    };
    mute(peer, throttle_time_ms);
    codec::frame(outcome.encode(&requester.context(&broker.topics(), header), throttle_time_ms))
}
