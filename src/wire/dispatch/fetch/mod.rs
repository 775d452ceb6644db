//! `Fetch`: the request, its passes over the partitions, and when it is ready.

mod read;
mod response;
mod sessions;
mod sizes;

pub use read::{BatchRead, FetchCall};
pub use response::FetchOutcome;
pub use sessions::FetchSessions;
pub use sizes::AvailableBytes;

use alloc::vec::Vec;
use bytes::Bytes;
use core::mem;
use kafka_protocol::messages::FetchRequest;

use super::{Context, Operation, Resource};
#[cfg(feature = "cluster")]
use crate::broker::FetchOrigin;
use crate::broker::IsolationLevel;
use crate::error_code::ErrorCode;
use crate::fetch::{self, FetchContext, FetcherKind, PartitionRead};
use crate::metadata::TopicView;
use crate::sort::sort_by_key;
use crate::time::Monotonic;
use crate::topic::TopicName;
use crate::wire::Preamble;
use crate::wire::fetch::{FetchSender, replica_id, with_request};
use read::{PartitionState, Progress, failed_read};
use sizes::Sizes;

/// The state of one in-flight `Fetch` request: Kafka's `handleFetchRequest`, `readFromLog` and
/// `DelayedFetch`. The host reads stored batches and keeps time.
///
/// A fetch makes *passes* over its partitions until it is [ready](Self::is_ready). In a pass the
/// host takes each [`FetchCall`], [starts](Self::start) it on the partition's log, and says how many
/// bytes are [available](Self::available). Once these suffice, it makes each
/// [read](Self::next_read), and [completes](Self::complete) it. So a fetch that waits reads nothing,
/// and no byte is read twice. The exchange borrows nothing between these steps, so the reads may be
/// asynchronous and concurrent, and each log may have its own lock.
///
/// ```
/// use kafka_coordination::broker::{LogValidator, PartitionLog};
/// use kafka_coordination::metadata::{ClusterImage, ImageDelta};
/// use kafka_coordination::producer::{BatchHeader, encode_records};
/// use kafka_coordination::wire::bytes::Bytes;
/// use kafka_coordination::wire::dispatch::{AvailableBytes, Context, FetchExchange, FetchSessions};
/// use kafka_coordination::wire::kafka_protocol::messages::RequestKind;
/// use kafka_coordination::wire::{decode_fetch_response, decode_request};
/// use kafka_coordination::{
///     Clock, ErrorCode, ManualClock, SeededRandom, Timestamp, TopicId, TopicPartition,
/// };
/// use std::collections::BTreeMap;
///
/// // The broker leads orders-0, which has one batch. It stores batches by their last offset.
/// let (mut image, mut delta) = (ClusterImage::new(), ImageDelta::new(1));
/// let orders = TopicId::from_u128(1);
/// delta.create_topic(orders, "orders").add_partition(orders, 0, &[1]);
/// image.apply(&delta)?;
/// let mut log = PartitionLog::new(TopicPartition::new("orders", 0), <_>::default());
/// log.set_leader_epoch(Some(0));
/// let (time, mut stored) = (Timestamp::from_millis(1_700_000_000_000), BTreeMap::new());
/// let records = encode_records(BatchHeader::new(time), [(&b"key"[..], None)])?;
/// let mut connection = kafka_coordination::producer::ProducerConnection::new();
/// let mut request = connection.begin_request(13)?;
/// let checked = request.check(orders, Some("orders"), 0, records.clone())?;
/// let client = checked.validate(&LogValidator::default(), time, &mut |_, _| None)?;
/// log.append(&(&client).into(), client.attempt(), None, time, |batch| {
///     stored.insert(batch.offsets().end - 1, Bytes::from(batch.parts().concat()));
///     Ok(())
/// })?;
/// log.advance_high_watermark(1);
/// let logs = BTreeMap::from([(log.partition().clone(), (log, stored))]);
/// let (sessions, random) = (&mut FetchSessions::default(), &mut SeededRandom::new(7));
/// let mut clock = ManualClock::new(time);
///
/// // Fetch (1) version 4: orders-0 from offset 0. Wait up to 500 ms for 4,096 bytes.
/// let frame = b"\0\x01\0\x04\0\0\0\x07\xff\xff\xff\xff\xff\xff\0\0\x01\xf4\0\0\x10\0\
///     \0\x10\0\0\0\0\0\0\x01\0\x06orders\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\x10\0\0";
/// let (header, request) = decode_request(Bytes::from_static(frame))?;
/// let RequestKind::Fetch(request) = request else { return Err("another API".into()) };
/// let context = Context::new(&header, [127, 0, 0, 1].into(), &image, 1, 1);
///
/// let mut fetch = FetchExchange::new(&request, 0, &context, sessions, clock.monotonic());
/// loop {
///     while let Some(call) = fetch.next_call() {
///         let Some((log, stored)) = logs.get(call.partition()) else {
///             fetch.fail(&call, ErrorCode::NotLeaderOrFollower);
///             continue;
///         };
///         if let Some(read) = fetch.start(&call, log) {
///             let mut sizes = stored.range(read.offsets).map(|(_, batch)| batch.len());
///             let first_batch = sizes.next().unwrap_or(0);
///             let total = first_batch + sizes.sum::<usize>();
///             fetch.available(&call, log, AvailableBytes { first_batch, total });
///         }
///     }
///     // A host that awaits its storage collects these reads, and starts them together.
///     while let Some((call, read)) = fetch.next_read(clock.monotonic()) {
///         let (log, stored) = &logs[call.partition()];
///         // The exchange takes only the batches that the response may contain.
///         fetch.complete(&call, log, stored.range(read.offsets).map(|(_, batch)| batch.clone()));
///     }
///     if fetch.is_ready(clock.monotonic()) {
///         break;
///     }
///     // A real broker waits until a log has changed, at most until the deadline.
///     clock.advance(fetch.deadline().millis_since(clock.monotonic()));
///     fetch.read_again(&context, sessions);
/// }
/// let buffers = fetch.finish(&context, sessions, random, 0, clock.monotonic()).encode()?;
///
/// let (_, response) = decode_fetch_response(buffers.concat().into(), 4)?;
/// let partition = &response.responses[0].partitions[0];
/// assert_eq!(partition.records.as_ref().map(Bytes::len), Some(records.len()));
/// assert_eq!((partition.high_watermark, clock.monotonic().as_millis()), (1, 500));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// In a cluster, `start_replicated` replaces `start`, and `end_pass_replicated` follows each pass.
///
/// Dropping the exchange loses nothing: the next response of its session reports what this one
/// would have.
#[derive(Debug)]
#[must_use = "the client waits for the response"]
#[doc(alias = "DelayedFetch")]
pub struct FetchExchange {
    request: Preamble,
    session: FetchContext,
    sender: Sender,
    began_with_authorizer: bool,
    isolation: IsolationLevel,
    #[cfg(feature = "cluster")]
    origin: FetchOrigin,
    request_max_bytes: usize,
    broker_max_bytes: usize,
    min_bytes: usize,
    deadline: Monotonic,
    /// Whether a pass has found a reason to respond before the deadline.
    is_satisfied: bool,
    /// Whether the records have been counted against the replication throttle.
    #[cfg(all(feature = "access", feature = "cluster"))]
    is_recorded: bool,
    /// The id of the first pass, which identifies the fetch.
    first_pass: u64,
    /// The number of partitions that the first pass has rejected.
    first_rejected: usize,

