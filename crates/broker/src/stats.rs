//! The broker's counters, and their output formats.

use crate::log::RecoveryStats;
use crate::sync::lock;
use crate::topics::Topic;
use kafka_coordination::ErrorCode;
use kafka_coordination::group::GroupStats;
use kafka_coordination::wire::streams::StreamsApi;
use kafka_protocol::messages::ApiKey;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The maximum number of client software versions with their own counters, since clients choose the
/// names.
const MAX_CLIENTS: usize = 64;
/// The maximum number of topics with their own counters.
pub(crate) const MAX_TOPICS: usize = 1_000;
/// An upper bound on the number of API keys.
const API_KEYS: usize = 128;

/// A monotonic counter.
#[derive(Debug, Default)]
pub(crate) struct Counter(AtomicU64);

impl Counter {
    /// Adds `n` and returns the previous value.
    pub(crate) fn add(&self, n: usize) -> u64 {
        self.0.fetch_add(u64::try_from(n).unwrap_or(0), Ordering::Relaxed)
    }

    pub(crate) fn value(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// A sum of durations, in microseconds.
#[derive(Debug, Default)]
pub(crate) struct TotalTime(Counter);

impl TotalTime {
    fn add(&self, time: Duration) {
        self.0.add(time.as_micros().try_into().unwrap_or(0));
    }

    pub(crate) fn seconds(&self) -> f64 {
        Duration::from_micros(self.0.value()).as_secs_f64()
    }
}

/// A distribution of durations.
#[derive(Debug, Default)]
pub(crate) struct Histogram {
    buckets: [Counter; Self::BUCKETS],
    pub(crate) sum: TotalTime,
}

impl Histogram {
    /// The inclusive upper bounds of all buckets but the last.
    pub(crate) const BOUNDS_MICROS: [u32; 15] = [
        100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000,
        1_000_000, 5_000_000, 30_000_000,
    ];
    const BUCKETS: usize = Self::BOUNDS_MICROS.len() + 1;

    pub(crate) fn record(&self, time: Duration) {
        let index = Self::BOUNDS_MICROS.partition_point(|it| u128::from(*it) < time.as_micros());
        if let Some(bucket) = self.buckets.get(index) {
            bucket.add(1);
        }
        self.sum.add(time);
    }

    /// The number of durations up to each bound, and then of all.
    pub(crate) fn cumulative_counts(&self) -> [u64; Self::BUCKETS] {
        let mut count = 0;
        self.buckets.each_ref().map(|bucket| {
            count += bucket.value();
            count
        })
    }
}

/// The counters of a listener's connections.
#[derive(Debug, Default)]
pub(crate) struct ListenerCounters {
    pub(crate) accepted: Counter,
    pub(crate) closed: Counter,
    pub(crate) failed_authentications: Counter,
}

impl ListenerCounters {
    pub(crate) fn open(&self) -> u64 {
        self.accepted.value().saturating_sub(self.closed.value())
    }
}

/// The traffic of a topic. Kafka: `BrokerTopicMetrics`.
#[derive(Debug, Default)]
pub(crate) struct TopicCounters {
    pub(crate) records_in: Counter,
    pub(crate) bytes_in: Counter,
    pub(crate) bytes_out: Counter,
    pub(crate) share_read_bytes: Counter,
    pub(crate) produces: Counter,
    pub(crate) failed_produces: Counter,
    pub(crate) fetches: Counter,
    pub(crate) failed_fetches: Counter,
    _slot: Option<OwnedSemaphorePermit>,
}

/// Issues the counters of topics. A topic holds its own, so they need no lock, and end with it.
#[derive(Debug)]
pub(crate) struct TopicStats {
    slots: Arc<Semaphore>,
    /// Shared by the topics that have none of their own, and by those that do not exist.
    pub(crate) other: TopicCounters,
}

impl Default for TopicStats {
    fn default() -> Self {
        Self { slots: Arc::new(Semaphore::new(MAX_TOPICS)), other: TopicCounters::default() }
    }
}

impl TopicStats {
    /// New counters, unless `MAX_TOPICS` are in use.
    pub(crate) fn allocate(&self) -> Option<Arc<TopicCounters>> {
        let slot = Arc::clone(&self.slots).try_acquire_owned().ok()?;
        Some(Arc::new(TopicCounters { _slot: Some(slot), ..TopicCounters::default() }))
    }

    pub(crate) fn of<'a>(&'a self, topic: Option<&'a Arc<Topic>>) -> &'a TopicCounters {
        topic.and_then(|it| it.counters.as_deref()).unwrap_or(&self.other)
    }
}

/// The counters of compaction.
#[derive(Debug, Default)]
pub(crate) struct CleanerCounters {
    pub(crate) completed: Counter,
    pub(crate) failed: Counter,
    pub(crate) time: TotalTime,
}

impl CleanerCounters {
    /// Counts a call that returns whether it has compacted its log.
    pub(crate) fn count(&self, compact: impl FnOnce() -> io::Result<bool>) -> io::Result<bool> {
        let started_at = Instant::now();
        let result = compact();
        self.time.add(started_at.elapsed());
        self.completed.add(matches!(result, Ok(true)).into());
        self.failed.add(result.is_err().into());
        result
    }
}

/// Fetch counts by type: full, incremental, sessionless, or failed.
#[derive(Debug, Default)]
pub(crate) struct FetchCounts {
    pub(crate) full: Counter,
    pub(crate) incremental: Counter,
    pub(crate) sessionless: Counter,
    pub(crate) error: Counter,
}

impl FetchCounts {
    fn json(&self) -> Value {
        json!({
            "full": self.full.value(),
            "incremental": self.incremental.value(),
            "sessionless": self.sessionless.value(),
            "error": self.error.value(),
        })
    }
}

/// The counters of one client software name and version, across its connections.
#[derive(Debug, Default)]
pub(crate) struct ClientStats {
    /// Connections that have sent the software name in `ApiVersions`.
    pub(crate) connections: Counter,
    pub(crate) fetches: FetchCounts,
    /// Fetch sessions created with topic ids, and with topic names.
    pub(crate) sessions_by_id: Counter,
    pub(crate) sessions_by_name: Counter,
    pub(crate) partitions_returned: Counter,
    /// Injected `FETCH_SESSION_ID_NOT_FOUND` (70) and `INVALID_FETCH_SESSION_EPOCH` (71) errors.
    pub(crate) injected_session_not_found: Counter,
    pub(crate) injected_invalid_epoch: Counter,
    pub(crate) records_appended: Counter,
    /// Duplicate batches, which were acknowledged with their original offsets.
    pub(crate) duplicates: Counter,
    /// `Produce` responses dropped by `--drop-responses`.
    pub(crate) responses_dropped: Counter,
    /// The keys and versions of the APIs called.
    api_versions: Mutex<BTreeMap<i16, BTreeSet<i16>>>,
}

impl ClientStats {
    pub(crate) fn record_api_call(&self, api_key: i16, version: i16) {
        lock(&self.api_versions).entry(api_key).or_default().insert(version);
    }

    fn json(&self, (name, version): &(String, String)) -> Value {
        let api_versions: BTreeMap<_, _> = lock(&self.api_versions)
            .iter()
            .map(|(key, versions)| (api_name(*key), versions.clone()))
            .collect();
        json!({
            "name": name,
            "version": version,
            "connections": self.connections.value(),
            "fetches": self.fetches.json(),
            "sessions_by_id": self.sessions_by_id.value(),
            "sessions_by_name": self.sessions_by_name.value(),
            "partitions_returned": self.partitions_returned.value(),
            "given_70": self.injected_session_not_found.value().min(1),
            "given_71": self.injected_invalid_epoch.value().min(1),
            "records_appended": self.records_appended.value(),
            "duplicates": self.duplicates.value(),
            "responses_dropped": self.responses_dropped.value(),
            "apis": api_versions,
        })
    }
}

/// The name of an API in Kafka's protocol guide.
fn api_name(api_key: i16) -> String {
    match StreamsApi::from_key(api_key) {
        Some(api) => api.name().to_owned(),
        None => ApiKey::try_from(api_key).map(|key| format!("{key:?}")).unwrap_or_default(),
    }
}

/// The counters of log recovery at startup.
#[derive(Debug, Default)]
pub(crate) struct RecoveryCounters {
    pub(crate) logs: Counter,
    /// Batches that no producer snapshot covers.
    pub(crate) batches_replayed: Counter,
    pub(crate) snapshots_loaded: Counter,
    /// Bytes of incomplete batches that were truncated from the ends of logs.
    pub(crate) truncated_bytes: Counter,
}

impl RecoveryCounters {
    /// Counts one log.
    pub(crate) fn add(&self, recovered: RecoveryStats) {
        self.logs.add(1);
        self.batches_replayed.add(recovered.batches_replayed);
        self.snapshots_loaded.add(recovered.snapshots_loaded);
        self.truncated_bytes.add(recovered.truncated_bytes);
    }

    fn json(&self) -> Value {
        json!({
            "logs": self.logs.value(),
            "batches_replayed": self.batches_replayed.value(),
            "snapshots_loaded": self.snapshots_loaded.value(),
            "bytes_cut": self.truncated_bytes.value(),
        })
    }
}

/// The counters of requests and responses, also of those from other brokers.
#[derive(Debug)]
pub(crate) struct RequestCounters {
    /// By API key.
    requests: [Counter; API_KEYS],
    durations: Vec<Histogram>,
    /// By API key and error code. Locked only for a response that has an error.
    errors: Mutex<BTreeMap<(i16, i16), u64>>,
    pub(crate) bytes_received: Counter,
    pub(crate) bytes_sent: Counter,
}

impl Default for RequestCounters {
    fn default() -> Self {
        Self {
            requests: std::array::from_fn(|_| Counter::default()),
            durations: (0..API_KEYS).map(|_| Histogram::default()).collect(),
            errors: Mutex::default(),
            bytes_received: Counter::default(),
            bytes_sent: Counter::default(),
        }
    }
}

impl RequestCounters {
    pub(crate) fn add_request(&self, api_key: i16) {
        if let Some(counter) = usize::try_from(api_key).ok().and_then(|it| self.requests.get(it)) {
            counter.add(1);
        }
    }

    pub(crate) fn add_duration(&self, api_key: i16, time: Duration) {
        if let Some(it) = usize::try_from(api_key).ok().and_then(|it| self.durations.get(it)) {
            it.record(time);
        }
    }

    /// The name and the request durations of each known API.
    pub(crate) fn durations(&self) -> impl Iterator<Item = (String, &Histogram)> {
        (0..).map(api_name).zip(&self.durations).filter(|(name, _)| !name.is_empty())
    }

    /// Counts the error codes of a response, other than `NONE`.
    pub(crate) fn add_errors(&self, api_key: i16, codes: impl IntoIterator<Item = i16>) {
        for code in codes.into_iter().filter(|code| *code != 0) {
            *lock(&self.errors).entry((api_key, code)).or_default() += 1;
        }
    }

    /// The name and the request count of each known API that was called.
    pub(crate) fn requests(&self) -> impl Iterator<Item = (String, u64)> {
        let counts = (0..).zip(&self.requests).map(|(key, count)| (api_name(key), count.value()));
        counts.filter(|(name, count)| !name.is_empty() && *count > 0)
    }

    /// The name of the API, the name of the error, and the count of each error that has occurred.
    pub(crate) fn errors(&self) -> Vec<(String, &'static str, u64)> {
        let name =
            |code| ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError).name();
        let errors = lock(&self.errors);
        errors.iter().map(|(&(key, code), &count)| (api_name(key), name(code), count)).collect()
    }
}

/// The broker-wide counters.
#[derive(Debug, Default)]
pub(crate) struct Stats {
    pub(crate) fetches: FetchCounts,
    pub(crate) partitions_read: Counter,
    pub(crate) partitions_returned: Counter,
    pub(crate) records_appended: Counter,
    pub(crate) duplicates: Counter,
    pub(crate) responses_dropped: Counter,
    pub(crate) broken_connections: Counter,
    pub(crate) replication_bytes_out: Counter,
    pub(crate) requests: RequestCounters,
    pub(crate) topics: TopicStats,
    pub(crate) recovery: RecoveryCounters,
    clients: Mutex<BTreeMap<(String, String), Arc<ClientStats>>>,
}

/// The statistics of the fetch session cache and of the groups.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupAndSessionStats {
    pub(crate) sessions: u64,
    pub(crate) partitions: u64,
    pub(crate) evictions: u64,
    pub(crate) groups: GroupStats,
}

