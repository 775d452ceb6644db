//! Requests to the active controller. Kafka: `NodeToControllerChannelManager`.
//!
//! A controller serves each connection in order, so a slow forwarded request must not share a
//! connection with heartbeats or ISR changes. A request may be executed twice, if its response is
//! lost.

use super::connection::PeerConnection;
use crate::sync::lock;
use bytes::Bytes;
use kafka_coordination::kraft::message::Node;
use kafka_coordination::lifecycle::{
    DirectoryAssignment, Heartbeat, HeartbeatResponse, Registration,
};
use kafka_coordination::producer::ProducerIdBlock;
use kafka_coordination::wire::WireError;
use kafka_coordination::wire::cluster::{
    Call, ControllerConnection, Forwarded, Principal, forwarded_versions,
};
use kafka_coordination::wire::partition::alter_partition_request;
use kafka_coordination::{ErrorCode, partition};
use kafka_protocol::messages::{
    AlterPartitionRequest, AlterPartitionResponse, CreateTopicsRequest, CreateTopicsResponse,
};
use std::io;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{self, watch};
use tokio::time::{sleep, timeout};
use tracing::debug;

/// How long a request is retried, and how long one attempt may take.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
const RECONNECT_BACKOFF: Duration = Duration::from_millis(50);

type Channel = sync::Mutex<PeerConnection>;

/// The state of the controller quorum, as known from fetching the metadata log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QuorumState {
    /// The active controller.
    pub(crate) leader: Option<Node>,
    /// The leader's high watermark, once it is known.
    pub(crate) high_watermark: Option<i64>,
    pub(crate) kraft_version: i16,
    /// Why the last fetch failed, if it did.
    pub(crate) failure: Option<String>,
}

/// The client on whose behalf the broker creates topics.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ForwardedClient {
    /// `Type:name`.
    pub(crate) principal: Arc<str>,
    pub(crate) address: IpAddr,
    pub(crate) client_id: Option<String>,
}

/// The connections to whichever controller is active.
#[derive(Debug)]
pub(crate) struct Controller {
    pub(crate) quorum: watch::Sender<QuorumState>,
    /// The API versions of the controller that responded last.
    versions: Mutex<Option<ControllerConnection>>,
    lifecycle_channel: Channel,
    isr_channel: Channel,
    /// The channel for `AllocateProducerIds` and `AssignReplicasToDirs`.
    allocation_channel: Channel,
    admin_channel: Channel,
}

impl Controller {
    pub(crate) fn new(node: &crate::topics::Node) -> Self {
        let channel =
            || Channel::new(PeerConnection::new(&node.id.to_string(), &node.listeners.controller));
        Self {
            quorum: watch::Sender::default(),
            versions: Mutex::default(),
            lifecycle_channel: channel(),
            isr_channel: channel(),
            allocation_channel: channel(),
            admin_channel: channel(),
        }
    }

    /// The versions of an API that both this broker forwards and the controller supports.
    pub(crate) fn forwarded_versions(&self, api_key: i16) -> Option<RangeInclusive<i16>> {
        let broker_versions = forwarded_versions(api_key)?;
        match &*lock(&self.versions) {
            Some(versions) => versions.common_versions(api_key, broker_versions),
            None => Some(broker_versions),
        }
    }

    pub(crate) async fn register(
        &self,
        registration: &Registration,
        time_limit: Duration,
    ) -> Result<i64, ErrorCode> {
        self.call(
            &self.lifecycle_channel,
            time_limit,
            |encoder| encoder.register(registration),
            |it| it,
        )
        .await
    }

    pub(crate) async fn heartbeat(
        &self,
        heartbeat: &Heartbeat,
        time_limit: Duration,
    ) -> Result<HeartbeatResponse, ErrorCode> {
        self.call(
            &self.lifecycle_channel,
            time_limit,
            |encoder| encoder.heartbeat(heartbeat),
            |it| it,
        )
        .await
    }

    pub(crate) async fn alter_partition(
        &self,
        request: &partition::AlterPartitionRequest,
    ) -> Result<AlterPartitionResponse, ErrorCode> {
        let encode = |encoder: &mut ControllerConnection| {
            let version = encoder.version::<AlterPartitionRequest>(2..=3)?;
            encoder.request(version, alter_partition_request(request, version))
        };
        let check = |response: AlterPartitionResponse| {
            check_active_controller([response.error_code]).map(|()| response)
        };
        self.call(&self.isr_channel, CALL_TIMEOUT, encode, check).await
    }

    /// Sends `AssignReplicasToDirs`, and returns the assignments that failed.
    pub(crate) async fn assign_directories(
        &self,
        (broker_id, epoch): (i32, i64),
        assignments: &[DirectoryAssignment],
    ) -> Result<Vec<(DirectoryAssignment, ErrorCode)>, ErrorCode> {
        let encode = |encoder: &mut ControllerConnection| {
            encoder.assign_replicas_to_dirs(broker_id, epoch, assignments)
        };
        self.call(&self.allocation_channel, CALL_TIMEOUT, encode, |it| it).await
    }

