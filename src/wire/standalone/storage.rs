//! The requests to the storage: their retries, and creations whose outcome is unknown.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::string::String;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::Range;

use super::format::{Kind, Object};
use super::reads::SpanRead;
use super::{CallError, Output};
use crate::events::{WarningInterval, debug, warn};
use crate::time::Monotonic;

const FIRST_BACKOFF_MS: i64 = 10;
const MAX_BACKOFF_MS: i64 = 2_560;
/// The attempt from which a failure is logged as a warning.
const WARNING_ATTEMPT: u32 = 5;

/// Identifies an [`Output::Storage`]. Another broker rejects it, so a late response cannot be taken for
/// that to a new request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct StorageId(u64);

/// A request to the storage, which holds objects that never change.
///
/// A host needs no retries: the broker repeats a request that has [failed](StorageResponse::Failed). The
/// storage must be *strongly consistent*: once a `Create` is done, each later request sees the object.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::exhaustive_enums, reason = "a host must execute each")]
pub enum StorageRequest {
    /// Store an object, whole or not at all, unless the name is taken. That condition is what fences other
    /// brokers, so it must be atomic. The response is `Done` or `AlreadyExists`. Both promise that the
    /// object of that name is durable.
    ///
    /// A check of the name that is followed by a put passes the load's probe, and **loses records** at a
    /// takeover. In a bucket, put with `If-None-Match: *`. In a directory, write a temporary file, fsync
    /// it, [`hard_link`](std::fs::hard_link) it to the name, and fsync the folder. The link fails if the
    /// name is taken; fsync the folder in that case too.
    #[non_exhaustive]
    Create {
        /// A folder, a slash, and twenty digits.
        name: String,
        /// The object's bytes, in order. There is at least one byte.
        buffers: Vec<Bytes>,
    },
    /// Read a whole object from the storage itself, never from a cache. The response is `Bytes` or
    /// `NotFound`.
    #[non_exhaustive]
    Read {
        /// The object.
        name: String,
    },
    /// Read batches for a client. The response is `Bytes` or `NotFound`. If the object is too short, it is
    /// `NotFound`, `Failed`, or the bytes that there are: the broker checks them.
    ///
    /// If the host limits concurrent requests, let no other kind wait behind these. Consumers at the log
    /// end read the newest objects, so a cache of those whose `Create` is done saves most reads.
    #[non_exhaustive]
    ReadRange {
        /// The object.
        name: String,
        /// The bytes.
        range: Range<usize>,
    },
    /// List objects, with all pages. The response is `Names`. Only a load does this. The response may
    /// leave out an object that is created or deleted while the list runs.
    ///
    /// Very slow lists could hide a running broker from a load, which would then start without that broker's
    /// later records. Both lists of the checkpoints after the replay would have to last while that broker
    /// replaces all its checkpoints, the list of the journal would have to lack each later write, and the
    /// loaded checkpoint, if there is one, would have to be listed still. A list that is a snapshot, or a
    /// scan in the order of the names, rules that out.
    #[non_exhaustive]
    List {
        /// How the names begin: a folder and a slash.
        prefix: String,
        /// The response may leave out the names up to this one.
        start_after: String,
    },
    /// Delete an object. The response is `Done` or `NotFound`.
    #[non_exhaustive]
    Delete {
        /// The object.
        name: String,
    },
}

/// The response to a [`StorageRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum StorageResponse {
    /// The object is created, or deleted.
    Done,
    /// The name is taken. An earlier attempt may have done that, so the broker compares the bytes.
    AlreadyExists,
    /// The bytes that were read.
    Bytes(Bytes),
    /// There is no such object.
    NotFound,
    /// The names in any order, each with the prefix. Those that the broker does not know are ignored.
    Names(Vec<String>),
    /// The request has failed or timed out. It may have taken effect, or may do so later. The host logs
    /// the cause.
    Failed,
}

impl StorageRequest {
    pub(super) fn create(object: Object, buffers: Vec<Bytes>) -> Self {
        Self::Create { name: object.name(), buffers }
    }

    pub(super) fn read(object: Object) -> Self {
        Self::Read { name: object.name() }
    }

