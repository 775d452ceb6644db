//! The connections of producers that have several requests in flight. As in Kafka, a connection's
//! requests are served in order, each after the response to the one before it.

use super::Broker;
use crate::network::{Context, ReplyTo};
use crate::protocol::EncodedRequest;
use kafka_coordination::wire::dispatch::ProduceOrder;
use std::collections::BTreeMap;

#[derive(Default)]
pub(super) struct Connections {
    /// The requests that have arrived, by connection and number. Those behind a lost request or a
    /// closed connection stay here, and their client times out.
    unread: BTreeMap<(u64, u32), (ReplyTo, EncodedRequest)>,
    open: BTreeMap<u64, Connection>,
}

#[derive(Default)]
pub(super) struct Connection {
    /// How many responses it has sent.
    pub(super) responses: u32,
    pub(super) order: ProduceOrder,
}

impl Connections {
    pub(super) fn receive(&mut self, key: (u64, u32), reply_to: ReplyTo, request: EncodedRequest) {
        self.open.entry(key.0).or_default();
        self.unread.insert(key, (reply_to, request));
    }

    pub(super) fn get_mut(&mut self, connection: u64) -> &mut Connection {
        self.open.get_mut(&connection).unwrap()
    }
}

impl Broker {
    /// Serves one request whose turn has come. Returns whether there was one.
    pub(super) fn serve_pipelined(&mut self, cx: &mut Context) -> bool {
        let Connections { unread, open } = &mut self.connections;
        let next = unread.keys().find(|(connection, number)| open[connection].responses == *number);
        let Some(&key) = next else { return false };
        let (reply_to, request) = unread.remove(&key).unwrap();
        self.serve_encoded(reply_to, Some(key.0), request, cx);
        true
    }
}
