//! The request context: the client, the cluster metadata, and the broker's callbacks, such as its
//! authorizer.

use core::fmt;
use core::hash::BuildHasher as _;
use core::net::IpAddr;
use foldhash::fast::FixedState;
use kafka_protocol::messages::RequestHeader;

use crate::authorization::{Operation, Resource};
use crate::coordinator::partition_of;
use crate::error_code::ErrorCode;
use crate::events::error;
#[cfg(feature = "cluster")]
use crate::metadata::{ClusterImage, ListenerView};
use crate::metadata::{MetadataImage, TopicView};
use crate::topic::{TopicId, TopicName};
use crate::wire::hook::Hook;

/// The context of a request: Kafka's `RequestContext`, with the metadata image and the broker's
/// callbacks. The in-flight request ([`Exchange`](super::Exchange)) does not borrow the context. It
/// invokes the callbacks only when it is created and when it builds the response, never under a
/// coordinator shard's lock.
#[derive(Clone, Copy)]
#[doc(alias = "RequestContext")]
pub struct Context<'a> {
    pub(super) header: &'a RequestHeader,
    pub(super) client_address: IpAddr,
    pub(super) image: &'a (dyn MetadataImage + Sync),
    pub(super) group_partitions: u32,
    pub(super) transaction_partitions: u32,
    #[cfg(feature = "share")]
    pub(super) share_partitions: Option<u32>,
    pub(super) authorizer: Hook<'a>,
    pub(super) resolves_regexes: bool,
    #[cfg(feature = "cluster")]
    leaders: Option<ListenerView<'a>>,
}

impl<'a> Context<'a> {
    /// Creates the context of a request with this header. By default all operations are authorized.
    ///
    /// `group_partitions` and `transaction_partitions` are the partition counts that
    /// `__consumer_offsets` and `__transaction_state` have, or will be created with. Pass 0 for a
    /// topic that does not exist yet, if its partition count is not known.
    pub fn new(
        header: &'a RequestHeader,
        client_address: IpAddr,
        image: &'a (dyn MetadataImage + Sync),
        group_partitions: u32,
        transaction_partitions: u32,
    ) -> Self {
        Self {
            header,
            client_address,
            image,
            group_partitions,
            transaction_partitions,
            #[cfg(feature = "share")]
            share_partitions: None,
            authorizer: Hook::new(None),
            resolves_regexes: false,
            #[cfg(feature = "cluster")]
            leaders: None,
        }
    }

