//! What the broker knows of the client of a connection: its address, its rights, and its listener.

use alloc::string::String;
use alloc::sync::Arc;
use core::net::IpAddr;
use kafka_protocol::messages::RequestHeader;

use super::{BrokerConfig, ConnectionId};
use crate::metadata::ClusterImage;
use crate::wire::dispatch::{Context, Operation, Resource};

pub(super) type Authorizer = Arc<dyn Fn(Operation, Resource<'_>) -> bool + Send + Sync>;

pub(super) struct Client {
    pub(super) connection: ConnectionId,
    pub(super) address: IpAddr,
    /// `None` before a login.
    pub(super) authorizer: Option<Authorizer>,
    /// `None` for the address in the config.
    pub(super) advertised: Option<(String, u16)>,
}

impl Client {
    /// The host and the port that this client is sent to.
    pub(super) fn advertised<'a>(&'a self, config: &'a BrokerConfig) -> (&'a str, u16) {
        let (host, port) = match &self.advertised {
            Some((host, port)) => (host, *port),
            None => (&config.advertised_host, config.advertised_port),
        };
        // Clients add the brackets of an IPv6 address themselves.
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        (bare.filter(|it| it.contains(':')).unwrap_or(host), port)
    }

    pub(super) fn with_context<T>(
        &self,
        header: &RequestHeader,
        image: &ClusterImage,
        call: impl FnOnce(&Context<'_>) -> T,
    ) -> T {
        let context = Context::new(header, self.address, image, 1, 1).with_topic_regexes();
        let context = self.authorizer.as_deref().map_or(context, |it| context.with_authorizer(it));
        call(&context.on_connection(self.connection.0))
    }
}
