//! The baseline for topology description requests (KIP-1331): backoff windows in a hash map, with
//! no jitter and only the validation that the response needs.

use foldhash::fast::FixedState;
use hashbrown::HashMap;

#[derive(Clone, Copy)]
struct BackoffWindow {
    epoch: i32,
    attempts: i32,
    deadline: i64,
}

/// Backoff windows by group id.
pub(crate) struct BackoffWindows(HashMap<Box<str>, BackoffWindow, FixedState>);

impl BackoffWindows {
    pub(crate) fn new() -> Self {
        Self(HashMap::with_hasher(FixedState::with_seed(0x5eed)))
    }

    pub(crate) fn is_active(&self, group_id: &str, epoch: i32, now: i64) -> bool {
        self.0.get(group_id).is_some_and(|window| window.epoch == epoch && now < window.deadline)
    }

    /// Starts a backoff window, unless one is active. Returns whether it started one.
    pub(crate) fn arm(&mut self, group_id: &str, epoch: i32, now: i64) -> bool {
        let Some(window) = self.0.get_mut(group_id) else {
            let window = BackoffWindow { epoch, attempts: 0, deadline: now + 30_000 };
            self.0.insert(group_id.into(), window);
            return true;
        };
        if window.epoch == epoch && now < window.deadline {
            return false;
        }
        let attempts = if window.epoch == epoch { window.attempts + 1 } else { 0 };
        let delay = (30_000_i64 << attempts.min(7)).min(3_600_000);
        *window = BackoffWindow { epoch, attempts, deadline: now + delay };
        true
    }
}
