//! A request with one batch, for the tests that are about something else.

use bytes::Bytes;
use kafka_coordination::producer::{
    ClientBatch, LogError, LogValidator, MustClose, ProducerConnection,
};
use kafka_coordination::{ErrorCode, Timestamp, TopicId};

/// What the client gets for a batch that is not stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BatchRejection {
    Respond(ErrorCode),
    Close,
}

impl From<ErrorCode> for BatchRejection {
    fn from(code: ErrorCode) -> Self {
        Self::Respond(code)
    }
}

impl From<LogError> for BatchRejection {
    fn from(error: LogError) -> Self {
        Self::Respond(error.code())
    }
}

impl From<MustClose> for BatchRejection {
    fn from(_: MustClose) -> Self {
        Self::Close
    }
}

/// Kafka's default config, apart from the limit on time: the tests have clocks of their own.
pub(crate) fn config() -> LogValidator {
    let mut config = LogValidator::default();
    config.timestamp_after_max_ms = i64::MAX;
    config
}

pub(crate) trait OneBatch {
    /// Checks and validates the only batch of a request.
    fn check(
        &mut self,
        topic: &str,
        index: i32,
        bytes: impl Into<Bytes>,
    ) -> Result<ClientBatch, BatchRejection>;
}

impl OneBatch for ProducerConnection {
    fn check(
        &mut self,
        topic: &str,
        index: i32,
        bytes: impl Into<Bytes>,
    ) -> Result<ClientBatch, BatchRejection> {
        let batch = self.begin_request(12)?.check(TopicId::ZERO, Some(topic), index, bytes)?;
        Ok(batch.validate(&config(), Timestamp::from_millis(0), &mut |_, _| None)?)
    }
}
