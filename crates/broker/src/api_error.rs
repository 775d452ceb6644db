//! An error code with its message. Kafka: `ApiError`.

use kafka_coordination::ErrorCode;
use std::borrow::Cow;
use std::fmt::Display;

/// The error for one entry of a request, such as a topic or a config resource.
#[derive(Clone, Debug)]
pub(crate) struct ApiError {
    pub(crate) code: ErrorCode,
    pub(crate) message: Cow<'static, str>,
}

impl ApiError {
    pub(crate) const fn new(code: ErrorCode, message: &'static str) -> Self {
        Self { code, message: Cow::Borrowed(message) }
    }

    pub(crate) fn of(code: ErrorCode, error: &impl Display) -> Self {
        Self { code, message: Cow::Owned(error.to_string()) }
    }
}

impl From<(ErrorCode, String)> for ApiError {
    fn from((code, message): (ErrorCode, String)) -> Self {
        Self { code, message: Cow::Owned(message) }
    }
}

impl From<ApiError> for (ErrorCode, String) {
    fn from(error: ApiError) -> Self {
        (error.code, error.message.into_owned())
    }
}

impl From<ErrorCode> for ApiError {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.name())
    }
}
