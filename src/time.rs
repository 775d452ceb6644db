//! Points in time, injected by the host.
//!
//! Two clocks are never mixed: [`Monotonic`] is for timeouts, evictions and deadlines,
//! [`Timestamp`] for times that are stored and outlive a restart. No state machine of this crate
//! reads a clock. [`Clock`] and its two implementations are a convenience for hosts and tests,
//! which read the time and pass it in.

#[cfg(feature = "std")]
use std::{
    sync::OnceLock,
    time::{Instant, SystemTime, UNIX_EPOCH},
};

/// A point on the host's monotonic clock, in milliseconds from any fixed origin.
///
/// It is meaningful only in the process that read the clock. Deadlines expire only as this time
/// advances, so all values that a state machine gets must come from one clock, with one origin. A
/// clock that goes backwards causes no panic, but delays every deadline by as much.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Monotonic(i64);

impl Monotonic {
    /// The point `ms` milliseconds after the clock's origin.
    pub const fn from_millis(ms: i64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the clock's origin.
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// Milliseconds from `earlier` to this point: 0 if `earlier` is later, at most [`i64::MAX`].
    pub const fn millis_since(self, earlier: Self) -> i64 {
        millis_between(earlier.0, self.0)
    }

    /// The point `ms` milliseconds after this one (before it, if negative), kept within the type's
    /// range.
    #[must_use]
    pub const fn saturating_add(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

/// A wall-clock time, in milliseconds since the Unix epoch; negative before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize))]
pub struct Timestamp(i64);

impl Timestamp {
    /// The time `ms` milliseconds after the Unix epoch.
    pub const fn from_millis(ms: i64) -> Self {
        Self(ms)
    }

    /// Milliseconds since the Unix epoch.
    pub const fn as_millis(self) -> i64 {
        self.0
    }

    /// Milliseconds from `earlier` to this time: 0 if `earlier` is later, at most [`i64::MAX`].
    pub const fn millis_since(self, earlier: Self) -> i64 {
        millis_between(earlier.0, self.0)
    }

    /// The time `ms` milliseconds after this one (before it, if negative), kept within the type's
    /// range.
    #[must_use]
    pub const fn saturating_add(self, ms: i64) -> Self {
        Self(self.0.saturating_add(ms))
    }
}

const fn millis_between(earlier: i64, later: i64) -> i64 {
    if later > earlier { later.saturating_sub(earlier) } else { 0 }
}

/// A host's source of time, so that a test can substitute another clock.
pub trait Clock {
    /// Returns the current time on the monotonic clock.
    fn monotonic(&self) -> Monotonic;

    /// Returns the current wall-clock time.
    fn timestamp(&self) -> Timestamp;
}

impl<C: Clock + ?Sized> Clock for &C {
    fn monotonic(&self) -> Monotonic {
        (**self).monotonic()
    }

    fn timestamp(&self) -> Timestamp {
        (**self).timestamp()
    }
}

/// The operating system's clocks. The monotonic time starts at zero when the process creates its
/// first such value, and all of them share that origin.
///
/// ```
/// use kafka_coordination::{Clock, SystemClock};
/// use std::{thread, time::Duration};
///
/// let clock = SystemClock::new();
/// let start = clock.monotonic();
/// thread::sleep(Duration::from_millis(2));
/// assert!(clock.monotonic().millis_since(start) >= 2);
/// ```
#[cfg(feature = "std")]
#[cfg_attr(docsrs, doc(cfg(feature = "std")))]
#[derive(Clone, Copy, Debug)]
pub struct SystemClock {
    origin: Instant,
}

#[cfg(feature = "std")]
impl SystemClock {
    /// A clock that agrees with every other one of the process.
    pub fn new() -> Self {
        static ORIGIN: OnceLock<Instant> = OnceLock::new();
        Self { origin: *ORIGIN.get_or_init(Instant::now) }
    }
}

#[cfg(feature = "std")]
impl Default for SystemClock {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(feature = "std")]
impl Clock for SystemClock {
    fn monotonic(&self) -> Monotonic {
        Monotonic(saturating_i64(self.origin.elapsed().as_millis()))
    }

    fn timestamp(&self) -> Timestamp {
        Timestamp(match SystemTime::now().duration_since(UNIX_EPOCH) {
            Ok(after) => saturating_i64(after.as_millis()),
            Err(before) => -saturating_i64(before.duration().as_millis()),
        })
    }
}

#[cfg(feature = "std")]
fn saturating_i64(ms: u128) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// A clock that is advanced manually; for tests and simulations.
///
/// ```
/// use kafka_coordination::{Clock, ManualClock, Timestamp};
///
/// let mut clock = ManualClock::new(Timestamp::from_millis(1_000));
/// let start = clock.monotonic();
/// clock.advance(250);
/// assert_eq!(clock.monotonic().millis_since(start), 250);
/// assert_eq!(clock.timestamp(), Timestamp::from_millis(1_250));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ManualClock {
    monotonic: Monotonic,
    timestamp: Timestamp,
}

impl ManualClock {
    /// A clock at its monotonic origin, and at this wall-clock time.
    pub const fn new(timestamp: Timestamp) -> Self {
        Self { monotonic: Monotonic(0), timestamp }
    }

    /// Advances both clocks by `ms` milliseconds; a negative value moves both back.
    pub const fn advance(&mut self, ms: i64) {
        self.monotonic = self.monotonic.saturating_add(ms);
        self.timestamp = self.timestamp.saturating_add(ms);
    }

    /// Sets the wall clock, as an operator or NTP may. The monotonic clock is unaffected.
    pub const fn set_timestamp(&mut self, timestamp: Timestamp) {
        self.timestamp = timestamp;
    }
}

impl Clock for ManualClock {
    fn monotonic(&self) -> Monotonic {
        self.monotonic
    }

    fn timestamp(&self) -> Timestamp {
        self.timestamp
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn millis_since_is_clamped_between_zero_and_i64_max() {
        let (first, last) = (Monotonic(i64::MIN), Monotonic(i64::MAX));
        assert_eq!(Monotonic(12).millis_since(Monotonic(-3)), 15);
        assert_eq!(Monotonic(-3).millis_since(Monotonic(12)), 0);
        assert_eq!(last.millis_since(first), i64::MAX);
        assert_eq!(first.millis_since(last), 0);
        assert_eq!(Timestamp(12).millis_since(Timestamp(-3)), 15);
        assert_eq!(Timestamp(-3).millis_since(Timestamp(12)), 0);
    }

    #[test]
    fn addition_saturates() {
        assert_eq!(Monotonic(1).saturating_add(2), Monotonic(3));
        assert_eq!(Monotonic(1).saturating_add(i64::MAX), Monotonic(i64::MAX));
        assert_eq!(Timestamp(-2).saturating_add(i64::MIN), Timestamp(i64::MIN));
    }

    #[test]
    fn setting_the_wall_clock_does_not_change_the_monotonic_clock() {
        let mut clock = ManualClock::new(Timestamp(500));
        clock.advance(10);
        clock.set_timestamp(Timestamp(40));
        assert_eq!((clock.monotonic(), clock.timestamp()), (Monotonic(10), Timestamp(40)));
        clock.advance(-30);
        assert_eq!((clock.monotonic(), clock.timestamp()), (Monotonic(-20), Timestamp(10)));
    }

    #[test]
    #[cfg(feature = "std")]
    fn a_later_system_clock_is_not_behind_an_earlier_one() {
        let earlier = SystemClock::new();
        std::thread::sleep(core::time::Duration::from_millis(20));
        let reading = earlier.monotonic();
        assert!(SystemClock::new().monotonic() >= reading);
    }

    #[test]
    #[cfg(feature = "std")]
    fn the_system_clock_starts_at_its_origin_and_does_not_go_back() {
        let clock = SystemClock::new();
        let first = clock.monotonic();
        assert!(first >= Monotonic(0));
        assert!(clock.monotonic() >= first);
        // Holds on any machine whose wall clock is set: the timestamp is in November 2023.
        assert!(clock.timestamp() > Timestamp(1_700_000_000_000));
    }
}
