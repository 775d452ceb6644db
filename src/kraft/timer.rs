//! A deadline that can be reset.

use crate::time::Monotonic;

/// A deadline, and the time at which it was set. A `now` before that time is clamped to it, so time
/// never goes backwards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Timer {
    started_at: Monotonic,
    deadline: Monotonic,
}

impl Timer {
    /// A timer that expires in `duration_ms` milliseconds.
    pub(super) fn new(duration_ms: i64, now: Monotonic) -> Self {
        Self { started_at: now, deadline: now.saturating_add(duration_ms) }
    }

    pub(super) const fn deadline(self) -> Monotonic {
        self.deadline
    }

    /// Milliseconds until the timer expires; 0 if it has expired.
    pub(super) fn remaining_ms(self, now: Monotonic) -> i64 {
        self.deadline.millis_since(self.started_at.max(now))
    }

    /// Restarts the timer, to expire in `duration_ms` milliseconds.
    pub(super) fn reset(&mut self, duration_ms: i64, now: Monotonic) {
        self.started_at = self.started_at.max(now);
        self.deadline = self.started_at.saturating_add(duration_ms);
    }
}

#[cfg(test)]
mod tests {
    use super::Timer;
    use crate::time::Monotonic;

    const fn at(ms: i64) -> Monotonic {
        Monotonic::from_millis(ms)
    }

    #[test]
    fn expires_at_its_deadline_and_can_be_reset() {
        let mut timer = Timer::new(100, at(1_000));
        assert_eq!(timer.remaining_ms(at(1_099)), 1);
        assert_eq!(timer.remaining_ms(at(1_100)), 0);
        assert_eq!(timer.remaining_ms(at(9_000)), 0);
        timer.reset(100, at(9_000));
        assert_eq!((timer.remaining_ms(at(9_001)), timer.deadline()), (99, at(9_100)));
    }

    #[test]
    fn a_time_before_the_last_reset_is_clamped() {
        let mut timer = Timer::new(100, at(1_000));
        assert_eq!(timer.remaining_ms(at(900)), 100);
        timer.reset(100, at(1_060));
        timer.reset(100, at(900));
        assert_eq!(timer.deadline(), at(1_160));
    }

    #[test]
    fn extreme_times_do_not_overflow() {
        let timer = Timer::new(i64::MAX, at(5));
        assert_eq!(timer.remaining_ms(at(i64::MIN)), i64::MAX - 5);
        assert_eq!(Timer::new(0, at(i64::MIN)).remaining_ms(at(i64::MAX)), 0);
    }
}
