//! The client of one request, and what it may do.

use super::Meter;
use crate::net::Listener;
use crate::peers::ForwardedClient;
use crate::topics::Topics;
use kafka_coordination::ErrorCode;
use kafka_coordination::access::{Authorizer, Operation, Resource};
use kafka_coordination::metadata::CoordinatorType;
use kafka_coordination::wire::cluster::ClusterView;
use kafka_coordination::wire::dispatch::Context;
use kafka_protocol::messages::RequestHeader;
use std::net::IpAddr;
use std::sync::Arc;
use tracing::{Span, info, warn_span};

/// Returns whether one client may perform an operation.
pub(crate) type Hook<'a> = &'a (dyn Fn(Operation, Resource<'_>) -> bool + Sync);

/// The client of a request. Kafka: `RequestContext` and `AuthHelper`.
///
/// Handlers get each [`Context`] and [`ClusterView`] from it, so that none lacks the authorizer.
#[derive(Clone, Copy)]
pub(crate) struct Requester<'a> {
    pub(crate) principal: &'a Arc<str>,
    pub(crate) address: IpAddr,
    /// The listener on which the request arrived.
    pub(crate) listener: &'a Listener,
    /// `None` if the broker has no authorizer.
    pub(crate) hook: Option<Hook<'a>>,
    /// The ACLs behind `hook`, if the client has logged in.
    pub(crate) authorizer: Option<&'a Arc<Authorizer>>,
    pub(crate) meter: &'a Meter<'a>,
}

impl<'a> Requester<'a> {
    /// Decides without logging: for an entry that a list omits, or the first of two alternatives.
    pub(crate) fn allows(self, operation: Operation, resource: Resource<'_>) -> bool {
        self.hook.is_none_or(|allows| allows(operation, resource))
    }

    /// [`allows`](Self::allows), for work that outlasts the request.
    pub(crate) fn to_owned_hook(
        self,
    ) -> impl Fn(Operation, Resource<'_>) -> bool + Send + Sync + use<> {
        let (principal, address) = (Arc::clone(self.principal), self.address);
        let (authorizer, allows_all) = (self.authorizer.cloned(), self.hook.is_none());
        move |operation, resource| {
            let permissions =
                authorizer.as_ref().and_then(|it| it.client(&principal, address).ok());
            permissions.map_or(allows_all, |it| it.allows(operation, resource))
        }
    }

    /// Decides, and logs a denial as `wire::dispatch` does.
    pub(crate) fn authorize(
        self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        if self.allows(operation, resource) {
            return Ok(());
        }
        info!(?operation, ?resource, "an operation was denied");
        Err(match resource {
            Resource::Topic(_) => ErrorCode::TopicAuthorizationFailed,
            Resource::Group(_) => ErrorCode::GroupAuthorizationFailed,
            Resource::TransactionalId(_) => ErrorCode::TransactionalIdAuthorizationFailed,
            _ => ErrorCode::ClusterAuthorizationFailed,
        })
    }

    /// The span that adds the client to the request's denials. It is enabled whenever they are,
    /// also if `RUST_LOG` selects only the library's events.
    pub(crate) fn span(self) -> Span {
        let span = |_| warn_span!("client", principal = ?self.principal, address = %self.address);
        self.hook.map_or_else(Span::none, span)
    }

    pub(crate) fn context(self, topics: &'a Topics, header: &'a RequestHeader) -> Context<'a> {
        let partitions = [CoordinatorType::Group, CoordinatorType::Transaction]
            .map(|kind| topics.coordinator_partition_count(kind));
        self.context_with(topics, header, partitions)
    }

    /// Like [`context`](Self::context), without looking up the coordinators.
    pub(crate) fn fetch_context(
        self,
        topics: &'a Topics,
        header: &'a RequestHeader,
    ) -> Context<'a> {
        self.context_with(topics, header, [0, 0])
    }

    fn context_with(
        self,
        topics: &'a Topics,
        header: &'a RequestHeader,
        [groups, transactions]: [u32; 2],
    ) -> Context<'a> {
        let context = Context::new(header, self.address, topics.image(), groups, transactions)
            .with_leader_hints(topics.image(), &self.listener.name);
        self.hook.map_or(context, |hook| context.with_authorizer(hook))
    }

    /// The cluster as this client sees it.
    pub(crate) fn view(self, topics: &'a Topics, cluster_id: &'a str) -> ClusterView<'a> {
        let view = ClusterView::new(topics.image(), &self.listener.name, cluster_id);
        self.hook.map_or(view, |hook| view.with_authorizer(hook))
    }

    /// The client for which the controller authorizes a request.
    pub(crate) fn forwarded(self, header: &RequestHeader) -> ForwardedClient {
        let client_id = header.client_id.as_deref().map(str::to_owned);
        ForwardedClient { principal: Arc::clone(self.principal), address: self.address, client_id }
    }
}
