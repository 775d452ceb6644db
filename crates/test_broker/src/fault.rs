//! The faults of requests, and the choice of the requests that get them.

use kafka_coordination::ErrorCode;
use kafka_coordination::wire::bytes::Bytes;
use kafka_coordination::wire::decode_request;
use kafka_coordination::wire::dispatch::{APIS, DATA_APIS};
use kafka_coordination::wire::kafka_protocol::messages::{ApiKey, RequestHeader, RequestKind};
use std::fmt;
use std::panic::Location;
use std::time::Duration;

type Condition = Box<dyn Fn(&RequestHeader, &RequestKind) -> bool + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Fail(ErrorCode),
    Delay(Duration),
    LoseRequest,
    LoseResponse,
}

/// What happens to the next request of an API, once it is [injected](crate::TestBroker::inject).
///
/// A consumer nearly always has a `Fetch` waiting in the broker. If a new fault would fire for that request,
/// the request returns no records, and the consumer's next `Fetch` gets the fault.
///
/// A fault that has not fired when the broker is dropped fails the test:
///
/// ```should_panic
/// use kafka_coordination_test_broker::{ApiKey, ErrorCode, Fault, TestBroker};
///
/// let broker = TestBroker::start();
/// // The second and the third commit of one client fail.
/// let fault = Fault::fail(ApiKey::OffsetCommit, ErrorCode::NotCoordinator);
/// broker.inject(fault.client_id("billing").skip(1).times(2));
/// ```
#[must_use = "a fault does nothing until it is injected"]
pub struct Fault {
    api: ApiKey,
    action: Action,
    conditions: Vec<Condition>,
    skips: usize,
    /// How often it has yet to fire.
    remaining: usize,
    repeats: bool,
    created_at: &'static Location<'static>,
}

impl Fault {
    /// The request takes no effect, and gets this error for all its partitions, topics or groups. A `Produce`
    /// with `acks=0` has no response, so its connection is closed. As during a real load, a `SyncGroup` gets
    /// `REBALANCE_IN_PROGRESS` in place of `COORDINATOR_LOAD_IN_PROGRESS`.
    ///
    /// # Panics
    /// For `NONE` and `DUPLICATE_SEQUENCE_NUMBER`, which clients take for a success. Also for an API other
    /// than `Produce`, `Fetch`, `ListOffsets`, `CreateTopics`, `CreatePartitions`, `DeleteTopics` and those
    /// of groups and transactions. [`lose_request`](Self::lose_request) works for any API.
    #[track_caller]
    pub fn fail(api: ApiKey, error: ErrorCode) -> Self {
        let is_success = matches!(error, ErrorCode::None | ErrorCode::DuplicateSequenceNumber);
        assert!(!is_success, "a request cannot fail with the error code {error}");
        let can_fail = DATA_APIS.iter().chain(&APIS).any(|(key, _)| *key == api)
            || matches!(
                api,
                ApiKey::CreateTopics | ApiKey::CreatePartitions | ApiKey::DeleteTopics
            );
        assert!(can_fail, "{api:?} cannot fail with an error code: use `Fault::lose_request`");
        Self::new(api, Action::Fail(error))
    }

    /// The request starts this much later, and the later requests of its connection wait for it. It
    /// takes effect even if its client has given up by then. [`clear_faults`](crate::TestBroker::clear_faults)
    /// ends the delay.
    #[track_caller]
    pub fn delay(api: ApiKey, duration: Duration) -> Self {
        Self::new(api, Action::Delay(duration))
    }

    /// The request takes no effect, and its connection is closed.
    #[track_caller]
    pub fn lose_request(api: ApiKey) -> Self {
        Self::new(api, Action::LoseRequest)
    }

    /// The request takes effect, and its connection is closed in place of the response.
    #[track_caller]
    pub fn lose_response(api: ApiKey) -> Self {
        Self::new(api, Action::LoseResponse)
    }

    #[track_caller]
    fn new(api: ApiKey, action: Action) -> Self {
        let created_at = Location::caller();
        Self { api, action, conditions: vec![], skips: 0, remaining: 1, repeats: false, created_at }
    }

    /// Chooses only the requests of clients with this `client.id`.
    pub fn client_id(self, id: &str) -> Self {
        let id = id.to_owned();
        self.when(move |header, _| header.client_id.as_deref() == Some(&id))
    }

    /// Chooses only the requests that meet this condition, and any earlier ones. The condition runs
    /// under the broker's lock, so it must not call the broker. It also runs for a `Fetch` that was
    /// already waiting when the fault was injected, though the fault only takes the next one.
    ///
    /// From version 13 on, `Produce` and `Fetch` have the id of a topic and an empty name. A condition on the
    /// name never matches these, and librdkafka sends such fetches. To choose the requests for one topic, give
    /// its client an own [`client_id`](Self::client_id).
    pub fn when(
        mut self,
        condition: impl Fn(&RequestHeader, &RequestKind) -> bool + Send + 'static,
    ) -> Self {
        self.conditions.push(Box::new(condition));
        self
    }

    /// Lets this many of the chosen requests pass first. A request that an earlier fault takes does not count,
    /// so two faults with `skip(1)` and `skip(3)` fire for the second and the fifth request.
    pub const fn skip(mut self, requests: usize) -> Self {
        self.skips = requests;
        self
    }

    /// Fires for this many requests, in place of one.
    ///
    /// # Panics
    /// For 0.
    #[track_caller]
    pub const fn times(mut self, requests: usize) -> Self {
        assert!(requests > 0, "a fault must fire at least once");
        self.remaining = requests;
        self
    }

    /// Goes on firing until [`clear_faults`](crate::TestBroker::clear_faults).
    pub const fn repeat(mut self) -> Self {
        self.repeats = true;
        self
    }

    pub(crate) const fn is_pending(&self) -> bool {
        self.remaining > 0
    }

    /// Returns the action, if the fault fires for this request.
    pub(crate) fn fire(&mut self, api_key: i16, frame: &Bytes) -> Option<Action> {
        if !self.chooses(api_key, frame) {
            return None;
        }
        if self.skips > 0 {
            self.skips -= 1;
            return None;
        }
        self.remaining = self.remaining.saturating_sub(1);
        Some(self.action)
    }

    pub(crate) fn would_fire(&self, api_key: i16, frame: &Bytes) -> bool {
        self.skips == 0 && self.chooses(api_key, frame)
    }

    fn chooses(&self, api_key: i16, frame: &Bytes) -> bool {
        let is_active = self.is_pending() || self.repeats;
        if !is_active || self.api as i16 != api_key {
            return false;
        }
        self.conditions.is_empty()
            || decode_request(frame.clone()).is_ok_and(|(header, request)| {
                self.conditions.iter().all(|condition| condition(&header, &request))
            })
    }
}

impl fmt::Debug for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { api, action, remaining, created_at, .. } = self;
        write!(f, "{action:?} for {remaining} more {api:?}, created at {created_at}")
    }
}
