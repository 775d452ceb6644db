//! Fault injection: dropped responses, after which clients must retry their batches.

use crate::sync::lock;
use kafka_coordination::Random;
use rand_pcg::Pcg32;
use std::num::NonZeroU32;
use std::sync::Mutex;

/// The denominator of a [`Probability`].
const MILLION: NonZeroU32 = NonZeroU32::new(1_000_000).unwrap();

/// A probability, in millionths.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Probability(u32);

impl Probability {
    /// Parses a probability from 0 to 1.
    pub(crate) fn parse(argument: &str) -> Result<Self, String> {
        let wrong = || format!("{argument:?} is no number from 0 to 1");
        let probability: f64 = argument.parse().map_err(|_| wrong())?;
        if !(0.0..=1.0).contains(&probability) {
            return Err(wrong());
        }
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1000000")]
        Ok(Self((probability * f64::from(MILLION.get())).round() as u32))
    }
}

/// Picks the responses to drop, deterministically for a given seed and order of requests.
#[derive(Debug)]
pub(crate) struct Faults {
    responses: Probability,
    random: Mutex<Pcg32>,
}

impl Faults {
    pub(crate) fn new(responses: Probability, seed: u64) -> Self {
        Self { responses, random: Mutex::new(Pcg32::new(seed, 0)) }
    }

    /// Whether to drop the current response.
    pub(crate) fn should_drop_response(&self) -> bool {
        self.responses.0 > 0 && lock(&self.random).below(MILLION) < self.responses.0
    }
}