    pub(crate) async fn allocate_producer_ids(
        &self,
        (broker_id, epoch): (i32, i64),
    ) -> Result<ProducerIdBlock, ErrorCode> {
        let encode =
            |encoder: &mut ControllerConnection| encoder.allocate_producer_ids(broker_id, epoch);
        self.call(&self.allocation_channel, CALL_TIMEOUT, encode, |it| it).await
    }

    /// Sends `CreateTopics` in an `Envelope` for a client, or else on the broker's own behalf.
    pub(crate) async fn create_topics(
        &self,
        request: &CreateTopicsRequest,
        client: Option<&ForwardedClient>,
    ) -> Result<CreateTopicsResponse, ErrorCode> {
        let check = |response: CreateTopicsResponse| {
            check_active_controller(response.topics.iter().map(|topic| topic.error_code))
                .map(|()| response)
        };
        let Some(ForwardedClient { principal, address, client_id }) = client else {
            let encode = |encoder: &mut ControllerConnection| encoder.create_topics(request);
            return self.call(&self.admin_channel, CALL_TIMEOUT, encode, check).await;
        };
        let encode = |encoder: &mut ControllerConnection| {
            let (client_id, principal) = (client_id.as_deref(), encode_principal(principal));
            encoder.forward_create_topics(request.clone(), client_id, principal, *address)
        };
        self.call(&self.admin_channel, CALL_TIMEOUT, encode, |it| it.and_then(check)).await
    }

    /// Forwards a client's request, and returns the response with its header.
    pub(crate) async fn forward(
        &self,
        request: &Bytes,
        principal: &str,
        client: IpAddr,
    ) -> Result<Bytes, ErrorCode> {
        let encode = |encoder: &mut ControllerConnection| {
            encoder.forward(request.clone(), encode_principal(principal), client)
        };
        let check = |forwarded| match forwarded {
            Forwarded::Response(response) => Ok(response),
            Forwarded::NotController => Err(ErrorCode::NotController),
            Forwarded::Failed(error) => Err(error),
            _ => Err(ErrorCode::UnsupportedVersion),
        };
        self.call(&self.admin_channel, CALL_TIMEOUT, encode, check).await
    }

    /// Retries a request until the active controller has responded, for at most `time_limit`.
    async fn call<T, U>(
        &self,
        channel: &Channel,
        time_limit: Duration,
        encode: impl Fn(&mut ControllerConnection) -> Result<Call<T>, WireError>,
        check: impl Fn(T) -> Result<U, ErrorCode>,
    ) -> Result<U, ErrorCode> {
        let attempts = async {
            let mut connection = channel.lock().await;
            loop {
                let leader = self.leader_other_than(None).await;
                // The quorum elects a new leader long before a request to a hung controller times
                // out.
                let sent = tokio::select! {
                    sent = self.send(&mut connection, &leader, &encode, &check) => sent,
                    _ = self.leader_other_than(Some(&leader)) => continue,
                };
                match sent {
                    Ok(Err(ErrorCode::NotController)) => {}
                    Ok(result) => return result,
                    Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                        return Err(ErrorCode::UnsupportedVersion);
                    }
                    Err(error) => debug!(controller = leader.id, "a request failed: {error}"),
                }
                sleep(RECONNECT_BACKOFF).await;
            }
        };
        timeout(time_limit, attempts).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }

    async fn send<T, U>(
        &self,
        connection: &mut PeerConnection,
        to: &Node,
        encode: impl Fn(&mut ControllerConnection) -> Result<Call<T>, WireError>,
        check: impl Fn(T) -> Result<U, ErrorCode>,
    ) -> io::Result<Result<U, ErrorCode>> {
        let mut open = connection.checkout((to.host.as_str(), to.port), REQUEST_TIMEOUT).await?;
        let call = encode(&mut open.encoder);
        let result = check(timeout(REQUEST_TIMEOUT, open.send(call)).await??);
        *lock(&self.versions) = Some(open.encoder.clone());
        if open.route.keep_after(matches!(result, Err(ErrorCode::NotController)), Instant::now()) {
            connection.checkin(open);
        }
        Ok(result)
    }

    async fn leader_other_than(&self, known_leader: Option<&Node>) -> Node {
        let mut quorum = self.quorum.subscribe();
        loop {
            let leader = quorum.borrow_and_update().leader.clone();
            if let Some(leader) = leader.filter(|leader| Some(leader) != known_leader) {
                return leader;
            }
            let _sender_is_in_self = quorum.changed().await;
        }
    }
}

/// Serializes a principal of the form `Type:name`.
fn encode_principal(principal: &str) -> Bytes {
    let (principal_type, name) = principal.split_once(':').unwrap_or(("User", principal));
    Principal { principal_type, name, is_token_authenticated: false }.encode()
}

/// Fails if any of the errors of a response is `NOT_CONTROLLER`.
fn check_active_controller(errors: impl IntoIterator<Item = i16>) -> Result<(), ErrorCode> {
    let error = ErrorCode::NotController;
    if errors.into_iter().any(|code| code == error.code()) { Err(error) } else { Ok(()) }
}
