//! The task that sends the requests of one coordinator's plugin to the leader of its partition.

use super::plugin::{Request, RequestKind, Response, RoundError, TopicPlugin};
use super::records::Fence;
use super::topic::{Partition, TopicState};
use crate::coordinator::StallPoint;
use crate::coordinator::groups::GroupShardState;
use crate::coordinator::runtime::CoordinatorContext;
use crate::internal::{DESCRIPTIONS_TOPIC, OFFSETS_TOPIC};
use crate::peers::PeerConnection;
use crate::random::SystemRandom;
use crate::storage::Priority;
use crate::topics::MetadataCache;
use bytes::Bytes;
use kafka_coordination::broker::GroupShard;
use kafka_coordination::group::GroupEnv;
use kafka_coordination::metadata::{ClusterImage, MetadataImage as _, TopicView};
use kafka_coordination::{Clock, ErrorCode, Monotonic, SystemClock, TopicId};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, ProduceRequest};
use kafka_protocol::protocol::StrBytes;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::debug;
use uuid::Uuid;

/// How long the leader may wait for replication, and how long its response may take.
const REPLICATION_TIMEOUT_MS: i32 = 4_000;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The backoff after a failed round. It doubles, up to a lower limit while a call waits.
const MIN_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const MAX_CALL_BACKOFF: Duration = Duration::from_secs(1);

const REPLAY_BYTES: i32 = 1 << 20;
const EARLIEST_TIMESTAMP: i64 = -2;
const LATEST_TIMESTAMP: i64 = -1;
const TOPIC_NAME: StrBytes = StrBytes::from_static_str(DESCRIPTIONS_TOPIC);

type Context = Arc<CoordinatorContext<GroupShardState>>;

/// The plugin of one coordinator, under the coordinator's lock.
#[derive(Debug)]
pub(crate) struct Descriptions {
    plugin: TopicPlugin,
    partition_index: i32,
    /// Wakes the task, and ends it when it is dropped.
    wakeup: watch::Sender<Option<Partition>>,
}

impl Descriptions {
    /// Creates the plugin for a partition of `__consumer_offsets` that this broker leads in `image`.
    pub(crate) fn new(
        image: &ClusterImage,
        partition_index: i32,
        leader_epoch: i32,
        stall: Option<StallPoint>,
    ) -> Self {
        let offsets_topic = image.topic_by_name(OFFSETS_TOPIC);
        let offsets_topic_id = offsets_topic.map_or(TopicId::from_u128(0), TopicView::id);
        let write_id = SystemRandom::new().next_u64();
        let topic = TopicState::of(image, partition_index);
        let fence = Fence { offsets_topic_id, leader_epoch, write_id };
        let wakeup = watch::Sender::new(topic.partition);
        Self { plugin: TopicPlugin::new(fence, topic, stall), partition_index, wakeup }
    }

    /// Takes the state of the topic from an image in which this broker is still the coordinator.
    pub(crate) fn set_image(&mut self, image: &ClusterImage) {
        self.plugin.set_topic(TopicState::of(image, self.partition_index));
        self.wakeup.send_replace(self.plugin.partition());
    }

    /// See [`TopicPlugin::exchange`].
    pub(crate) fn exchange(&mut self, shard: &mut GroupShard, env: &mut GroupEnv<'_>) -> bool {
        let has_changed = self.plugin.exchange(shard, env);
        self.wakeup.send_if_modified(|_| has_changed)
    }
}

/// Runs until the coordinator resigns. Returns at once on a single node.
pub(in crate::coordinator) async fn run(context: Context, cache: Arc<MetadataCache>) {
    send_requests(context, cache).await;
}

async fn send_requests(context: Context, cache: Arc<MetadataCache>) -> Option<Infallible> {
    let mut wakeup = context.with(|it| Some(it.descriptions.as_ref()?.wakeup.subscribe()))??;
    let (clock, mut connection, mut backoff) = (context.clock, None, MIN_BACKOFF);
    loop {
        wakeup.mark_unchanged();
        let (request, deadline) = update(&context, |plugin| {
            plugin.expire(clock.monotonic());
            (plugin.next_request(clock.timestamp()), plugin.next_deadline())
        })?;
        let Some(request) = request else {
            // Calls are rare, and a broker has many coordinators.
            (connection, backoff) = (None, MIN_BACKOFF);
            let _ = timeout(time_until(deadline, clock), wakeup.changed()).await;
            continue;
        };
        let connection = connection
            .get_or_insert_with(|| PeerConnection::to_brokers(&cache.node, "descriptions"));
        let response = tokio::select! {
            response = send(connection, &cache, &request) => response,
            _ = wakeup.wait_for(|it| *it != Some(request.partition)) => {
                Err(RoundError::Code(ErrorCode::NotLeaderOrFollower))
            }
            () = sleep(time_until(deadline, clock)) => {
                Err(RoundError::Code(ErrorCode::RequestTimedOut))
            }
        };
        if let Err(error) = &response {
            let partition = request.partition.index;
            debug!(topic = DESCRIPTIONS_TOPIC, partition, "request failed: {error}");
        }
        let (is_ok, deadline) =
            update(&context, |it| (it.handle_response(&request, response), it.next_deadline()))?;
        if !is_ok {
            let delay = if deadline.is_some() { backoff.min(MAX_CALL_BACKOFF) } else { backoff };
            backoff = (2 * backoff).min(MAX_BACKOFF);
            // A new call or a new leader ends the backoff early.
            sleep(MIN_BACKOFF).await;
            let _ = timeout(delay.saturating_sub(MIN_BACKOFF), wakeup.changed()).await;
        }
    }
}

