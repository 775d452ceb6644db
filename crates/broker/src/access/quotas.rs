//! Client quotas: measuring a request, and pausing its connection.
//!
//! While the cluster has no quota, a request takes no lock here. While it has no
//! `request_percentage`, a request is not timed.

use crate::config::static_config::StaticConfig;
use crate::console::RateLimitedWarning;
use crate::net::server::ConnectionState;
use crate::random::SystemRandom;
use crate::sync::lock;
use kafka_coordination::metadata::ImageUpdate;
use kafka_coordination::metadata::record::MetadataRecord;
use kafka_coordination::quota::{Client, ClientQuotas, QuotaConfig, QuotaConfigError, QuotaStats};
use kafka_coordination::{Clock, Monotonic, SystemClock};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// The offset of the client id in a request header.
const CLIENT_ID_OFFSET: usize = 8;

static IGNORED_QUOTA_WARNING: RateLimitedWarning = RateLimitedWarning::new();

/// The quotas of the cluster, and the usage of this broker's clients.
#[derive(Debug)]
pub(crate) struct Quotas {
    clients: Mutex<ClientQuotas>,
    has_limits: AtomicBool,
    has_time_limits: AtomicBool,
    clock: SystemClock,
}

/// Measures one request. Each `record` method returns the throttle time in milliseconds, and a
/// request calls one of them at most.
#[derive(Debug, Default)]
pub(crate) struct Meter<'a>(Option<Usage<'a>>);

#[derive(Debug)]
struct Usage<'a> {
    quotas: &'a Quotas,
    user: &'a str,
    client_id: String,
    request_bytes: u64,
    stopwatch: Option<Mutex<Stopwatch>>,
}

/// The time in the polls of a request's future.
#[derive(Debug)]
struct Stopwatch {
    earlier_polls: Duration,
    poll_started_at: Instant,
}

impl Quotas {
    pub(super) fn new(
        static_config: &StaticConfig,
        clock: SystemClock,
    ) -> Result<Self, QuotaConfigError> {
        let mut config = QuotaConfig::default();
        static_config.read_into("quota.window.num", &mut config.window_num);
        static_config.read_into("quota.window.size.seconds", &mut config.window_size_seconds);
        config.hash_seed = SystemRandom::new().next_u64();
        Ok(Self {
            clients: Mutex::new(ClientQuotas::new(config)?),
            has_limits: AtomicBool::new(false),
            has_time_limits: AtomicBool::new(false),
            clock,
        })
    }

    pub(super) fn apply(&self, update: &ImageUpdate) {
        let mut clients = lock(&self.clients);
        clients.apply(update.access_records());
        // Requests free the rates of idle clients too, so this needs no timer.
        clients.handle_timeout(self.clock.monotonic());
        self.has_limits.store(!clients.is_empty(), Ordering::Relaxed);
        drop(clients);
        if !update.access_records().any(|it| matches!(it, MetadataRecord::ClientQuota(_))) {
            return;
        }
        let is_set = |key| {
            let mut quotas = update.image().access_records().map_while(|record| match record {
                MetadataRecord::ClientQuota(quota) => Some(quota),
                _ => None,
            });
            quotas.any(|quota| quota.key.to_str_lossy() == key)
        };
        self.has_time_limits.store(is_set("request_percentage"), Ordering::Relaxed);
        if is_set("connection_creation_rate") {
            IGNORED_QUOTA_WARNING.warn("the quota connection_creation_rate has no effect here");
        }
    }

    pub(crate) fn stats(&self) -> QuotaStats {
        lock(&self.clients).stats()
    }

