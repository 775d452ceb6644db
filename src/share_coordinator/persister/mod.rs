//! Routes, merges and retries the calls to share coordinators.

use alloc::collections::btree_map::Entry;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Write as _;

use crate::codec::MAX_STRING_LEN;
use crate::error_code::ErrorCode;
use crate::events::{debug, info};
use crate::request_id::RequestId;
use crate::share_state::{
    SharePartitionKey, ShareState, ShareStateCall, ShareStateOperation, ShareStateRequest,
    ShareStateResponse, ShareStateResult,
};
use crate::time::Monotonic;
use crate::topic::TopicIdPartition;

/// How long a request waits for its response.
const REQUEST_TIMEOUT_MS: i64 = 30_000;
/// How long after its start a call may still be sent.
const RETRY_TIMEOUT_MS: i64 = 30_000;
const MIN_BACKOFF_MS: i64 = 100;
const MAX_BACKOFF_MS: i64 = 2_000;
/// The limit on the [size](call_bytes) of the pending calls of one operation.
const MAX_PENDING_BYTES: usize = 64 << 20;
/// About the memory of one partition of a pending call.
const PART_BYTES: usize = 256;

/// An action for the host of a [`Persister`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[must_use]
#[allow(clippy::exhaustive_enums, reason = "a host must execute every variant")]
pub enum PersisterOutput<T> {
    /// Send this request once, and [report](Persister::response) its response. Do not send it later
    /// than 30 seconds from now: a late request can destroy newer state.
    Send {
        /// The id with which to report the response.
        id: RequestId,
        /// The receiver, which may be this broker.
        broker: i32,
        /// The request.
        request: ShareStateRequest,
    },
    /// Pass this result to the maker of the call.
    Completed {
        /// As passed to [`Persister::call`].
        caller: T,
        /// The result.
        result: ShareStateResult,
    },
}

/// The client with which one broker's group coordinators and share partitions call the share
/// coordinators. `T` is the host's way back to a caller. Kafka: `PersisterStateManager`.
///
/// Each partition of a call is routed and retried on its own, for 30 seconds. One request is in
/// flight for each broker, operation and group; the calls that queue up behind it share the next
/// request. Every call completes once, within a minute. A read waits for the earlier writes of its
/// share partition.
///
/// Pending initializations are limited to 64 MiB, and so are pending summaries. A partition counts as
/// 256 bytes plus its group id, so that is about 250,000 partitions. A call that does not fit
/// completes at once with `COORDINATOR_NOT_AVAILABLE`. Neither limit affects other calls: deletions
/// always work, and `ShareManagerConfig::max_pending_calls` limits the reads and writes.
///
/// Deviation: the backoff doubles from 100 ms to 2 s. Kafka's doubles from 2 s to 16 s, which delays
/// acknowledgements after each move of a coordinator. Kafka has no limit on pending calls.
#[doc(alias = "PersisterStateManager")]
#[derive(Debug)]
pub struct Persister<T> {
    calls: BTreeMap<u64, PendingCall<T>>,
    /// The size of `calls`, by operation.
    pending_bytes: BTreeMap<ShareStateOperation, usize>,
    /// The last id of a call or a request.
    last_id: u64,
    /// The parts that are to be routed, and when.
    due: BTreeSet<(Monotonic, Part)>,
    /// The oldest request comes first.
    in_flight: BTreeMap<RequestId, InFlight>,
    /// The parts that wait, for each route that has a request in flight.
    queues: BTreeMap<Route, Vec<Part>>,
    /// The unfinished parts of writes.
    writes: BTreeSet<(SharePartitionKey, Part)>,
    outputs: VecDeque<PersisterOutput<T>>,
    /// The buffer for the key that is being routed.
    key: String,
}

/// One partition of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Part {
    call: u64,
    index: usize,
}

#[derive(Debug)]
struct PendingCall<T> {
    caller: T,
    call: ShareStateCall,
    deadline: Monotonic,
    /// One for each partition.
    attempts: Vec<Attempts>,
    unfinished: usize,
}

