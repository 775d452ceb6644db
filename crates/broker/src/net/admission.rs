//! Closing a listener while a dynamic config for it is [not enforced](crate::config::access).

use super::Listeners;
use kafka_protocol::messages::ApiKey;
use tokio::sync::watch;

/// The APIs with which brokers replicate, and coordinate transactions and share groups.
const INTER_BROKER_APIS: &[ApiKey] = &[
    ApiKey::AddPartitionsToTxn,
    ApiKey::ApiVersions,
    ApiKey::DeleteShareGroupState,
    ApiKey::Fetch,
    ApiKey::InitializeShareGroupState,
    ApiKey::ListOffsets,
    ApiKey::OffsetForLeaderEpoch,
    ApiKey::ReadShareGroupState,
    ApiKey::ReadShareGroupStateSummary,
    ApiKey::WriteShareGroupState,
    ApiKey::WriteTxnMarkers,
];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    #[default]
    Open,
    /// The broker's only listener, which its followers need.
    BrokersOnly,
    Closed,
}

/// Whom a listener serves.
#[derive(Debug, Default)]
pub(crate) struct Admission(watch::Sender<State>);

impl Admission {
    pub(super) fn is_closed(&self) -> bool {
        *self.0.borrow() == State::Closed
    }

    /// Completes when the listener is closed.
    pub(super) async fn closed(&self) {
        let _sender_is_borrowed =
            self.0.subscribe().wait_for(|it| *it == State::Closed).await.map(drop);
    }

    pub(crate) fn admits_clients(&self) -> bool {
        *self.0.borrow() == State::Open
    }

    /// Whether requests of this API are served. Those of `Fetch` may be only from followers.
    pub(super) fn admits_api(&self, api_key: i16) -> bool {
        match *self.0.borrow() {
            State::Open => true,
            State::BrokersOnly => INTER_BROKER_APIS.iter().any(|it| *it as i16 == api_key),
            State::Closed => false,
        }
    }
}

impl Listeners {
    /// Closes the listeners with these names, and opens the others. Replication goes on: the
    /// inter-broker listener is closed only to clients, and only if they have no other.
    ///
    /// Returns the names of the listeners that are closed to clients.
    pub(crate) fn close_to_clients(&self, names: &[&String]) -> Vec<&str> {
        for listener in &self.all {
            let state = match &listener.name {
                name if !names.contains(&name) => State::Open,
                name if *name != self.inter_broker.listener => State::Closed,
                _ if self.all.len() == 1 => State::BrokersOnly,
                _ => State::Open,
            };
            listener.admission.0.send_replace(state);
        }
        self.all.iter().filter(|it| !it.admission.admits_clients()).map(|it| &*it.name).collect()
    }
}
