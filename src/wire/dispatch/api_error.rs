//! The error of one topic or resource in the response of an admin API. Kafka: `ApiError`.

use alloc::string::String;
use kafka_protocol::protocol::StrBytes;

use crate::error_code::ErrorCode;

/// A code and its message, which may be empty.
pub(in crate::wire) type ApiError = (ErrorCode, String);

/// A message as each version can encode it, or `None` for an empty one. It may quote a string of the
/// request that has the greatest length by itself.
pub(super) fn message_field(mut message: String) -> Option<StrBytes> {
    let max = message.len().min(i16::MAX.unsigned_abs().into());
    let end = (1..=max).rev().find(|end| message.is_char_boundary(*end))?;
    message.truncate(end);
    Some(StrBytes::from_string(message))
}

/// The code of a denial, with Kafka's message for it.
pub(super) fn denied(code: ErrorCode) -> ApiError {
    let message = match code {
        ErrorCode::TopicAuthorizationFailed => "Topic authorization failed.",
        ErrorCode::GroupAuthorizationFailed => "Group authorization failed.",
        _ => "Cluster authorization failed.",
    };
    (code, message.into())
}