#[derive(Clone, Debug)]
struct Attempts {
    last_result: Result<ShareState, ErrorCode>,
    backoff_ms: i64,
}

/// What the parts of one request have in common.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    broker: i32,
    operation: ShareStateOperation,
    group_id: Arc<str>,
}

#[derive(Debug)]
struct InFlight {
    route: Route,
    deadline: Monotonic,
    /// Several parts have the same partition only if they are joined writes.
    parts: Vec<(TopicIdPartition, Part)>,
}

impl<T> Default for Persister<T> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            pending_bytes: BTreeMap::new(),
            last_id: 0,
            due: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            queues: BTreeMap::new(),
            writes: BTreeSet::new(),
            outputs: VecDeque::new(),
            key: String::new(),
        }
    }
}

impl<T> Persister<T> {
    /// Creates a persister without calls.
    pub fn new() -> Self {
        Self::default()
    }

    /// Starts a call. O(partitions × log n).
    pub fn call(&mut self, call: ShareStateCall, caller: T, now: Monotonic) {
        let count = call.request.partitions.len();
        let admitted = self.admit(&call.request);
        if count == 0 || admitted.is_err() {
            let result = call.complete(admitted.err().into_iter().cycle().map(Err));
            return self.outputs.push_back(PersisterOutput::Completed { caller, result });
        }
        let id = self.next_id();
        self.due.extend((0..count).map(|index| (now, Part { call: id, index })));
        self.writes.extend((0..count).filter_map(|index| written(&call, Part { call: id, index })));
        let first =
            Attempts { last_result: Err(ErrorCode::RequestTimedOut), backoff_ms: MIN_BACKOFF_MS };
        let (deadline, attempts) =
            (now.saturating_add(RETRY_TIMEOUT_MS), alloc::vec![first; count]);
        self.calls.insert(id, PendingCall { caller, call, deadline, attempts, unfinished: count });
    }

    /// Reports the response to a request, or why there is none: `NETWORK_EXCEPTION` for a lost
    /// connection, which is retried, or an error that is final, such as `UNSUPPORTED_VERSION`. A
    /// late or repeated report is ignored. The id must be one of this persister: another uses the
    /// same ids. O(partitions × log n).
    pub fn response(
        &mut self,
        id: RequestId,
        response: Result<ShareStateResponse, ErrorCode>,
        now: Monotonic,
    ) {
        let Some(InFlight { route, parts, .. }) = self.in_flight.remove(&id) else { return };
        let missing = response.as_ref().err().copied().unwrap_or(ErrorCode::UnknownServerError);
        let results = BTreeMap::from_iter(response.unwrap_or_default().partitions);
        for (partition, part) in parts {
            self.attempted(part, results.get(&partition).cloned().unwrap_or(Err(missing)), now);
        }
        // Their coordinators may have moved in the meantime.
        let queued = self.queues.remove(&route).unwrap_or_default();
        self.due.extend(queued.into_iter().map(|part| (now, part)));
    }

    /// Returns the next output. Poll until `None` after each call or response, and at the
    /// [deadline](Self::next_deadline). O(log n) for each partition that is due.
    ///
    /// `coordinator` gets the key of a share partition, and returns the broker that leads the key's
    /// [partition](crate::partition_of) of `__share_group_state`, if that broker is alive. If the
    /// topic does not exist, it should start the creation.
    pub fn poll(
        &mut self,
        now: Monotonic,
        coordinator: impl FnMut(&str) -> Option<i32>,
    ) -> Option<PersisterOutput<T>> {
        while let Some((&id, oldest)) = self.in_flight.first_key_value()
            && oldest.deadline <= now
        {
            self.response(id, Err(ErrorCode::RequestTimedOut), now);
        }
        if self.outputs.is_empty() {
            for (route, parts) in self.route_due(now, coordinator) {
                match self.queues.get_mut(&route) {
                    Some(queue) => queue.extend(parts),
                    None => self.send(route, parts, now),
                }
            }
        }
        self.outputs.pop_front()
    }

