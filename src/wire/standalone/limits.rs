//! The warnings about limits that are reached.

use alloc::collections::BTreeMap;

use crate::events::warn;
use crate::time::Monotonic;

const WARNING_INTERVAL_MS: i64 = 10_000;

/// When each limit was last logged. Clients can reach one thousands of times a second.
#[derive(Debug, Default)]
pub(super) struct Limits(BTreeMap<&'static str, Monotonic>);

impl Limits {
    /// `limit` names a field of the config.
    pub(super) fn reached(&mut self, limit: &'static str, now: Monotonic) {
        if self.0.get(limit).is_none_or(|last| now.millis_since(*last) >= WARNING_INTERVAL_MS) {
            self.0.insert(limit, now);
            warn!(limit, "a limit of the broker is reached");
        }
    }
}