    pass: u64,
    /// The partitions of this pass in response order: those to read, then the rejected ones.
    partitions: Vec<PartitionState>,
    /// For each of `partitions`, what the session needs to know of its result.
    reads: Vec<PartitionRead>,
    /// The records of all partitions.
    buffers: Vec<Bytes>,
    record_bytes: usize,
    next_index: usize,
    pending_calls: usize,
    sizes: Sizes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    Consumer,
    Follower,
    /// A request with a replica id, from a client without `CLUSTER_ACTION`.
    DeniedFollower,
}

impl Sender {
    /// Looks up a topic of the fetch. `name` is `None` for an unknown topic id. Authorization comes
    /// first, so that a denied client does not learn whether the topic exists.
    fn find_topic<'a>(
        self,
        name: Option<&TopicName>,
        context: &Context<'a>,
    ) -> Result<TopicView<'a>, ErrorCode> {
        match name {
            _ if self == Self::DeniedFollower => Err(ErrorCode::TopicAuthorizationFailed),
            None => Err(ErrorCode::UnknownTopicId),
            Some(name) => {
                if self == Self::Consumer {
                    context.authorize(Operation::Read, Resource::Topic(name))?;
                }
                context.image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)
            }
        }
    }
}

impl FetchExchange {
    /// The default of Kafka's `fetch.max.bytes`: 55 MiB.
    pub const DEFAULT_MAX_BYTES: usize = 55 << 20;

