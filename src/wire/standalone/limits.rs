//! The warnings that clients can cause thousands of times a second.

use alloc::collections::BTreeMap;
use core::fmt::Display;
use core::net::IpAddr;

use super::format::{Damage, Object};
use crate::error_code::ErrorCode;
use crate::events::{WarningInterval, warn};
use crate::time::Monotonic;
use crate::wire::Preamble;

/// When each warning was last logged.
#[derive(Debug, Default)]
pub(super) struct Limits(BTreeMap<&'static str, WarningInterval>);

impl Limits {
    /// `limit` names a field of the config.
    pub(super) fn reached(&mut self, limit: &'static str, now: Monotonic) {
        if self.is_due(limit, now) {
            warn!(limit, "a limit of the broker is reached");
        }
    }

    /// Returns the error for a client that needs a batch of this object.
    pub(super) fn unreadable(
        &mut self,
        (object, damage): (Object, Damage),
        now: Monotonic,
    ) -> ErrorCode {
        if self.is_due("unreadable", now) {
            warn!(%object, reason = damage.reason.as_str(), "a stored batch cannot be read");
        }
        ErrorCode::KafkaStorageError
    }

    /// For a request that closes its connection, which is all that its client learns.
    pub(super) fn unserved(
        &mut self,
        client: IpAddr,
        request: Option<Preamble>,
        reason: &dyn Display,
        now: Monotonic,
    ) {
        if self.is_due("unserved", now) {
            let api_key = request.map(|it| it.api_key);
            let api_version = request.map(|it| it.api_version);
            warn!(%client, api_key, api_version, %reason, "a request cannot be served, and closes its connection");
        }
    }

    fn is_due(&mut self, warning: &'static str, now: Monotonic) -> bool {
        self.0.entry(warning).or_default().is_due(now)
    }
}
