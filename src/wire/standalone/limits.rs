//! The warnings that clients can cause thousands of times a second.

use alloc::collections::BTreeMap;
use core::fmt::Display;

use super::client::Client;
use super::format::{Damage, Object};
use crate::events::{WarningInterval, warn};
use crate::time::Monotonic;
use crate::wire::Preamble;

/// The interval that the warnings about a slow storage share.
pub(super) const SLOW_STORAGE: &str = "slow storage";

/// When each warning was last logged.
#[derive(Debug, Default)]
pub(super) struct Limits(BTreeMap<&'static str, WarningInterval>);

impl Limits {
    /// `limit` names a field of the config.
    pub(super) fn reached(&mut self, limit: &'static str, now: Monotonic) {
        self.warn_of_limit(limit, limit, now);
    }

    /// For a limit that producers reach because the storage is slower than they are.
    pub(super) fn queue_is_full(&mut self, limit: &'static str, now: Monotonic) {
        self.warn_of_limit(limit, SLOW_STORAGE, now);
    }

    fn warn_of_limit(&mut self, limit: &'static str, interval: &'static str, now: Monotonic) {
        if self.is_due(interval, now) {
            warn!(limit, "a limit of the broker is reached");
        }
    }

    /// For an object with a batch that cannot be used.
    pub(super) fn unreadable(&mut self, (object, damage): (Object, Damage), now: Monotonic) {
        if self.is_due("unreadable", now) {
            warn!(%object, reason = damage.reason.as_str(), "a stored batch cannot be read");
        }
    }

    /// For a request that closes its connection, which is all that its client learns.
    pub(super) fn unserved(
        &mut self,
        client: &Client,
        frame: &[u8],
        reason: &dyn Display,
        now: Monotonic,
    ) {
        if !self.is_due("unserved", now) {
            return;
        }
        let request = Preamble::read(frame).ok();
        let api_key = request.map(|it| it.api_key);
        let api_version = request.map(|it| it.api_version);
        let has_prefix = frame
            .split_first_chunk()
            .is_some_and(|(prefix, rest)| u32::from_be_bytes(*prefix) as usize == rest.len());
        warn!(
            connection = client.connection.0,
            client = %client.address,
            api_key,
            api_version,
            %reason,
            hint = has_prefix.then_some("pass each frame to Broker::receive without its length prefix"),
            "a request cannot be served, and closes its connection"
        );
    }

    pub(super) fn is_due(&mut self, warning: &'static str, now: Monotonic) -> bool {
        self.0.entry(warning).or_default().is_due(now)
    }

    /// From when on a warning is due.
    pub(super) fn next_due(&self, warning: &'static str) -> Monotonic {
        self.0.get(warning).and_then(|it| it.end()).unwrap_or(Monotonic::from_millis(i64::MIN))
    }
}