/// Runs `call`, and passes its results to the shard. Returns `None` if the coordinator has resigned.
fn update<T>(context: &Context, call: impl FnOnce(&mut TopicPlugin) -> T) -> Option<T> {
    let mut result = None;
    context.update(Priority::Cleanup, |state| {
        result = state.descriptions.as_mut().map(|it| call(&mut it.plugin));
    });
    result
}

fn time_until(deadline: Option<Monotonic>, clock: SystemClock) -> Duration {
    let ms = deadline.map(|at| at.millis_since(clock.monotonic()).max(0).unsigned_abs());
    ms.map_or(Duration::MAX, Duration::from_millis)
}

/// The connection to the leader of a partition.
struct Leader<'a> {
    connection: &'a mut PeerConnection,
    address: (&'a str, u16),
    partition: Partition,
}

async fn send(
    connection: &mut PeerConnection,
    cache: &MetadataCache,
    &Request { partition, ref kind }: &Request,
) -> Result<Response, RoundError> {
    let (host, port) = {
        let topics = cache.topics();
        let node = partition.leader.and_then(|id| topics.broker_endpoint(&cache.node.listener, id));
        let node = node.ok_or(RoundError::Code(ErrorCode::LeaderNotAvailable))?;
        (node.host.to_owned(), node.port)
    };
    let leader = Leader { connection, address: (&host, port), partition };
    match kind {
        RequestKind::StartOffset => leader.list_offset(EARLIEST_TIMESTAMP).await,
        RequestKind::EndOffset => leader.list_offset(LATEST_TIMESTAMP).await,
        RequestKind::Replay(offset) => leader.fetch(*offset, REPLAY_BYTES).await,
        // A response has at least one whole batch.
        RequestKind::Read(offset) => leader.fetch(*offset, 1).await,
        RequestKind::Write(batch) => leader.produce(batch.clone()).await,
    }
}

impl Leader<'_> {
    async fn list_offset(self, timestamp: i64) -> Result<Response, RoundError> {
        let partition = ListOffsetsPartition::default()
            .with_partition_index(self.partition.index)
            .with_current_leader_epoch(self.partition.leader_epoch)
            .with_timestamp(timestamp);
        let topic = ListOffsetsTopic::default().with_name(TOPIC_NAME.into());
        let request = ListOffsetsRequest::default()
            .with_replica_id((-1).into())
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        let call = self.connection.call(self.address, 5..=7, REQUEST_TIMEOUT, |_| request);
        let partitions = call.await?.0.topics.into_iter().flat_map(|topic| topic.partitions);
        let partition = only_partition(partitions, |it| it.error_code)?;
        Ok(Response { offset: partition.offset, ..Response::default() })
    }

    async fn fetch(self, offset: i64, max_bytes: i32) -> Result<Response, RoundError> {
        let partition = FetchPartition::default()
            .with_partition(self.partition.index)
            .with_current_leader_epoch(self.partition.leader_epoch)
            .with_fetch_offset(offset)
            .with_partition_max_bytes(max_bytes);
        let topic = FetchTopic::default().with_topic_id(self.topic_id());
        let request =
            FetchRequest::default().with_topics(vec![topic.with_partitions(vec![partition])]);
        let call = self.connection.call(self.address, 13..=13, REQUEST_TIMEOUT, |_| request);
        let partitions = call.await?.0.responses.into_iter().flat_map(|topic| topic.partitions);
        let partition = only_partition(partitions, |it| it.error_code)?;
        let batches = partition.records.unwrap_or_default();
        Ok(Response { offset: partition.high_watermark, batches })
    }

    async fn produce(self, batch: Bytes) -> Result<Response, RoundError> {
        let partition = PartitionProduceData::default()
            .with_index(self.partition.index)
            .with_records(Some(batch));
        // From version 13 on the request has the topic id in place of the name.
        let topic = TopicProduceData::default()
            .with_name(TOPIC_NAME.into())
            .with_topic_id(self.topic_id())
            .with_partition_data(vec![partition]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(REPLICATION_TIMEOUT_MS)
            .with_topic_data(vec![topic]);
        let call = self.connection.call(self.address, 9..=13, REQUEST_TIMEOUT, |_| request);
        let partitions = call.await?.0.responses.into_iter().flat_map(|it| it.partition_responses);
        only_partition(partitions, |it| it.error_code).map(|_| Response::default())
    }

    const fn topic_id(&self) -> Uuid {
        Uuid::from_u128(self.partition.topic_id.as_u128())
    }
}

/// Returns the partition of a response, unless it has an error. A throttled fetch has no partition.
fn only_partition<P>(
    mut partitions: impl Iterator<Item = P>,
    error_code: impl Fn(&P) -> i16,
) -> Result<P, RoundError> {
    let unknown = ErrorCode::UnknownServerError;
    let partition = partitions.next().ok_or(RoundError::Code(unknown))?;
    match ErrorCode::from_code(error_code(&partition)).unwrap_or(unknown) {
        ErrorCode::None => Ok(partition),
        code => Err(RoundError::Code(code)),
    }
}
