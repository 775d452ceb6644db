//! Recording the usage of clients, and their throttle times. Kafka: `ClientQuotaManager`,
//! `ClientRequestQuotaManager`.

use super::config::{QuotaConfig, QuotaConfigError};
use super::limits::{Client, Limits, QuotaEntity, QuotaType};
use super::rates::Rates;
use super::samples::{Usage, Window};
use crate::events::debug;
#[cfg(feature = "cluster")]
use crate::metadata::record::MetadataRecord;
use crate::time::Monotonic;
use core::time::Duration;

/// Converts nanoseconds per second into percent.
const PERCENT_PER_NANOSECOND: f64 = 1e-7;

/// The expired rates that one request removes: as many as it can create.
const EXPIRATIONS_PER_REQUEST: usize = 2;

/// The client quotas of one broker, and the recent usage of the clients that have one.
///
/// The `record` methods return the throttle time in milliseconds, which is never negative. They
/// cost O([`window_num`](QuotaConfig::window_num) + the length of the names), amortized, and
/// allocate only for a client without recent usage.
///
/// Deviation: only usage under a quota is recorded. Once any client has a quota, Kafka measures all
/// clients, so a new quota may throttle a client for what it did before.
#[derive(Debug)]
#[doc(alias = "ClientQuotaManager")]
pub struct ClientQuotas {
    window: Window,
    bytes_max: usize,
    limits: Limits,
    rates: Rates,
    /// The latest time that was passed in. It stands still while the host's clock is behind it.
    now: Monotonic,
    throttled_requests: u64,
    evictions: u64,
}

/// The metrics of [`ClientQuotas`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QuotaStats {
    /// The number of limits, counted for each entity and quota type.
    pub limits: usize,
    /// The number of rates that are being measured.
    pub rates: usize,
    /// The memory of the rates. At most [`QuotaConfig::bytes_max`].
    pub bytes: usize,
    /// How many requests have got a throttle time above 0.
    pub throttled_requests: u64,
    /// How many rates were evicted at the memory limit.
    pub evictions: u64,
}

impl ClientQuotas {
    /// Creates the state of a broker without quotas.
    ///
    /// # Errors
    /// The config is [invalid](QuotaConfig::validate).
    pub fn new(config: QuotaConfig) -> Result<Self, QuotaConfigError> {
        config.validate()?;
        Ok(Self {
            window: config.window(),
            bytes_max: config.bytes_max,
            limits: Limits::new(config.hash_seed),
            rates: Rates::new(config.hash_seed),
            now: Monotonic::from_millis(i64::MIN),
            throttled_requests: 0,
            evictions: 0,
        })
    }

    /// Sets a limit. `None` removes it, and so does a value that is not above 0. The limit applies
    /// at once, also to the usage that was recorded under the previous limit. O(1), amortized.
    pub fn set(&mut self, entity: QuotaEntity<'_>, quota_type: QuotaType, limit: Option<f64>) {
        self.limits.set(entity, quota_type, limit);
    }

