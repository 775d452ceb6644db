//! `topology_backoff`: the per-group backoff between requests for a topology description. Each
//! scenario uses one `Backoff`.

use crate::fields::{Fields, check_eq, each_step};
use crate::pins;
use crate::runner::{Outcome, VectorSuite};
use core::num::NonZeroU32;
use kafka_coordination::topology::{Backoff, BackoffConfig, BackoffWindow};
use kafka_coordination::{Monotonic, Random};
use serde_json::Value;

pub(crate) const SUITE: VectorSuite =
    VectorSuite { folder: "topology_backoff", excluded_files: &[], replay };

/// A source of randomness that panics if it is used, because the vectors have no jitter.
pub(crate) struct NoJitter;

impl Random for NoJitter {
    fn below(&mut self, _: NonZeroU32) -> u32 {
        panic!("a backoff without jitter needs no random value")
    }
}

/// The backoff config of the vectors.
pub(crate) fn without_jitter() -> BackoffConfig {
    BackoffConfig::default().with_jitter_percent(0).expect("a valid percentage")
}

fn replay(scenario: &Fields<'_>) -> Result<Outcome, String> {
    let config_fields = scenario.object("backoff")?;
    check_eq("jitter", &0, &config_fields.integer::<i64>("jitter")?)?;
    let config = without_jitter()
        .with_initial_ms(config_fields.integer("initial_delay_ms")?)
        .with_max_ms(config_fields.integer("max_delay_ms")?)
        .with_multiplier(config_fields.integer("multiplier")?)
        .map_err(|error| error.to_string())?;
    config_fields.check_all_read()?;
    let mut backoff = Backoff::new(config, 0);
    each_step(scenario, |op, step, expect| {
        let now = Monotonic::from_millis(step.integer("now_ms")?);
        let group = step.string("group_id")?;
        let epoch = step.value("topology_epoch")?;
        let epoch = || crate::fields::integer(epoch);
        let result = match op {
            "is_active" => Some(backoff.is_active(group, epoch()?, now)),
            "arm_if_not_active" => {
                Some(backoff.arm_if_not_active(group, epoch()?, &mut NoJitter, now))
            }
            "arm_or_extend" => {
                backoff.arm_or_extend(group, epoch()?, &mut NoJitter, now);
                None
            }
            "clear" => {
                backoff.clear(group, epoch()?);
                None
            }
            "clear_group" => {
                backoff.clear_group(group);
                None
            }
            op => return Err(format!("unknown op {op}")),
        };
        check_eq("result", &expect.value("result")?.as_bool(), &result)?;
        let expected = window(expect.value("entry")?)?;
        let mut actual = backoff.get(group).copied();
        if config != without_jitter()
            && let (Some(expected), Some(actual)) = (expected, &mut actual)
            && expected.ends.saturating_add(1) == actual.ends
        {
            // If the maximum delay is not the initial delay times a power of the multiplier,
            // Kafka's floating-point result can be one millisecond short of it.
            actual.ends = expected.ends;
            pins::report_deviation("maximum delay reached exactly");
        }
        check_eq("entry", &expected, &actual)
    })?;
    Ok(Outcome::MatchesKafka)
}

/// Reads a backoff window, or `None` for `null`.
pub(crate) fn window(entry: &Value) -> Result<Option<BackoffWindow>, String> {
    if entry.is_null() {
        return Ok(None);
    }
    let entry = Fields::of(entry)?;
    let window = BackoffWindow {
        epoch: entry.integer("topology_epoch")?,
        attempts: entry.integer("attempts")?,
        ends: Monotonic::from_millis(entry.integer("next_attempt_ms")?),
    };
    entry.check_all_read()?;
    Ok(Some(window))
}