    /// Applies a request to its session, and begins the first pass. `principal` identifies the
    /// client for the [limit](crate::fetch::CacheConfig::with_principal_sessions_max) on its
    /// sessions; without that limit pass 0.
    ///
    /// Take the image of `context` while `sessions` is locked, here and in
    /// [`read_again`](Self::read_again). A pass with an older image would miss a
    /// [marked](FetchSessions::mark) change of metadata.
    ///
    /// A consumer needs `READ` on each topic, and a follower `CLUSTER_ACTION` on the cluster. Each
    /// request of a session authorizes all its topics, so that a removed ACL also takes effect for
    /// idle partitions.
    ///
    /// O(partitions in the request + partitions to read). With an authorizer also O(topics of the
    /// session).
    ///
    /// Deviation: a request with a replica id but without `CLUSTER_ACTION` counts as a consumer's.
    /// Kafka gives it a follower's privilege in the eviction of sessions, and exempts it from
    /// quotas. A topic name that is too long to be valid fails the request with `INVALID_REQUEST`,
    /// since a session stores its names.
    pub fn new(
        request: &FetchRequest,
        principal: u64,
        context: &Context<'_>,
        sessions: &mut FetchSessions,
        now: Monotonic,
    ) -> Self {
        let (header, version) = (context.header, context.version());
        let sender = match replica_id(request, version) {
            ..0 => Sender::Consumer,
            _ if context.authorize(Operation::ClusterAction, Resource::Cluster).is_ok() => {
                Sender::Follower
            }
            _ => Sender::DeniedFollower,
        };
        #[cfg(feature = "cluster")]
        let origin = crate::wire::partition::fetch_origin(request, version);
        #[cfg(feature = "cluster")]
        let profile = origin.profile();
        #[cfg(not(feature = "cluster"))]
        let profile = 0;
        let session = with_request(request, version, FetchSender { profile, principal }, |it| {
            begin_session(it, sender, context, sessions, now)
        });
        let at_least_zero = |bytes: i32| usize::try_from(bytes).unwrap_or(0);
        let mut fetch = Self {
            request: Preamble {
                api_key: header.request_api_key,
                api_version: version,
                correlation_id: header.correlation_id,
            },
            session,
            sender,
            began_with_authorizer: context.has_authorizer(),
            isolation: IsolationLevel::from_id(request.isolation_level),
            #[cfg(feature = "cluster")]
            origin,
            request_max_bytes: at_least_zero(request.max_bytes),
            broker_max_bytes: Self::DEFAULT_MAX_BYTES,
            min_bytes: at_least_zero(request.min_bytes),
            deadline: now.saturating_add(request.max_wait_ms.max(0).into()),
            is_satisfied: false,
            #[cfg(all(feature = "access", feature = "cluster"))]
            is_recorded: false,
            first_pass: 0,
            first_rejected: 0,
            pass: 0,
            partitions: mem::take(&mut sessions.spare_partitions),
            reads: mem::take(&mut sessions.spare_reads),
            buffers: Vec::new(),
            record_bytes: 0,
            next_index: 0,
            pending_calls: 0,
            sizes: Sizes::default(),
        };
        fetch.first_rejected = fetch.begin_pass(context, sessions);
        fetch.first_pass = fetch.pass;
        fetch
    }

    /// Sets the broker's limit on the record bytes of the response: `fetch.max.bytes`, or less for
    /// a client with a quota. It replaces the [default](Self::DEFAULT_MAX_BYTES), and lowers the
    /// request's `max_bytes` and `min_bytes`. Call it before the calls of a pass.
    pub const fn set_max_bytes(&mut self, max_bytes: usize) {
        self.broker_max_bytes = max_bytes;
    }

    /// Whether the request is from an authorized follower. Client quotas do not apply to it.
    pub fn is_from_follower(&self) -> bool {
        self.sender == Sender::Follower
    }

    /// The number of partitions in this pass, to which its cost is proportional.
    pub const fn partition_count(&self) -> usize {
        self.partitions.len()
    }

    /// When the request's `max_wait_ms` ends.
    pub const fn deadline(&self) -> Monotonic {
        self.deadline
    }

    /// Whether to [finish](Self::finish) the fetch. It is ready once all calls and
    /// [reads](Self::next_read) of the pass are answered, and one of these holds. O(1).
    ///
    /// - The deadline is reached, or `min_bytes` are available.
    /// - A read has an error, a diverging epoch or a preferred read replica.
    /// - A byte limit or the end of a segment has kept a batch out.
    /// - No partition can be read. Apart from that, partitions that were unknown or denied from the
    ///   start do not end the wait.
    /// - The session is gone, or has accepted a later request.
    ///
    /// Deviation: Kafka counts a partition that has reached its limit as `partition_max_bytes`, and
    /// waits if the sum is below `min_bytes`, unless the fetch offset is in an older segment. It
    /// also lets the fetch of a closed session wait.
    pub fn is_ready(&self, now: Monotonic) -> bool {
        self.pending_calls == 0
            && !self.sizes.has_reads()
            && (self.is_satisfied || self.has_min_bytes() || now >= self.deadline)
    }

