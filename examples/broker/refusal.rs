//! An error of a response, with its message.

use kafka_coordination::ErrorCode;
use std::borrow::Cow;
use std::fmt::Display;

/// Why a part of a request is refused.
#[derive(Clone, Debug)]
pub(crate) struct Refusal {
    pub(crate) code: ErrorCode,
    pub(crate) text: Cow<'static, str>,
}

impl Refusal {
    pub(crate) const fn new(code: ErrorCode, text: &'static str) -> Self {
        Self { code, text: Cow::Borrowed(text) }
    }

    pub(crate) fn of(code: ErrorCode, error: &impl Display) -> Self {
        Self { code, text: Cow::Owned(error.to_string()) }
    }
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Self {
        Self::new(code, code.name())
    }
}
