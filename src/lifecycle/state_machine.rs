//! The state machine of a broker's lifecycle.

use super::config::{LifecycleConfig, LifecycleConfigError, Registration};
use super::effect::{BrokerState, Heartbeat, HeartbeatResponse, LifecycleEffect, LifecycleStats};
use crate::error_code::ErrorCode;
use crate::events::{error, info, warn};
use crate::log_directory::LogDirectoryId;
use crate::metadata::ImageUpdate;
use crate::metadata::features::{MV_CORDONING, MV_DIRECTORIES};
use crate::request_id::RequestId;
use crate::sort::sort;
use crate::time::Monotonic;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem;

/// The heartbeat interval while the broker catches up.
const CATCH_UP_INTERVAL_MS: u32 = 10;
/// The delay of the next heartbeat after the first response during a controlled shutdown.
const SHUTDOWN_HEARTBEAT_DELAY_MS: u32 = 50;

/// The lifecycle of one incarnation of a broker. The [module](super) has an example.
///
/// After each call the host executes the effects that [`poll_effect`](Self::poll_effect) returns.
/// At most one request is in flight. Responses to the requests of a lifecycle that was started at
/// an earlier time are ignored. Each call costs O(directories).
#[derive(Clone, Debug)]
#[doc(alias = "BrokerLifecycleManager")]
#[allow(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct BrokerLifecycle {
    config: LifecycleConfig,
    state: BrokerState,
    epoch: Option<i64>,
    is_registered: bool,
    is_ready: bool,
    /// Whether a heartbeat response has arrived since the controlled shutdown began.
    has_shutdown_response: bool,
    /// Whether a request became due while another was in flight. The next request is then sent
    /// without a delay.
    is_request_due: bool,
    in_flight: Option<InFlightRequest>,
    next_request_id: RequestId,
    next_request_at: Option<Monotonic>,
    registration_deadline: Option<Monotonic>,
    metadata_offset: i64,
    metadata_version: i16,
    /// The failed log directories, in the order of their failures.
    offline_directories: Vec<OfflineDirectory>,
    cordoned_directories: Vec<LogDirectoryId>,
    effects: VecDeque<LifecycleEffect>,
    stats: LifecycleStats,
}

#[derive(Clone, Copy, Debug)]
struct InFlightRequest {
    request: RequestId,
    /// For a heartbeat, the number of offline directories that it reports. `None` for a
    /// registration.
    offline_count: Option<usize>,
}

#[derive(Clone, Copy, Debug)]
struct OfflineDirectory {
    id: LogDirectoryId,
    /// When to halt the broker. `None` once the controller has acknowledged the failure, or the
    /// deadline has expired.
    deadline: Option<Monotonic>,
}

impl BrokerLifecycle {
    /// Enters [`BrokerState::Starting`] and sends the first registration.
    ///
    /// # Errors
    /// The same as [`LifecycleConfig::validate`].
    pub fn start(
        mut config: LifecycleConfig,
        now: Monotonic,
    ) -> Result<Self, LifecycleConfigError> {
        config.validate()?;
        sort(&mut config.registration.directories);
        let mut lifecycle = Self {
            registration_deadline: Some(now.saturating_add(config.registration_timeout_ms.into())),
            config,
            state: BrokerState::Starting,
            epoch: None,
            is_registered: false,
            is_ready: false,
            has_shutdown_response: false,
            is_request_due: false,
            in_flight: None,
            next_request_id: RequestId::first_at(now),
            next_request_at: None,
            metadata_offset: -1,
            metadata_version: 0,
            offline_directories: Vec::new(),
            cordoned_directories: Vec::new(),
            effects: VecDeque::new(),
            stats: LifecycleStats::default(),
        };
        lifecycle.transition_to(BrokerState::Starting);
        lifecycle.send_request();
        Ok(lifecycle)
    }

