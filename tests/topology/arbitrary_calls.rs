//! Long runs of arbitrary calls, in which a manager is compared with its model.

use crate::operations::run_input;
use crate::seed::exact_seeds;
use kafka_coordination::{Random, SeededRandom};
use std::num::NonZeroU32;

#[test]
fn a_manager_agrees_with_its_model_after_each_call() {
    let byte_values = NonZeroU32::new(256).unwrap();
    for seed in exact_seeds(200) {
        println!("seed {seed}");
        let mut random = SeededRandom::new(seed);
        let bytes: Vec<_> =
            (0..1_500).map(|_| u8::try_from(random.below(byte_values)).unwrap()).collect();
        run_input(&bytes);
    }
}