    pub(super) fn read_range(object: Object, range: Range<usize>) -> Self {
        Self::ReadRange { name: object.name(), range }
    }

    pub(super) fn list(kind: Kind, after: u64) -> Self {
        Self::List { prefix: kind.prefix().into(), start_after: Object(kind, after).name() }
    }

    fn name(&self) -> &str {
        match self {
            Self::Create { name, .. }
            | Self::Read { name }
            | Self::ReadRange { name, .. }
            | Self::Delete { name } => name,
            Self::List { prefix, .. } => prefix,
        }
    }
}

/// Who waits for a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Purpose {
    Load,
    /// The load creates an object, and takes `AlreadyExists` without comparing the bytes.
    Probe,
    /// The read of a write, in whose place a successor may have put its fence.
    FenceCheck(Object),
    Write(u64),
    /// A checkpoint, or a part of its index.
    Checkpoint,
    Delete(Object),
    Batches(SpanRead),
}

impl Purpose {
    const fn max_attempts(self) -> Option<u32> {
        match self {
            Self::Load | Self::Probe => Some(10),
            // The client retries, and its other partitions must not wait.
            Self::Batches(_) => Some(3),
            // The next check takes the place of a retry.
            Self::FenceCheck(_) => Some(1),
            Self::Write(_) | Self::Checkpoint | Self::Delete(_) => None,
        }
    }
}

/// The final response to a request. `AlreadyExists` means that the object has other bytes.
#[derive(Debug)]
pub(super) struct Completion {
    /// What [`Storage::submit`] has returned.
    pub(super) id: StorageId,
    pub(super) purpose: Purpose,
    pub(super) response: StorageResponse,
}

#[derive(Debug)]
struct Pending {
    /// Each attempt has an id of its own, so that a second response to one is noticed.
    first_id: StorageId,
    request: StorageRequest,
    purpose: Purpose,
    failures: u32,
    /// Whether the attempt reads the object that a `Create` has found.
    is_comparing: bool,
}

