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
        let invalid_argument = || format!("{argument:?} is no number from 0 to 1");
        let probability: f64 = argument.parse().map_err(|_| invalid_argument())?;
        if !(0.0..=1.0).contains(&probability) {
            return Err(invalid_argument());
        }
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "0 to 1000000")]
        Ok(Self((probability * f64::from(MILLION.get())).round() as u32))
    }
}

/// Picks the responses to drop, deterministically for a given seed and order of requests.
#[derive(Debug)]
pub(crate) struct ResponseFaults {
    drop_probability: Probability,
    random: Mutex<Pcg32>,
}

impl ResponseFaults {
    pub(crate) fn new(drop_probability: Probability, seed: u64) -> Self {
        Self { drop_probability, random: Mutex::new(Pcg32::new(seed, 0)) }
    }

    /// Whether to drop the current response.
    pub(crate) fn should_drop_response(&self) -> bool {
        self.drop_probability.0 > 0 && lock(&self.random).below(MILLION) < self.drop_probability.0
    }
}
