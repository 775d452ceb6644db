//! Frames in, and frames out. `dispatch` does all that is between.

use alloc::boxed::Box;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::{Bytes, BytesMut};
use core::net::IpAddr;
use core::ops::RangeInclusive;
use kafka_protocol::messages::{ApiKey, RequestHeader};

use super::{StoredGroups, StoredGroupsOutput};
use crate::error_code::ErrorCode;
use crate::events::{info, warn};
use crate::metadata::ClusterImage;
use crate::request_id::RequestId;
use crate::time::Clock;
use crate::wire::dispatch::{
    self, Call, ConnectionOrder, Context, Exchange, Operation, Reply, Resource,
};
use crate::wire::{Preamble, WireError, decode_request, encode_response};

/// The last version of `OffsetCommit` and `OffsetFetch` that has the names of topics.
const OFFSETS_WITH_NAMES: i16 = 9;

type Authorizer = Arc<dyn Fn(Operation, Resource<'_>) -> bool + Send + Sync>;

/// A request without a response yet. It does not keep the frame, since it can wait for minutes.
pub(super) struct Request {
    id: RequestId,
    preamble: Preamble,
    client: IpAddr,
    authorizer: Authorizer,
    exchange: Exchange,
}

impl StoredGroups {
    /// The API keys to pass to [`request`](Self::request), each with the versions to list in
    /// `ApiVersions`. They never change for one value, but a later release can add some.
    pub fn apis(&self) -> impl Iterator<Item = (i16, RangeInclusive<i16>)> + use<> {
        let has_topic_ids = self.has_topic_ids;
        dispatch::APIS.into_iter().filter_map(move |(key, versions)| {
            let versions = match key {
                ApiKey::ConsumerGroupHeartbeat | ApiKey::ConsumerGroupDescribe if has_topic_ids => {
                    versions
                }
                ApiKey::OffsetCommit | ApiKey::OffsetFetch if !has_topic_ids => {
                    *versions.start()..=OFFSETS_WITH_NAMES
                }
                ApiKey::JoinGroup
                | ApiKey::SyncGroup
                | ApiKey::Heartbeat
                | ApiKey::LeaveGroup
                | ApiKey::OffsetCommit
                | ApiKey::OffsetFetch
                | ApiKey::OffsetDelete
                | ApiKey::DeleteGroups
                | ApiKey::DescribeGroups
                | ApiKey::ListGroups => versions,
                _ => return None,
            };
            Some((key as i16, versions))
        })
    }

    /// Passes in a request: `frame` has its header and body, without the length before them.
    ///
    /// Each request gets one [`Respond`](StoredGroupsOutput::Respond) or
    /// [`Disconnect`](StoredGroupsOutput::Disconnect) with its `id`. A `JoinGroup` can wait for minutes,
    /// and later requests can overtake it. So, as in Kafka, pass in the next request of a connection only
    /// after the response. Limit the size of frames too, since [decoding](decode_request) amplifies it.
    ///
    /// A client that reconnects can leave a request behind, which would move an offset back or fence a
    /// static member. By its `connection`, such a [late request](dispatch::RequestOrder) is refused. Get it
    /// from [`RequestOrder::accept`](dispatch::RequestOrder::accept) when the socket is accepted. Keep one
    /// `RequestOrder` for all listeners of the broker, also if it has several `StoredGroups` or replaces one.
    ///
    /// `authorizer` returns whether the principal of this request may perform an operation. It is called
    /// for [the checks of Kafka](crate::wire::group#access-control), and kept until the response, or
    /// until the regular expressions of a heartbeat are resolved. A broker without ACLs passes
    /// `|_, _| true`.
    pub fn request(
        &mut self,
        id: RequestId,
        frame: Bytes,
        client: IpAddr,
        connection: &ConnectionOrder,
        authorizer: impl Fn(Operation, Resource<'_>) -> bool + Send + Sync + 'static,
        clock: &impl Clock,
    ) {
        self.warn_if_poll_is_overdue(clock.monotonic());
        if !self.open_ids.insert(id) {
            warn!(
                host_must = "give each open request an id of its own",
                request = id.0,
                "two open requests have one id, so a client can get the response of another"
            );
        }
        match self.decode(id, frame, client, connection, Arc::new(authorizer)) {
            Ok(request) => {
                self.last_id += 1;
                self.advance(self.last_id, request, clock);
            }
            Err(error) => {
                info!(%client, %error, "a request of the groups is malformed or not served");
                self.outputs.push_back(StoredGroupsOutput::Disconnect { request: id });
            }
        }
        self.drain(clock);
    }

    fn decode(
        &mut self,
        id: RequestId,
        frame: Bytes,
        client: IpAddr,
        connection: &ConnectionOrder,
        authorizer: Authorizer,
    ) -> Result<Request, WireError> {
        let preamble @ Preamble { api_key, api_version, .. } = Preamble::read(&frame)?;
        let unsupported = || WireError::UnsupportedApi { api_key };
        let (_, versions) = self.apis().find(|it| it.0 == api_key).ok_or_else(unsupported)?;
        if !versions.contains(&api_version) {
            let (first, last) = versions.into_inner();
            return Err(WireError::UnsupportedVersion {
                api_key,
                version: api_version,
                first,
                last,
            });
        }
        let (header, body) = decode_request(frame)?;
        let context =
            context(&header, client, &self.inputs.image, &authorizer).with_topic_regexes();
        let exchange =
            connection.begin(body, &context, || &mut self.order).map_err(|_| unsupported())?;
        Ok(Request { id, preamble, client, authorizer, exchange })
    }

    /// Starts the calls of a request, and responds if none has to wait.
    fn advance(&mut self, key: u64, mut request: Request, clock: &dyn Clock) {
        while let Some((call_id, call)) = request.exchange.next_call() {
            self.last_id += 1;
            let (id, env) = (RequestId(self.last_id), &mut self.inputs.env(clock));
            let reply = match call {
                Call::Group(call) => call.start_without_log(&mut self.shard, id, env),
                _ => Some(ErrorCode::NotCoordinator.into()),
            };
            match reply {
                Some(reply) => request.exchange.complete(call_id, reply),
                None => _ = self.calls.insert(id, (key, call_id)),
            }
        }
        if request.exchange.is_complete() {
            let output = self.response(request);
            self.outputs.push_back(output);
        } else {
            self.requests.insert(key, request);
        }
    }

    fn response(&self, request: Request) -> StoredGroupsOutput {
        let Request { id: request, preamble, client, authorizer, exchange } = request;
        let header = RequestHeader::default().with_request_api_version(preamble.api_version);
        let response =
            exchange.into_response(&context(&header, client, &self.inputs.image, &authorizer));
        let mut frame = BytesMut::new();
        match encode_response(preamble, &response, &mut frame) {
            Ok(()) => StoredGroupsOutput::Respond { request, frame: frame.freeze() },
            Err(error) => {
                warn!(%client, %error, "a response of the groups cannot be encoded");
                StoredGroupsOutput::Disconnect { request }
            }
        }
    }

    pub(super) fn complete_call(&mut self, call: RequestId, reply: Reply, clock: &dyn Clock) {
        let waiting = self.calls.remove(&call);
        debug_assert!(waiting.is_some(), "the coordinator responds once to each call");
        if let Some((key, call_id)) = waiting
            && let Some(mut request) = self.requests.remove(&key)
        {
            request.exchange.complete(call_id, reply);
            self.advance(key, request, clock);
        }
    }

    /// The coordinator asks for this before it responds to `call`, so its authorizer is still known.
    pub(super) fn start_resolution(
        &mut self,
        call: RequestId,
        group_id: Box<str>,
        regexes: Vec<Box<str>>,
        clock: &dyn Clock,
    ) {
        let request = self.calls.get(&call).and_then(|(key, _)| self.requests.get(key));
        let Some(authorizer) = request.map(|it| Arc::clone(&it.authorizer)) else {
            return self.shard.resolved(&group_id, None, &mut self.inputs.env(clock));
        };
        let allows = move |operation, resource: Resource<'_>| authorizer(operation, resource);
        self.regexes.resolver.start(
            group_id,
            regexes,
            self.inputs.image.clone(),
            allows,
            clock.timestamp(),
        );
    }
}

/// All groups are in one shard, and there is none for transactions.
fn context<'a>(
    header: &'a RequestHeader,
    client: IpAddr,
    image: &'a ClusterImage,
    authorizer: &'a Authorizer,
) -> Context<'a> {
    Context::new(header, client, image, 1, 0).with_authorizer(&**authorizer)
}