    /// Begins to measure the request in `frame`.
    pub(crate) fn meter<'a>(&'a self, principal: &'a str, frame: &[u8]) -> Meter<'a> {
        let stopwatch =
            || Stopwatch { earlier_polls: Duration::ZERO, poll_started_at: Instant::now() };
        Meter(self.has_limits.load(Ordering::Relaxed).then(|| Usage {
            quotas: self,
            user: principal.split_once(':').map_or(principal, |(_, name)| name),
            client_id: String::from_utf8_lossy(client_id(frame).unwrap_or_default()).into_owned(),
            request_bytes: frame.len() as u64,
            stopwatch: self.has_time_limits.load(Ordering::Relaxed).then(|| stopwatch().into()),
        }))
    }
}

/// Reads the client id from a request's header, since forwarded requests are not decoded.
fn client_id(frame: &[u8]) -> Option<&[u8]> {
    let (length, rest) = frame.get(CLIENT_ID_OFFSET..)?.split_first_chunk()?;
    rest.get(..usize::try_from(i16::from_be_bytes(*length)).ok()?)
}

impl Meter<'_> {
    /// Runs the request's future. Its waits do not count as request time.
    pub(crate) async fn time<F: Future>(&self, mut future: Pin<&mut F>) -> F::Output {
        let Some(stopwatch) = self.0.as_ref().and_then(|it| it.stopwatch.as_ref()) else {
            return future.await;
        };
        poll_fn(|context| {
            let started_at = Instant::now();
            lock(stopwatch).poll_started_at = started_at;
            let polled = future.as_mut().poll(context);
            lock(stopwatch).earlier_polls += started_at.elapsed();
            polled
        })
        .await
    }

    /// Records a `Produce` request. As in Kafka, the time of one with `acks=0` does not count.
    #[must_use]
    pub(crate) fn record_produce(&self, has_response: bool) -> i32 {
        let bytes = self.0.as_ref().map_or(0, |usage| usage.request_bytes);
        self.record(|quotas, client, time, now| {
            quotas.record_produce(client, bytes, has_response.then_some(time), now)
        })
    }

    /// Records a consumer's fetch. `response_bytes` is called only if there are quotas.
    #[must_use]
    pub(crate) fn record_fetch(&self, response_bytes: impl FnOnce() -> u64) -> i32 {
        let bytes = self.0.as_ref().map_or(0, |_| response_bytes());
        self.record(|quotas, client, time, now| quotas.record_fetch(client, bytes, time, now))
    }

    /// Records a `ShareFetch`, whose response has its records even if it is throttled.
    #[must_use]
    pub(crate) fn record_share_fetch(&self, bytes: u64) -> i32 {
        self.record(|quotas, client, time, now| quotas.record_share_fetch(client, bytes, time, now))
    }

    /// Records a request of any other API.
    #[must_use]
    pub(crate) fn record_request(&self) -> i32 {
        self.record(ClientQuotas::record_request)
    }

    /// The most record bytes that a consumer can fetch at once without being throttled.
    pub(crate) fn max_fetch_bytes(&self) -> usize {
        let max = self.0.as_ref().map(|it| lock(&it.quotas.clients).max_fetch_bytes(it.client()));
        max.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
    }

    fn record(
        &self,
        record: impl FnOnce(&mut ClientQuotas, Client<'_>, Duration, Monotonic) -> i32,
    ) -> i32 {
        let Some(usage) = &self.0 else { return 0 };
        let time = usage.stopwatch.as_ref().map_or(Duration::ZERO, |stopwatch| {
            let stopwatch = lock(stopwatch);
            stopwatch.earlier_polls + stopwatch.poll_started_at.elapsed()
        });
        let now = usage.quotas.clock.monotonic();
        record(&mut lock(&usage.quotas.clients), usage.client(), time, now)
    }
}

impl Usage<'_> {
    fn client(&self) -> Client<'_> {
        Client { user: self.user, client_id: &self.client_id }
    }
}

/// Pauses a connection for a throttle time, after the response to its current request.
pub(crate) fn mute(peer: &mut ConnectionState, throttle_time_ms: i32) {
    if let Ok(ms @ 1..) = u64::try_from(throttle_time_ms) {
        peer.mute(Duration::from_millis(ms));
    }
}