    /// Returns the next effect to execute.
    pub fn poll_effect(&mut self) -> Option<LifecycleEffect> {
        self.effects.pop_front()
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub fn next_deadline(&self) -> Option<Monotonic> {
        let directories =
            self.offline_directories.iter().filter_map(|directory| directory.deadline);
        directories.chain(self.next_request_at).chain(self.registration_deadline).min()
    }

    /// Handles all deadlines that are due. Calling it early or twice is harmless.
    pub fn handle_timeout(&mut self, now: Monotonic) {
        let expire = |deadline: &mut Option<Monotonic>| deadline.take_if(|at| *at <= now).is_some();
        if expire(&mut self.registration_deadline) {
            error!(timeout_ms = self.config.registration_timeout_ms, "the registration timed out");
            self.close();
        }
        for OfflineDirectory { id, deadline } in &mut self.offline_directories {
            if expire(deadline) {
                error!(directory = %id, "the controller has not learnt of a failed directory");
                self.effects.push_back(LifecycleEffect::Halt { directory: *id });
            }
        }
        if expire(&mut self.next_request_at) {
            self.send_request();
        }
    }

    /// Reports the result of [`LifecycleEffect::Register`]: the broker epoch, or an error. A result
    /// for a request that is not in flight is ignored.
    pub fn handle_registration_response(
        &mut self,
        request: RequestId,
        result: Result<i64, ErrorCode>,
        now: Monotonic,
    ) {
        if self
            .in_flight
            .take_if(|it| it.request == request && it.offline_count.is_none())
            .is_none()
        {
            return;
        }
        match result {
            Ok(epoch) => {
                info!(broker = self.config.registration.broker_id, epoch, "registered");
                (self.epoch, self.is_registered) = (Some(epoch), true);
                self.registration_deadline = None;
                self.schedule_request(0, now);
            }
            Err(error) => self.handle_error("BrokerRegistration", error, now),
        }
    }

    /// Reports the result of [`LifecycleEffect::Heartbeat`]. A result for a request that is not in
    /// flight is ignored.
    pub fn handle_heartbeat_response(
        &mut self,
        request: RequestId,
        result: Result<HeartbeatResponse, ErrorCode>,
        now: Monotonic,
    ) {
        let in_flight =
            self.in_flight.take_if(|it| it.request == request && it.offline_count.is_some());
        let Some(InFlightRequest { offline_count: Some(offline_count), .. }) = in_flight else {
            return;
        };
        let response = match result {
            Ok(response) => response,
            Err(error) => return self.handle_error("BrokerHeartbeat", error, now),
        };
        for directory in self.offline_directories.iter_mut().take(offline_count) {
            directory.deadline = None;
        }
        let mut delay_ms = self.config.heartbeat_interval_ms;
        match self.state {
            BrokerState::Starting => {
                delay_ms = CATCH_UP_INTERVAL_MS;
                if response.is_caught_up {
                    self.transition_to(BrokerState::Recovery);
                }
            }
            BrokerState::Recovery if !response.is_fenced => {
                self.transition_to(BrokerState::Running);
            }
            BrokerState::Running if response.is_fenced => {
                info!(broker = self.config.registration.broker_id, "the broker is fenced");
            }
            BrokerState::PendingControlledShutdown if response.should_shut_down => self.close(),
            BrokerState::PendingControlledShutdown if !self.has_shutdown_response => {
                self.has_shutdown_response = true;
                delay_ms = SHUTDOWN_HEARTBEAT_DELAY_MS;
            }
            _ => {}
        }
        self.schedule_request(delay_ms, now);
    }

    /// Reports a metadata update after the host has applied it. Heartbeats carry the update's
    /// offset from now on.
    ///
    /// The broker re-registers if `metadata.version` now supports directory ids and the broker's
    /// registration in the image has no directories (KAFKA-16162).
    pub fn handle_update(&mut self, update: &ImageUpdate, now: Monotonic) {
        let image = update.image();
        self.published(update.offset(), image.metadata_version().unwrap_or(0));
        let Registration { broker_id, incarnation_id, .. } = self.config.registration;
        let lacks_directories = image.broker(broker_id).is_some_and(|broker| {
            broker.incarnation_id() == incarnation_id && broker.directories().is_empty()
        });
        if lacks_directories
            && self.metadata_version >= MV_DIRECTORIES
            && (update.has_feature_changes() || update.brokers().any(|id| id == broker_id))
        {
            self.register_again(now);
        }
    }

    /// Sets the metadata offset for heartbeats, and the `metadata.version`. A host that does not
    /// use `MetadataLoader` calls this instead of [`handle_update`](Self::handle_update).
    pub const fn published(&mut self, offset: i64, metadata_version: i16) {
        (self.metadata_offset, self.metadata_version) = (offset, metadata_version);
    }

    /// Re-registers the broker. The broker keeps its epoch and its state.
    pub fn register_again(&mut self, now: Monotonic) {
        self.is_registered = false;
        self.schedule_request(0, now);
    }

    /// Reports that the broker is ready to be unfenced.
    #[doc(alias = "setReadyToUnfence")]
    pub fn ready(&mut self, now: Monotonic) {
        self.is_ready = true;
        self.schedule_request(0, now);
    }

    /// Reports that a log directory has failed. A broker with only one directory should stop
    /// instead.
    ///
    /// Deviation: each failure has its own timeout, which is cancelled only by the response to a
    /// heartbeat that reported the failure. In Kafka, any in-flight heartbeat or a second failure
    /// also cancels the timeout.
    pub fn directory_failed(&mut self, id: LogDirectoryId, now: Monotonic) {
        if self.state == BrokerState::ShuttingDown {
            return;
        }
        if !self.offline_directories.iter().any(|directory| directory.id == id) {
            warn!(directory = %id, "a log directory has failed");
            let deadline = now.saturating_add(self.config.directory_failure_timeout_ms.into());
            self.offline_directories.push(OfflineDirectory { id, deadline: Some(deadline) });
        }
        if self.is_registered {
            self.schedule_request(0, now);
        }
    }

    /// Replaces the set of cordoned directories, which accept no new replicas (KIP-1066). The call
    /// is ignored unless the published `metadata.version` is at least 30.
    pub fn cordon(&mut self, directories: &[LogDirectoryId], now: Monotonic) {
        if self.metadata_version < MV_CORDONING {
            return;
        }
        self.cordoned_directories = directories.into();
        sort(&mut self.cordoned_directories);
        self.cordoned_directories.dedup();
        if self.is_registered {
            self.schedule_request(0, now);
        }
    }

    /// Begins a controlled shutdown. A broker that is not running yet shuts down at once.
    ///
    /// There is no timeout: Kafka calls [`close`](Self::close) after five minutes.
    #[doc(alias = "beginControlledShutdown")]
    pub fn shut_down(&mut self, now: Monotonic) {
        match self.state {
            BrokerState::Running => {
                self.transition_to(BrokerState::PendingControlledShutdown);
                self.schedule_request(0, now);
            }
            BrokerState::PendingControlledShutdown => {}
            _ => self.close(),
        }
    }

    /// Enters [`BrokerState::ShuttingDown`] without notifying the controller.
    pub fn close(&mut self) {
        if self.state != BrokerState::ShuttingDown {
            (self.in_flight, self.next_request_at, self.registration_deadline) = (None, None, None);
            self.offline_directories.clear();
            self.effects.retain(|effect| {
                !matches!(
                    effect,
                    LifecycleEffect::Register { .. } | LifecycleEffect::Heartbeat { .. }
                )
            });
            self.transition_to(BrokerState::ShuttingDown);
        }
    }

    /// The state.
    pub const fn state(&self) -> BrokerState {
        self.state
    }

    /// The broker epoch, once the broker is registered.
    pub const fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// The content of [`LifecycleEffect::Register`].
    pub const fn registration(&self) -> &Registration {
        &self.config.registration
    }

    /// The counters.
    pub const fn stats(&self) -> LifecycleStats {
        self.stats
    }

    fn transition_to(&mut self, state: BrokerState) {
        info!(broker = self.config.registration.broker_id, ?state, "the broker's state changed");
        self.state = state;
        self.effects.push_back(LifecycleEffect::Entered(state));
    }

    fn handle_error(&mut self, api: &'static str, error: ErrorCode, now: Monotonic) {
        warn!(api, %error, "a request to the controller failed");
        self.stats.failures += 1;
        self.effects.push_back(LifecycleEffect::Failed(error));
        self.is_request_due = false;
        self.schedule_request(self.config.heartbeat_interval_ms, now);
    }

    /// Reschedules the next request to be sent after `delay_ms`.
    fn schedule_request(&mut self, delay_ms: u32, now: Monotonic) {
        if self.state == BrokerState::ShuttingDown {
            return;
        }
        if mem::take(&mut self.is_request_due) || delay_ms == 0 {
            self.next_request_at = None;
            self.send_request();
        } else {
            self.next_request_at = Some(now.saturating_add(delay_ms.into()));
        }
    }

    fn send_request(&mut self) {
        if self.in_flight.is_some() {
            self.is_request_due = true;
            return;
        }
        let request = self.next_request_id.take_next();
        let Some(broker_epoch) = self.epoch.filter(|_| self.is_registered) else {
            self.stats.registrations += 1;
            self.in_flight = Some(InFlightRequest { request, offline_count: None });
            return self.effects.push_back(LifecycleEffect::Register { request });
        };
        let mut offline_directories: Vec<_> =
            self.offline_directories.iter().map(|it| it.id).collect();
        sort(&mut offline_directories);
        let reports_cordoned =
            self.state > BrokerState::Starting && self.metadata_version >= MV_CORDONING;
        let heartbeat = Heartbeat {
            broker_id: self.config.registration.broker_id,
            broker_epoch,
            metadata_offset: self.metadata_offset,
            want_fence: !self.is_ready,
            want_shut_down: self.state == BrokerState::PendingControlledShutdown,
            offline_directories,
            cordoned_directories: reports_cordoned.then(|| self.cordoned_directories.clone()),
        };
        self.stats.heartbeats += 1;
        self.in_flight =
            Some(InFlightRequest { request, offline_count: Some(self.offline_directories.len()) });
        self.effects.push_back(LifecycleEffect::Heartbeat { request, heartbeat });
    }
}