    /// Sets and removes limits as the metadata log does. Pass the
    /// [access records](crate::metadata::ImageUpdate::access_records) of each update, from the
    /// first on, or begin with [those of an image](crate::metadata::ClusterImage::access_records).
    /// O(records).
    ///
    /// Other records are ignored, and so are quotas without a [`QuotaType`] or [`QuotaEntity`].
    #[cfg(feature = "cluster")]
    #[cfg_attr(docsrs, doc(cfg(feature = "cluster")))]
    pub fn apply<'a>(&mut self, records: impl IntoIterator<Item = MetadataRecord<'a>>) {
        for record in records {
            if let MetadataRecord::ClientQuota(record) = record {
                self.limits.apply(&record);
            }
        }
    }

    /// Whether there is no limit, so that the host need not measure or record requests. O(1).
    pub fn is_empty(&self) -> bool {
        self.limits.len() == 0
    }

    /// Records a `Produce` request when its response is ready, even if it has failed. `bytes` is
    /// the size of the request, including its header. `time` is `None` with `acks=0`.
    #[must_use = "the client is not throttled unless its connection is paused"]
    pub fn record_produce(
        &mut self,
        client: Client<'_>,
        bytes: u64,
        time: Option<Duration>,
        now: Monotonic,
    ) -> i32 {
        self.expire(EXPIRATIONS_PER_REQUEST, now);
        let for_time = time.map_or(0, |time| self.record_time(client, time));
        let for_bytes = self.record(QuotaType::Produce, client, bytes, |_| true);
        self.finish_request(client, for_time.max(for_bytes))
    }

    /// Records a consumer's `Fetch` request, whose response would have this
    /// [size](crate::fetch::FetchCache::response_size).
    ///
    /// If the throttle time is above 0, the bytes are not counted, and the host must send an
    /// [empty response](crate::fetch::FetchCache::throttle) instead. As in Kafka, that goes on while
    /// other clients leave too little of a shared quota, or while one request per sample exceeds
    /// the quota on request time.
    ///
    /// Deviation: a response above [`max_fetch_bytes`](Self::max_fetch_bytes) is sent and counted if
    /// the client is within its quotas without it. The client's next fetch is throttled. Kafka
    /// withholds such a response forever (KAFKA-21397).
    #[must_use = "a throttled fetch gets an empty response"]
    pub fn record_fetch(
        &mut self,
        client: Client<'_>,
        bytes: u64,
        time: Duration,
        now: Monotonic,
    ) -> i32 {
        self.expire(EXPIRATIONS_PER_REQUEST, now);
        let for_time = self.record_time(client, time);
        let is_sent = |for_bytes| for_bytes == 0 && for_time == 0;
        let mut for_bytes = self.record(QuotaType::Fetch, client, bytes, is_sent);
        if for_bytes > 0
            && bytes > self.max_fetch_bytes(client).unsigned_abs().into()
            && is_sent(self.record(QuotaType::Fetch, client, 0, |_| true))
        {
            self.record(QuotaType::Fetch, client, bytes, |_| true);
            for_bytes = 0;
        }
        self.finish_request(client, for_time.max(for_bytes))
    }

    /// Like [`record_fetch`](Self::record_fetch), for a `ShareFetch` (feature `share`). Its records
    /// are locked for the client, so they are sent and counted even if it is throttled.
    #[cfg(feature = "share")]
    #[cfg_attr(docsrs, doc(cfg(feature = "share")))]
    #[must_use = "the client is not throttled unless its connection is paused"]
    pub fn record_share_fetch(
        &mut self,
        client: Client<'_>,
        bytes: u64,
        time: Duration,
        now: Monotonic,
    ) -> i32 {
        self.expire(EXPIRATIONS_PER_REQUEST, now);
        let for_time = self.record_time(client, time);
        let for_bytes = self.record(QuotaType::Fetch, client, bytes, |_| true);
        self.finish_request(client, for_time.max(for_bytes))
    }

    /// Records a request of any other API, even if it is denied or forwarded. The throttle time is
    /// at most [one sample](QuotaConfig::window_size_seconds).
    #[must_use = "the client is not throttled unless its connection is paused"]
    pub fn record_request(&mut self, client: Client<'_>, time: Duration, now: Monotonic) -> i32 {
        self.expire(EXPIRATIONS_PER_REQUEST, now);
        let for_time = self.record_time(client, time);
        self.finish_request(client, for_time)
    }

    /// The most bytes that a consumer can fetch at once without being throttled; [`i32::MAX`]
    /// without a quota. Lower the request's `max_bytes` to this value, and then its `min_bytes` to
    /// `max_bytes`. O(length of the names).
    #[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "as in Kafka")]
    pub fn max_fetch_bytes(&self, client: Client<'_>) -> i32 {
        let Window { sample_count, sample_ms } = self.window;
        self.limits.find(QuotaType::Fetch, client).map_or(i32::MAX, |quota| {
            (quota.limit * f64::from(sample_count - 1) * (sample_ms / 1_000) as f64) as i32
        })
    }

    /// When the oldest rate expires. `None` if there is no rate. O(1).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        Some(self.rates.oldest_use()?.saturating_add(self.window.expiration_ms()))
    }

    /// Frees the rates that have expired. This changes no throttle time, so a host may also call it
    /// at a fixed interval. O(expired rates).
    pub fn handle_timeout(&mut self, now: Monotonic) {
        self.expire(usize::MAX, now);
    }

    /// The current metrics. O(1).
    pub fn stats(&self) -> QuotaStats {
        QuotaStats {
            limits: self.limits.len(),
            rates: self.rates.len(),
            bytes: self.rates.bytes(),
            throttled_requests: self.throttled_requests,
            evictions: self.evictions,
        }
    }

    /// Advances the time, and removes up to `count` rates whose samples have all expired. A new
    /// rate gives the same results.
    fn expire(&mut self, count: usize, now: Monotonic) {
        self.now = self.now.max(now);
        for _ in 0..count {
            if self.next_deadline().is_none_or(|deadline| deadline > self.now) {
                break;
            }
            self.rates.remove_oldest();
        }
    }

    fn record_time(&mut self, client: Client<'_>, time: Duration) -> i32 {
        let nanos = time.as_nanos().try_into().unwrap_or(u64::MAX);
        let throttle_ms = self.record(QuotaType::Request, client, nanos, |_| true);
        throttle_ms.min(self.window.sample_ms.try_into().unwrap_or(i32::MAX))
    }

    /// Records an amount if the client has a quota, and returns the throttle time. The amount is
    /// unrecorded unless `is_counted` accepts that time.
    fn record(
        &mut self,
        quota_type: QuotaType,
        client: Client<'_>,
        amount: u64,
        is_counted: impl FnOnce(i32) -> bool,
    ) -> i32 {
        let Self { window, now, .. } = *self;
        let Some(quota) = self.limits.find(quota_type, client) else { return 0 };
        self.rates.touch(quota.rate, window, now).map_or(0, |samples| {
            let recorded = samples.record(amount, window, now);
            let scale = if quota_type == QuotaType::Request { PERCENT_PER_NANOSECOND } else { 1.0 };
            let usage = samples.measure(window, now);
            let throttle_ms = throttle_time_ms(usage, scale, quota.limit, window);
            if !is_counted(throttle_ms) {
                samples.unrecord(recorded);
            }
            throttle_ms
        })
    }

    /// Enforces the memory limit, and returns the throttle time.
    fn finish_request(&mut self, client: Client<'_>, throttle_ms: i32) -> i32 {
        while self.rates.bytes() > self.bytes_max {
            self.rates.remove_oldest();
            self.evictions += 1;
        }
        if throttle_ms > 0 {
            self.throttled_requests += 1;
            debug!(client.user, client.client_id, throttle_ms, "request throttled");
        }
        throttle_ms
    }
}

/// How long a client must pause for its rate to fall to the limit. The order of the operations is
/// Kafka's, so that the result is too.
#[allow(clippy::cast_possible_truncation, clippy::cast_precision_loss, reason = "as in Kafka")]
fn throttle_time_ms(usage: Usage, scale: f64, limit: f64, window: Window) -> i32 {
    // A young rate is padded with whole samples, so that its first request is not a spike.
    let missing_samples = i64::from(window.sample_count) - 1 - usage.elapsed_ms / window.sample_ms;
    let window_ms = (usage.elapsed_ms + missing_samples.max(0) * window.sample_ms).max(1) as f64;
    let rate = usage.total as f64 * scale / (window_ms / 1_000.0);
    if rate <= limit {
        return 0;
    }
    // `f64::round` needs the standard library.
    let exact = (rate - limit) / limit * window_ms;
    let truncated = exact as i32;
    truncated.saturating_add((exact - f64::from(truncated) >= 0.5).into())
}
