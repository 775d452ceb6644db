//! The fields of version 2 of `ShareFetch` and `ShareAcknowledge`.

use kafka_protocol::messages::{
    ShareAcknowledgeRequest, ShareAcknowledgeResponse, ShareFetchRequest,
};

use super::{FIRST_PRIVATE_TAG, PrivateTagField};

pub(in crate::wire) const SHARE_ACQUIRE_MODE: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 12, default: &[0] };
pub(in crate::wire) const IS_RENEW_ACK: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 13, default: &[0] };
pub(in crate::wire) const LOCK_TIMEOUT: PrivateTagField =
    PrivateTagField { tag: FIRST_PRIVATE_TAG + 14, default: &[0; 4] };

/// The `ShareAcquireMode` field of `ShareFetch`, from version 2 on (KIP-1206).
pub trait AcquireModeField: Sized {
    /// 0 to acquire whole batches, as in version 1; 1 to acquire at most `max_records`.
    fn share_acquire_mode(&self) -> i8;

    /// Sets the acquire mode.
    #[must_use]
    fn with_share_acquire_mode(self, mode: i8) -> Self;
}

impl AcquireModeField for ShareFetchRequest {
    fn share_acquire_mode(&self) -> i8 {
        i8::from_be_bytes(SHARE_ACQUIRE_MODE.get(&self.unknown_tagged_fields))
    }

    fn with_share_acquire_mode(mut self, mode: i8) -> Self {
        SHARE_ACQUIRE_MODE.set(&mut self.unknown_tagged_fields, &mode.to_be_bytes());
        self
    }
}

/// The `IsRenewAck` field of `ShareFetch` and `ShareAcknowledge`, from version 2 on (KIP-1222).
pub trait RenewAckField: Sized {
    /// Whether the request may renew locks. Such a `ShareFetch` fetches nothing.
    fn is_renew_ack(&self) -> bool;

    /// Sets whether the request may renew locks.
    #[must_use]
    fn with_is_renew_ack(self, is_renew_ack: bool) -> Self;
}

macro_rules! renew_ack_field {
    ($($request:ty),*) => {$(
        impl RenewAckField for $request {
            fn is_renew_ack(&self) -> bool {
                IS_RENEW_ACK.get(&self.unknown_tagged_fields) != [0]
            }

            fn with_is_renew_ack(mut self, is_renew_ack: bool) -> Self {
                IS_RENEW_ACK.set(&mut self.unknown_tagged_fields, &[is_renew_ack.into()]);
                self
            }
        }
    )*};
}

renew_ack_field!(ShareFetchRequest, ShareAcknowledgeRequest);

/// The `AcquisitionLockTimeoutMs` field of a `ShareAcknowledge` response, from version 2 on
/// (KIP-1222).
pub trait LockTimeoutField: Sized {
    /// How long a renewed lock lasts; 0 in version 1.
    fn acquisition_lock_timeout_ms(&self) -> i32;

    /// Sets how long a renewed lock lasts.
    #[must_use]
    fn with_acquisition_lock_timeout_ms(self, timeout_ms: i32) -> Self;
}

impl LockTimeoutField for ShareAcknowledgeResponse {
    fn acquisition_lock_timeout_ms(&self) -> i32 {
        i32::from_be_bytes(LOCK_TIMEOUT.get(&self.unknown_tagged_fields))
    }

    fn with_acquisition_lock_timeout_ms(mut self, timeout_ms: i32) -> Self {
        LOCK_TIMEOUT.set(&mut self.unknown_tagged_fields, &timeout_ms.to_be_bytes());
        self
    }
}