    /// Begins the next pass, after a change or at the deadline. It replaces the results of the last
    /// pass, whose calls are ignored from now on. O(partitions to read).
    ///
    /// `context` needs the [authorizer](Context::with_authorizer) that the fetch began with.
    pub fn read_again(&mut self, context: &Context<'_>, sessions: &mut FetchSessions) {
        #[cfg(feature = "cluster")]
        self.origin.delay();
        let context = &context.for_later_step(self.began_with_authorizer);
        let rejected = self.begin_pass(context, sessions);
        self.is_satisfied |=
            rejected > self.first_rejected || sessions.cache.is_stale(&self.session);
    }

    /// Lists the partitions of a new pass. Returns how many are rejected without a read.
    fn begin_pass(&mut self, context: &Context<'_>, sessions: &mut FetchSessions) -> usize {
        self.pass = sessions.begin_pass();
        self.partitions.clear();
        self.reads.clear();
        self.buffers.clear();
        self.sizes = Sizes::default();
        let visit = sessions.cache.visit(&self.session);
        let capacity = visit.size_hint().1.unwrap_or(0);
        self.partitions.reserve(capacity);
        self.reads.reserve(capacity);

        let (mut rejected, mut last_topic) = (Vec::new(), None);
        for visited in visit {
            let topic = match last_topic {
                Some((name, topic)) if name == visited.topic => topic,
                _ => self.sender.find_topic(visited.topic, context),
            };
            last_topic = Some((visited.topic, topic));
            match topic {
                Ok(topic) if (0..topic.partition_count()).contains(&visited.partition) => {
                    let progress = Progress::Waiting(topic.id());
                    self.partitions.push(PartitionState::new(visited, progress));
                    // This error stays if the call gets no answer.
                    let version = self.request.api_version;
                    self.reads.push(failed_read(
                        visited.slot,
                        ErrorCode::KafkaStorageError,
                        version,
                    ));
                }
                Ok(_) => rejected.push((visited, ErrorCode::UnknownTopicOrPartition)),
                Err(error) => rejected.push((visited, error)),
            }
        }
        (self.record_bytes, self.next_index, self.pending_calls) = (0, 0, self.partitions.len());
        if self.sender == Sender::Consumer {
            sort_by_key(&mut rejected, |(_, error)| *error != ErrorCode::UnknownTopicId);
        }
        for &(visited, error) in &rejected {
            // Kafka gives these an empty list of aborted transactions, and a failed read none.
            let mut state = PartitionState::new(visited, Progress::Answered);
            state.aborted_transactions = Some(Vec::new());
            self.partitions.push(state);
            self.reads
                .push(PartitionRead::failed(visited.slot, error).with_aborted_transactions(0));
        }
        // An idle session has no partitions in the pass, and must wait. A partition with an error
        // is in every pass.
        self.is_satisfied |= rejected.len() >= self.session.partition_count();
        rejected.len()
    }

    fn max_bytes(&self) -> usize {
        self.request_max_bytes.min(self.broker_max_bytes)
    }

    fn min_bytes(&self) -> usize {
        self.min_bytes.min(self.max_bytes())
    }

    fn has_min_bytes(&self) -> bool {
        self.record_bytes >= self.min_bytes()
    }
}

fn begin_session(
    request: &fetch::FetchRequest<'_>,
    sender: Sender,
    context: &Context<'_>,
    sessions: &mut FetchSessions,
    now: Monotonic,
) -> FetchContext {
    if request.topics.iter().any(|topic| topic.name.len() > TopicName::MAX_LEN) {
        return FetchContext::rejected(request.version, ErrorCode::InvalidRequest);
    }
    let fetcher =
        if sender == Sender::Follower { FetcherKind::Follower } else { FetcherKind::Consumer };
    let request = fetch::FetchRequest { fetcher, ..*request };
    let session = sessions.cache.begin(&request, &|id| context.topic_name(id), now);
    if session.error() == ErrorCode::None {
        sessions.wake_session(request.metadata.session_id);
    }
    if sender != Sender::Follower && context.has_authorizer() {
        let is_denied = |topic: &str| sender == Sender::DeniedFollower || !context.may_read(topic);
        sessions.cache.mark_session_if_any(&session, is_denied);
    }
    session
}