    /// When to [poll](Self::poll) again, for a retry or a timeout. O(log n).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let timeout = self.in_flight.first_key_value().map(|(_, oldest)| oldest.deadline);
        self.due.first().map(|(at, _)| *at).into_iter().chain(timeout).min()
    }

    /// The number of calls that have not completed. O(1).
    pub fn pending_calls(&self) -> usize {
        self.calls.len()
    }

    /// Counts a new call as pending, unless it is refused.
    fn admit(&mut self, request: &ShareStateRequest) -> Result<(), ErrorCode> {
        use ShareStateOperation::{Initialize, ReadSummary};
        let ShareStateRequest { operation, group_id, .. } = request;
        // An id grows when its invalid UTF-8 is replaced. No request or record can hold it then.
        if group_id.len() > MAX_STRING_LEN {
            return Err(ErrorCode::UnknownServerError);
        }
        let pending = self.pending_bytes.entry(*operation).or_default();
        let bytes = pending.saturating_add(call_bytes(request));
        if bytes > MAX_PENDING_BYTES && matches!(operation, Initialize | ReadSummary) {
            info!(group = &**group_id, ?operation, "the limit on share state calls is reached");
            return Err(ErrorCode::CoordinatorNotAvailable);
        }
        *pending = bytes;
        Ok(())
    }

    const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Finds the route of each part that is due, or gives the part up.
    fn route_due(
        &mut self,
        now: Monotonic,
        mut coordinator: impl FnMut(&str) -> Option<i32>,
    ) -> BTreeMap<Route, Vec<Part>> {
        let mut routed = BTreeMap::<_, Vec<_>>::new();
        while self.due.first().is_some_and(|(at, _)| *at <= now)
            && let Some((_, part)) = self.due.pop_first()
            && let Some(PendingCall { call, deadline, .. }) = self.calls.get(&part.call)
            && let Some(&(partition, _)) = call.request.partitions.get(part.index)
        {
            let ShareStateRequest { operation, ref group_id, .. } = call.request;
            if *deadline <= now {
                debug!(group = &**group_id, %partition, ?operation, "share state call given up");
                self.finish(part);
                continue;
            }
            let key = SharePartitionKey { group_id: Arc::clone(group_id), partition };
            if operation == ShareStateOperation::Read && self.has_earlier_write(&key, part) {
                self.attempted(part, Err(ErrorCode::CoordinatorLoadInProgress), now);
                continue;
            }
            self.key.clear();
            _ = write!(self.key, "{key}");
            match coordinator(&self.key) {
                Some(broker) => {
                    let route = Route { broker, operation, group_id: key.group_id };
                    routed.entry(route).or_default().push(part);
                }
                None => self.attempted(part, Err(ErrorCode::CoordinatorNotAvailable), now),
            }
        }
        routed
    }

    /// Whether a write that began before `part` is unfinished. A leader may drop a share partition and
    /// load it again in the same leader epoch, so its read would not fence that write.
    fn has_earlier_write(&self, key: &SharePartitionKey, part: Part) -> bool {
        let first = (key.clone(), Part { call: 0, index: 0 });
        self.writes.range(first..(key.clone(), part)).next().is_some()
    }

    /// Sends one request for `parts`. It names no partition twice, since the response would have one
    /// result for both. So writes are joined, and other repeated partitions are queued.
    fn send(&mut self, route: Route, mut parts: Vec<Part>, now: Monotonic) {
        parts.sort_unstable();
        let mut partitions = BTreeMap::<_, ShareState>::new();
        let (mut sent, mut queue) = (Vec::new(), Vec::new());
        let arguments = parts.into_iter().filter_map(|part| {
            Some((part, self.calls.get(&part.call)?.call.request.partitions.get(part.index)?))
        });
        for (part, (partition, state)) in arguments {
            let epochs = |it: &ShareState| (it.state_epoch, it.leader_epoch);
            match partitions.entry(*partition) {
                Entry::Vacant(vacant) => _ = vacant.insert(state.clone()),
                Entry::Occupied(earlier)
                    if route.operation == ShareStateOperation::Write
                        && epochs(earlier.get()) == epochs(state) =>
                {
                    // The coordinator would keep the same start offset and count of the two writes.
                    let joined = earlier.into_mut();
                    let progress = |it: &ShareState| (it.start_offset, it.delivery_complete_count);
                    (joined.start_offset, joined.delivery_complete_count) =
                        progress(joined).max(progress(state));
                    joined.batches.extend(&state.batches);
                }
                Entry::Occupied(_) => {
                    queue.push(part);
                    continue;
                }
            }
            sent.push((*partition, part));
        }
        let Route { broker, operation, group_id } = route.clone();
        let request =
            ShareStateRequest { operation, group_id, partitions: partitions.into_iter().collect() };
        let (id, deadline) = (RequestId(self.next_id()), now.saturating_add(REQUEST_TIMEOUT_MS));
        self.queues.insert(route.clone(), queue);
        self.in_flight.insert(id, InFlight { route, deadline, parts: sent });
        self.outputs.push_back(PersisterOutput::Send { id, broker, request });
    }

    /// Handles the result of one attempt.
    fn attempted(&mut self, part: Part, result: Result<ShareState, ErrorCode>, now: Monotonic) {
        let Some(call) = self.calls.get_mut(&part.call) else { return };
        let Some(attempts) = call.attempts.get_mut(part.index) else { return };
        attempts.last_result = result;
        if attempts.last_result.as_ref().is_err_and(|code| is_retried(*code)) {
            self.due.insert((now.saturating_add(attempts.backoff_ms).min(call.deadline), part));
            attempts.backoff_ms = MAX_BACKOFF_MS.min(2 * attempts.backoff_ms);
        } else {
            self.finish(part);
        }
    }

    /// Makes the last result of a part final.
    fn finish(&mut self, part: Part) {
        let Entry::Occupied(mut pending) = self.calls.entry(part.call) else { return };
        if let Some(write) = written(&pending.get().call, part) {
            self.writes.remove(&write);
        }
        pending.get_mut().unfinished -= 1;
        if pending.get().unfinished == 0 {
            let PendingCall { caller, call, attempts, .. } = pending.remove();
            if let Some(bytes) = self.pending_bytes.get_mut(&call.request.operation) {
                *bytes = bytes.saturating_sub(call_bytes(&call.request));
            }
            let result = call.complete(attempts.into_iter().map(|it| it.last_result));
            self.outputs.push_back(PersisterOutput::Completed { caller, result });
        }
    }
}

/// What a call counts towards the limit. The group id counts for each partition, since each attempt
/// copies and hashes it.
fn call_bytes(request: &ShareStateRequest) -> usize {
    request.partitions.len().saturating_mul(PART_BYTES + request.group_id.len())
}

/// The entry of a part in [`Persister::writes`], if its call is a write.
fn written(call: &ShareStateCall, part: Part) -> Option<(SharePartitionKey, Part)> {
    let ShareStateRequest { operation, group_id, partitions } = &call.request;
    let &(partition, _) = partitions.get(part.index)?;
    let key = || SharePartitionKey { group_id: Arc::clone(group_id), partition };
    (*operation == ShareStateOperation::Write).then(|| (key(), part))
}

/// `UNKNOWN_TOPIC_OR_PARTITION` usually comes from a coordinator whose metadata lags.
const fn is_retried(code: ErrorCode) -> bool {
    matches!(
        code,
        ErrorCode::CoordinatorLoadInProgress
            | ErrorCode::CoordinatorNotAvailable
            | ErrorCode::NotCoordinator
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::NetworkException
            | ErrorCode::RequestTimedOut
    )
}

#[cfg(test)]
mod tests;
