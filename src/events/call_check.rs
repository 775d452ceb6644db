//! Notices a call that a host leaves out.
//!
//! One late call proves nothing: the process may have been paused, and the requests that queued up
//! meanwhile then arrive before the timer runs. So a state machine looks for undone work at
//! intervals, in the calls that it does get, and warns when several checks in a row miss one call.

use super::WarningInterval;
use crate::time::Monotonic;

/// The least time between two checks, in milliseconds.
pub(crate) const CHECK_INTERVAL_MS: i64 = 2_500;

/// How many checks in a row must miss a call. They span at least five seconds.
const CHECKS_BEFORE_WARNING: u8 = 3;

/// The calls that the host of a state machine must make.
pub(crate) trait HostCall: Copy + Eq {
    /// A number below 16 that no other call has.
    fn index(self) -> u8;
}

/// Which calls a host has made, and which call the latest checks have missed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallCheck<C> {
    /// One bit for each call that the host has made at least once.
    made: u16,
    next_check: Monotonic,
    /// The call that the latest checks have missed, and the number of those checks.
    missed: Option<(C, u8)>,
    warning: WarningInterval,
}

impl<C> Default for CallCheck<C> {
    fn default() -> Self {
        Self {
            made: 0,
            next_check: Monotonic::from_millis(i64::MIN),
            missed: None,
            warning: WarningInterval::default(),
        }
    }
}

impl<C: HostCall> CallCheck<C> {
    /// Records that the host has made a call. The checks that have missed it no longer count.
    #[inline]
    pub(crate) fn made(&mut self, call: C) {
        self.made |= 1 << call.index();
        self.missed.take_if(|(missed, _)| *missed == call);
    }

    /// Whether the host has not made this call yet.
    pub(crate) fn was_never_made(&self, call: C) -> bool {
        self.made & (1 << call.index()) == 0
    }

    /// Whether it is time for the next check.
    #[inline]
    pub(crate) fn is_due(&self, now: Monotonic) -> bool {
        // A clock at its maximum would make every call a check.
        self.next_check <= now && self.next_check.as_millis() < i64::MAX
    }

    /// Records the call that a check has missed, if any. Returns it if a warning is due.
    pub(crate) fn record(&mut self, missing: Option<C>, now: Monotonic) -> Option<C> {
        self.next_check = now.saturating_add(CHECK_INTERVAL_MS);
        let earlier = self.missed.take();
        let call = missing?;
        let earlier_checks = earlier.filter(|(missed, _)| *missed == call).map_or(0, |it| it.1);
        let checks = earlier_checks.saturating_add(1);
        self.missed = Some((call, checks));
        (checks >= CHECKS_BEFORE_WARNING && self.warning.is_due(now)).then_some(call)
    }
}
