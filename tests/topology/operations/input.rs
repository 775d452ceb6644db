//! Decodes the arguments of a manager's calls from arbitrary bytes. Most numbers are close
//! together, so that short inputs reach the boundaries between them.

use super::model::Settings;
use kafka_coordination::Monotonic;
use kafka_coordination::topology::{
    BackoffConfig, Belief, Ending, Fencing, Life, Plugin, StoredEpoch, StreamsGroup, TopologyEpoch,
};
use std::num::NonZeroU32;

pub(super) const GROUP_IDS: [&str; 3] = ["a", "b", "c"];

/// Once the bytes are exhausted, every byte reads as 0.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl Input<'_> {
    fn byte(&mut self) -> u8 {
        let Some((&byte, rest)) = self.0.split_first() else {
            return 0;
        };
        self.0 = rest;
        byte
    }

    /// Returns a value below the small `bound`, or 0 if `bound` is 0.
    pub(super) fn below(&mut self, bound: usize) -> usize {
        usize::from(self.byte()) % bound.max(1)
    }

    pub(super) fn one_in(&mut self, count: usize) -> bool {
        self.below(count) == 1
    }

    pub(super) fn pick<T: Copy>(&mut self, values: &[T]) -> T {
        values[self.below(values.len())]
    }

    /// Returns mostly a value from -2 to 5, and sometimes an extreme or an arbitrary one.
    pub(super) fn int64(&mut self) -> i64 {
        match self.byte() {
            255 => i64::from_be_bytes(std::array::from_fn(|_| self.byte())),
            254 => self.pick(&[i64::MAX, i64::MAX - 3, i64::MIN]),
            253 => self.pick(&[i32::MAX, i32::MAX - 1, i32::MIN]).into(),
            small => i64::from(small % 8) - 2,
        }
    }

    #[allow(clippy::cast_possible_truncation, reason = "any value is acceptable")]
    pub(super) fn int32(&mut self) -> i32 {
        self.int64() as i32
    }

    pub(super) fn time_near(&mut self, now: Monotonic) -> Monotonic {
        now.saturating_add(self.int64())
    }

    fn duration_ms(&mut self) -> u32 {
        self.pick(&[0, 1, 2, 3, 5, 8, 20, u32::MAX])
    }

    /// Returns a config, which need not be valid.
    pub(super) fn settings(&mut self) -> Settings {
        let plugin = match self.below(16) {
            15 => Plugin::Absent,
            10.. => Plugin::Present(Fencing::Lifetime { lifetime_ms: self.duration_ms() }),
            _ => Plugin::Present(Fencing::Tokens),
        };
        let backoff = BackoffConfig::default().with_initial_ms(self.duration_ms());
        Settings {
            plugin,
            call_timeout_ms: (!self.one_in(4)).then(|| self.duration_ms()),
            cleanup_interval_ms: NonZeroU32::new(self.duration_ms()).unwrap_or(NonZeroU32::MAX),
            backoff: backoff.with_max_ms(self.duration_ms()),
            hash_seed: self.byte().into(),
        }
    }

    pub(super) fn group_id(&mut self) -> &'static str {
        self.pick(&GROUP_IDS)
    }

    pub(super) fn epoch(&mut self) -> TopologyEpoch {
        TopologyEpoch::new(self.pick(&[0, 1, 1, 1, 2, i32::MAX])).expect("it is not negative")
    }

    /// Returns `None` for one of eight inputs.
    pub(super) fn optional_epoch(&mut self) -> Option<TopologyEpoch> {
        (!self.one_in(8)).then(|| self.epoch())
    }

    pub(super) fn belief(&mut self) -> Belief {
        let stored = match self.below(4) {
            0 => StoredEpoch::None,
            1 => StoredEpoch::Uncertain,
            _ => StoredEpoch::Held(self.epoch()),
        };
        Belief { stored, failed: self.one_in(4).then(|| self.epoch()) }
    }

    pub(super) fn life(&mut self) -> Life {
        self.pick(&[Life::Empty, Life::Empty, Life::Live])
    }

    pub(super) fn group(&mut self) -> StreamsGroup {
        StreamsGroup { current: self.optional_epoch(), belief: self.belief(), life: self.life() }
    }

    pub(super) fn ending(&mut self) -> Ending {
        let message = self.one_in(2).then(|| "no".into());
        match self.below(10) {
            9 => Ending::Refused(message),
            7 | 8 => Ending::Failed(message),
            6 => Ending::FailedWithoutCause,
            5 => Ending::NotCalled,
            _ => Ending::Done,
        }
    }
}