    /// Sets the authorizer, which returns whether the client's principal may perform an operation.
    ///
    /// Each later context of the request needs it too. If one for
    /// [`Exchange::into_response`](super::Exchange::into_response) or
    /// [`FetchExchange::read_again`](super::FetchExchange::read_again) lacks it, that call denies
    /// every operation and emits an `ERROR` event.
    #[must_use]
    pub fn with_authorizer(
        self,
        authorizer: &'a (dyn Fn(Operation, Resource<'_>) -> bool + Sync),
    ) -> Self {
        Self { authorizer: Hook::new(Some(authorizer)), ..self }
    }

    /// Serves the APIs of share coordinators, and their key type in `FindCoordinator`. `count` is the
    /// partition count of `__share_group_state`, as in [`new`](Self::new).
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    #[must_use]
    pub const fn with_share_partitions(self, count: u32) -> Self {
        Self { share_partitions: Some(count), ..self }
    }

    /// Lets consumers subscribe to [regular expressions](crate::wire::pattern). The host then passes
    /// each [`ResolveRegexes`](crate::group::GroupOutput::ResolveRegexes) output to a
    /// [`Resolver`](crate::wire::pattern::Resolver). By default a regex subscription gets
    /// `INVALID_REGULAR_EXPRESSION`.
    #[must_use]
    pub const fn with_topic_regexes(self) -> Self {
        Self { resolves_regexes: true, ..self }
    }

    /// Lets `Produce` and `Fetch` responses name the leader of a partition that this broker does not
    /// lead, with its address on the client's `listener` (KIP-951). By default they name none, and
    /// the client refreshes its metadata.
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    #[must_use]
    pub const fn with_leader_hints(self, image: &'a ClusterImage, listener: &'a str) -> Self {
        Self { leaders: Some(image.on_listener(listener)), ..self }
    }

    /// Names the client's connection in the events of the authorizer that is set.
    pub(in crate::wire) const fn on_connection(mut self, connection: u64) -> Self {
        self.authorizer.connection = Some(connection);
        self
    }

    /// Identifies the request, so that a reply to another request's call is recognized.
    pub(super) fn request_fingerprint(&self) -> u64 {
        let Self { header, client_address, .. } = self;
        let client = (client_address, header.client_id.as_deref());
        FixedState::default().hash_one((client, header.request_api_key, header.correlation_id))
    }

    pub(super) const fn version(&self) -> i16 {
        self.header.request_api_version
    }

    pub(super) fn group_partition(&self, group_id: &str) -> u32 {
        partition_of(group_id, self.group_partitions)
    }

    /// Authorizes the operation on a transactional id, and returns its coordinator's partition.
    pub(super) fn authorize_transaction(
        &self,
        operation: Operation,
        transactional_id: &str,
    ) -> Result<u32, ErrorCode> {
        self.authorize(operation, Resource::TransactionalId(transactional_id))?;
        if transactional_id.is_empty() {
            return Err(ErrorCode::InvalidRequest);
        }
        Ok(partition_of(transactional_id, self.transaction_partitions))
    }

    pub(super) fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.authorizer.allows(operation, resource)
    }

    pub(super) const fn has_authorizer(&self) -> bool {
        self.authorizer.is_some()
    }

    /// This context, for a later step of a request. It fails closed if it lacks the authorizer that
    /// the request began with.
    pub(super) fn for_later_step(&self, began_with_authorizer: bool) -> Self {
        if self.has_authorizer() || !began_with_authorizer {
            return *self;
        }
        let api_key = self.header.request_api_key;
        error!(api_key, "a later context of a request lacks the authorizer: all is denied");
        self.with_authorizer(&|_, _| false)
    }

    /// The name of a topic. It allocates, unless a `ClusterImage` can share its own.
    pub(super) fn topic_name(&self, id: TopicId) -> Option<TopicName> {
        self.image.topic_by_id(id).map(TopicView::to_name)
    }

    pub(super) fn may_read(&self, topic: &str) -> bool {
        self.allows(Operation::Read, Resource::Topic(topic))
    }

    pub(super) fn may_describe(&self, topic: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(topic))
    }

    pub(super) fn authorize(
        &self,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Result<(), ErrorCode> {
        self.authorizer.authorize(operation, resource)
    }

    /// The `authorized_operations` of a group (KIP-430).
    pub(super) fn authorized_group_operations(&self, group_id: &str) -> i32 {
        self.authorizer.authorized_operations(Resource::Group(group_id))
    }

    /// Checks that the partition exists in the metadata image.
    pub(super) fn check_partition(&self, topic: &str, partition: i32) -> Result<(), ErrorCode> {
        let count = self.image.topic_by_name(topic).map_or(0, TopicView::partition_count);
        (0..count).contains(&partition).then_some(()).ok_or(ErrorCode::UnknownTopicOrPartition)
    }
}

#[cfg(feature = "cluster")]
impl<'a> Context<'a> {
    /// The id of a partition's leader, or -1, and its leader epoch.
    pub(super) fn current_leader(&self, topic: TopicId, partition: i32) -> Option<(i32, i32)> {
        let registration = self.leaders?.image().partition(topic, partition)?;
        Some((registration.leader().unwrap_or(-1), registration.leader_epoch()))
    }

    /// The host, port and rack of a live broker. No client can connect to port 0.
    pub(super) fn endpoint(&self, id: i32) -> Option<(&'a str, u16, Option<&'a str>)> {
        let node = self.leaders?.alive_node(id).filter(|node| node.port != 0)?;
        Some((node.host, node.port, node.rack))
    }
}

/// Without `cluster` the image has no leaders and no addresses.
#[cfg(not(feature = "cluster"))]
#[allow(clippy::unused_self, reason = "as with `cluster`")]
impl<'a> Context<'a> {
    pub(super) const fn current_leader(&self, _: TopicId, _: i32) -> Option<(i32, i32)> {
        None
    }

    pub(super) const fn endpoint(&self, _: i32) -> Option<(&'a str, u16, Option<&'a str>)> {
        None
    }
}

impl fmt::Debug for Context<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context")
            .field("header", self.header)
            .field("client_address", &self.client_address)
            .field("group_partitions", &self.group_partitions)
            .field("transaction_partitions", &self.transaction_partitions)
            .finish_non_exhaustive()
    }
}