impl Pending {
    fn accepts(&self, response: &StorageResponse) -> bool {
        use StorageResponse as R;
        match (&self.request, response) {
            (_, R::Failed) => true,
            (StorageRequest::Create { .. }, R::Done | R::AlreadyExists) => !self.is_comparing,
            (StorageRequest::Create { .. }, R::Bytes(_) | R::NotFound) => self.is_comparing,
            // The load would take the store for empty.
            (StorageRequest::List { prefix, .. }, R::Names(names)) => {
                names.iter().all(|name| name.starts_with(prefix))
            }
            (request, response) => matches!(
                (request, response),
                (
                    StorageRequest::Read { .. } | StorageRequest::ReadRange { .. },
                    R::Bytes(_) | R::NotFound
                ) | (StorageRequest::Delete { .. }, R::Done | R::NotFound)
            ),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Storage {
    last_id: u64,
    /// The attempts that the host has yet to poll.
    unsent: VecDeque<(StorageId, Pending)>,
    /// Each has the time at which the host has got it. The oldest is the first.
    in_flight: BTreeMap<StorageId, (Pending, Monotonic)>,
    responded: VecDeque<(Pending, StorageResponse)>,
    retries: BTreeMap<(Monotonic, StorageId), Pending>,
    failure_warning: WarningInterval,
}

impl Storage {
    pub(super) fn new(last_id: u64) -> Self {
        Self { last_id, ..Self::default() }
    }

    pub(super) fn submit(&mut self, request: StorageRequest, purpose: Purpose) -> StorageId {
        let first_id = StorageId(self.last_id + 1);
        self.attempt(Pending { first_id, request, purpose, failures: 0, is_comparing: false });
        first_id
    }

    fn attempt(&mut self, pending: Pending) {
        self.last_id += 1;
        self.unsent.push_back((StorageId(self.last_id), pending));
    }

    pub(super) fn next_output(&mut self, now: Monotonic) -> Option<Output> {
        let (id, pending) = self.unsent.pop_front()?;
        let request = if pending.is_comparing {
            StorageRequest::Read { name: pending.request.name().into() }
        } else {
            pending.request.clone()
        };
        self.in_flight.insert(id, (pending, now));
        Some(Output::Storage { id, request })
    }

    pub(super) fn complete(
        &mut self,
        id: StorageId,
        response: StorageResponse,
    ) -> Result<(), CallError> {
        let reason = match self.in_flight.get(&id) {
            None => "no request to the storage with this id is in progress",
            Some((pending, _)) if !pending.accepts(&response) => {
                "the response of the storage does not fit its request"
            }
            Some(_) => {
                self.responded.extend(self.in_flight.remove(&id).map(|(it, _)| (it, response)));
                return Ok(());
            }
        };
        Err(CallError::Misuse { reason })
    }

    pub(super) fn in_flight_count(&self) -> usize {
        self.in_flight.len()
    }

    /// Whether the host has completed a request since the last poll.
    pub(super) fn has_responses(&self) -> bool {
        !self.responded.is_empty()
    }

    /// Since when the host has its oldest request, and the name in it.
    pub(super) fn oldest_in_flight(&self) -> Option<(Monotonic, &str)> {
        let (_, (pending, since)) = self.in_flight.first_key_value()?;
        Some((*since, pending.request.name()))
    }

    /// Those of all requests that have no completion yet.
    pub(super) fn purposes(&self) -> impl Iterator<Item = &Purpose> {
        let unsent = self.unsent.iter().map(|(_, it)| it);
        let in_flight = self.in_flight.values().map(|(it, _)| it);
        let responded = self.responded.iter().map(|(it, _)| it);
        unsent.chain(in_flight).chain(responded).chain(self.retries.values()).map(|it| &it.purpose)
    }

    pub(super) fn next_deadline(&self) -> Option<Monotonic> {
        self.retries.first_key_value().map(|((deadline, _), _)| *deadline)
    }

    /// Also starts the retries that are due.
    pub(super) fn next_completion(&mut self, now: Monotonic) -> Option<Completion> {
        while let Some(retry) = self.retries.first_entry().filter(|it| it.key().0 <= now) {
            let pending = retry.remove();
            self.attempt(pending);
        }
        loop {
            let (mut pending, response) = self.responded.pop_front()?;
            let response = match (&pending.request, response) {
                (_, StorageResponse::AlreadyExists)
                    if !matches!(pending.purpose, Purpose::Probe) =>
                {
                    pending.is_comparing = true;
                    self.attempt(pending);
                    continue;
                }
                (StorageRequest::Create { buffers, .. }, StorageResponse::Bytes(stored)) => {
                    let is_own = has_same_bytes(buffers, &stored);
                    if is_own { StorageResponse::Done } else { StorageResponse::AlreadyExists }
                }
                // Some stores report a conflict while another attempt is under way, which may then fail.
                (StorageRequest::Create { .. }, StorageResponse::NotFound) => {
                    StorageResponse::Failed
                }
                (_, response) => response,
            };
            let has_attempts =
                pending.purpose.max_attempts().is_none_or(|it| pending.failures + 1 < it);
            if response == StorageResponse::Failed && has_attempts {
                self.retry(pending, now);
                continue;
            }
            return Some(Completion { id: pending.first_id, purpose: pending.purpose, response });
        }
    }

    /// A `Create` keeps its name and bytes, so it is stored once however many attempts arrive.
    fn retry(&mut self, mut pending: Pending, now: Monotonic) {
        let factor = 2_i64.saturating_pow(pending.failures);
        let backoff_ms = FIRST_BACKOFF_MS.saturating_mul(factor).min(MAX_BACKOFF_MS);
        pending.failures = pending.failures.saturating_add(1);
        pending.is_comparing = false;
        let name = pending.request.name();
        if pending.failures >= WARNING_ATTEMPT && self.failure_warning.is_due(now) {
            warn!(name, "a request to the storage keeps failing");
        } else {
            debug!(name, backoff_ms, "a request to the storage has failed");
        }
        self.retries.insert((now.saturating_add(backoff_ms), pending.first_id), pending);
    }
}

fn has_same_bytes(buffers: &[Bytes], stored: &[u8]) -> bool {
    let rest = buffers.iter().try_fold(stored, |rest, buffer| rest.strip_prefix(&**buffer));
    rest.is_some_and(<[u8]>::is_empty)
}
