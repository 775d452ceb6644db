//! The length of backoff windows, and the table of windows that a host can keep itself.

use crate::fixtures::{ZeroRandom, at_ms};
use crate::seed::cases;
use kafka_coordination::Random;
use kafka_coordination::topology::{Backoff, BackoffConfig, BackoffWindow};
use proptest::prelude::*;
use proptest::sample::select;
use std::collections::BTreeMap;
use std::num::NonZeroU32;

/// Returns this many quarters of the highest value, and counts its calls.
struct Quarters {
    quarters: u8,
    calls: u32,
}

impl Random for Quarters {
    fn below(&mut self, bound: NonZeroU32) -> u32 {
        self.calls += 1;
        u32::try_from(u64::from(bound.get() - 1) * u64::from(self.quarters) / 4).unwrap()
    }
}

/// Compares the delays of a config with the formula of Kafka's `ExponentialBackoff`.
fn check_delays(initial_ms: u32, multiplier: u32, max_ms: u32, jitter_percent: u32) {
    let config = BackoffConfig::default().with_initial_ms(initial_ms).with_max_ms(max_ms);
    let config = config.with_multiplier(multiplier).unwrap();
    let config = config.with_jitter_percent(jitter_percent).unwrap();
    for attempts in [i32::MIN, 0, 1, 2, 5, 31] {
        let grown = f64::from(initial_ms) * f64::from(multiplier).powi(attempts.max(0));
        let unjittered = grown.min(max_ms.into());
        for quarters in [0, 1, 4] {
            let jitter = f64::from(jitter_percent) / 100.0 * (f64::from(quarters) / 2.0 - 1.0);
            let expected = (unjittered * (1.0 + jitter)).min(max_ms.into());
            let mut random = Quarters { quarters, calls: 0 };
            let delay = config.delay_ms(attempts, &mut random);
            // Each of three integer divisions rounds down.
            let tolerance = if jitter_percent == 0 { 0.0 } else { 3.5 };
            let error = (f64::from(delay) - expected).abs();
            assert!(error <= tolerance, "{config:?} {attempts} {quarters}: {delay} for {expected}");
            assert_eq!(random.calls, u32::from(jitter_percent > 0 && unjittered > 0.0));
        }
    }
}

#[test]
fn a_delay_grows_exponentially_up_to_the_maximum_and_is_jittered_evenly() {
    for initial_ms in [0, 1, 1_000, u32::MAX] {
        for multiplier in [1, 2, 3, u32::MAX] {
            for max_ms in [0, 999, 50_000, u32::MAX] {
                for jitter_percent in [0, 7, 100] {
                    check_delays(initial_ms, multiplier, max_ms, jitter_percent);
                }
            }
        }
    }
}

#[test]
fn a_table_that_is_filled_from_an_export_continues_its_windows() {
    let config = BackoffConfig::default();
    let mut original = Backoff::new(config, 1);
    assert!(original.is_empty());
    for (group_id, is_opened) in [("b", true), ("a", true), ("b", false)] {
        assert_eq!(original.arm_if_not_active(group_id, 3, &mut ZeroRandom, at_ms(0)), is_opened);
    }
    let first = BackoffWindow { epoch: 3, attempts: 0, ends: at_ms(24_000) };
    assert_eq!(original.export(), [("a".into(), first), ("b".into(), first)]);

    let mut copy = Backoff::new(config, 2);
    for (group_id, window) in original.export() {
        assert!(copy.insert(group_id, window));
    }
    assert_eq!((copy.len(), copy.is_empty()), (2, false));
    copy.arm_or_extend("a", 3, &mut ZeroRandom, at_ms(0));
    assert_eq!(copy.get("a"), Some(&BackoffWindow { attempts: 1, ends: at_ms(48_000), ..first }));
    assert!(!copy.insert("a".into(), first), "the group has a window");
    assert_eq!(copy.export(), original.export());
    copy.clear_all();
    assert!(copy.is_empty());
}

fn configs() -> impl Strategy<Value = BackoffConfig> {
    let lengths = || select(&[0, 1, 4, 30, u32::MAX]);
    (lengths(), 1..4_u32, lengths(), select(&[0, 20, 100])).prop_map(
        |(initial_ms, multiplier, max_ms, jitter_percent)| {
            let config = BackoffConfig::default().with_initial_ms(initial_ms).with_max_ms(max_ms);
            config.with_multiplier(multiplier).unwrap().with_jitter_percent(jitter_percent).unwrap()
        },
    )
}

proptest! {
    #![proptest_config(cases(200))]

    /// All calls of a table, in any order, and with a clock that may go back.
    #[test]
    fn a_table_agrees_with_a_sorted_map(
        config in configs(),
        hash_seed: u64,
        calls in prop::collection::vec((
            0..20_u8,
            select(&["", "a", "b"]),
            select(&[i32::MIN, -2, 0, 1, 1, 1, i32::MAX]),
            select(&[i64::MIN, 0, 1, 3, 4, 5, 8, 40, i64::MAX]),
            0..5_u8,
        ), 0..60),
    ) {
        let mut table = Backoff::new(config, hash_seed);
        let mut model = BTreeMap::<Box<str>, BackoffWindow>::new();
        for (call, group_id, epoch, now, quarters) in calls {
            let (now, random) = (at_ms(now), &mut Quarters { quarters, calls: 0 });
            let before = model.get(group_id).copied();
            let of_epoch = before.filter(|it| it.epoch == epoch);
            let is_active = of_epoch.is_some_and(|it| now < it.ends);
            prop_assert_eq!(table.is_active(group_id, epoch, now), is_active);
            let attempts = of_epoch.map_or(0, |it| it.attempts.saturating_add(1));
            let ends = now.saturating_add(config.delay_ms(attempts, random).into());
            let next = BackoffWindow { epoch, attempts, ends };
            prop_assert_eq!(BackoffWindow::next(before.as_ref(), epoch, &config, random, now), next);
            let after = match call {
                0..7 => {
                    prop_assert_eq!(table.arm_if_not_active(group_id, epoch, random, now), !is_active);
                    if is_active { before } else { Some(next) }
                }
                7..14 => {
                    table.arm_or_extend(group_id, epoch, random, now);
                    before.filter(|it| it.epoch > epoch).or(Some(next))
                }
                14..16 => {
                    table.clear(group_id, epoch);
                    before.filter(|it| it.epoch != epoch)
                }
                16..18 => {
                    let attempts = [i32::MIN, -1, 0, 5, i32::MAX][usize::from(quarters)];
                    let stored = BackoffWindow { epoch, attempts, ends: now };
                    prop_assert_eq!(table.insert(group_id.into(), stored), before.is_none());
                    Some(stored)
                }
                18 => {
                    table.clear_group(group_id);
                    None
                }
                _ => {
                    table.clear_all();
                    model.clear();
                    None
                }
            };
            model.remove(group_id);
            model.extend(after.map(|it| (group_id.into(), it)));
            prop_assert_eq!(table.get(group_id), after.as_ref());
            prop_assert_eq!((table.len(), table.is_empty()), (model.len(), model.is_empty()));
            prop_assert_eq!(table.export(), Vec::from_iter(model.clone()));
        }
    }
}