impl Stats {
    /// The counters of a client software name and version. Beyond `MAX_CLIENTS`, new clients share
    /// the entry with the empty name.
    pub(crate) fn client(&self, name: &str, version: &str) -> Arc<ClientStats> {
        let mut clients = lock(&self.clients);
        let mut key = (name.to_owned(), version.to_owned());
        if clients.len() >= MAX_CLIENTS && !clients.contains_key(&key) {
            key = (String::new(), String::new());
        }
        Arc::clone(clients.entry(key).or_default())
    }

    /// Formats the main counters as one human-readable line.
    pub(crate) fn line(&self, stats: GroupAndSessionStats) -> String {
        let GroupAndSessionStats { sessions, partitions, evictions, .. } = stats;
        format!(
            "sessions {sessions}  partitions cached {partitions}  evictions {evictions}  \
             fetches full {} incremental {} sessionless {} error {}  partitions read {} returned {}  \
             duplicates {}  responses dropped {}",
            self.fetches.full.value(),
            self.fetches.incremental.value(),
            self.fetches.sessionless.value(),
            self.fetches.error.value(),
            self.partitions_read.value(),
            self.partitions_returned.value(),
            self.duplicates.value(),
            self.responses_dropped.value(),
        )
    }

    /// Formats all counters as one `stats {json}` line.
    pub(crate) fn json(&self, stats: GroupAndSessionStats) -> String {
        let clients: Vec<_> = lock(&self.clients)
            .iter()
            .filter(|(_, client)| !lock(&client.api_versions).is_empty())
            .map(|(key, client)| client.json(key))
            .collect();
        let all = json!({
            "sessions": stats.sessions,
            "partitions_cached": stats.partitions,
            "evictions": stats.evictions,
            "fetches": self.fetches.json(),
            "partitions_read": self.partitions_read.value(),
            "partitions_returned": self.partitions_returned.value(),
            "groups": groups_json(stats.groups),
            "records_appended": self.records_appended.value(),
            "duplicates": self.duplicates.value(),
            "responses_dropped": self.responses_dropped.value(),
            "broken_connections": self.broken_connections.value(),
            "recovery": self.recovery.json(),
            "clients": clients,
        });
        format!("stats {all}")
    }
}

fn groups_json(groups: GroupStats) -> Value {
    json!({
        "groups": groups.groups,
        "members": groups.members,
        "offsets": groups.offsets,
        "generations": groups.generations,
        "refreshes": groups.comparisons,
        "epoch_bumps": groups.epochs,
    })
}
