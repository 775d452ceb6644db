//! Prints the median time of a case, for `benches/tables` and `benches/kafka/run`, and passes the
//! case to Criterion.

use criterion::Criterion;
use std::time::{Duration, Instant};

/// The number of samples of a case.
const SAMPLES: usize = 101;
/// The minimum duration of a sample: short enough to be seldom interrupted.
const SAMPLE_TIME: Duration = Duration::from_micros(300);

/// Returns the Criterion configuration of all benches, with the command-line options applied.
pub(crate) fn criterion() -> Criterion {
    Criterion::default()
        .warm_up_time(Duration::from_millis(300))
        .measurement_time(Duration::from_secs(1))
        .sample_size(20)
        .configure_from_args()
}

/// Prints the median time of `case`, then passes it to Criterion. Without `--bench`, as under
/// `cargo test`, `case` runs once.
pub(crate) fn measure(criterion: &mut Criterion, name: &str, mut case: impl FnMut()) {
    if is_measuring(name) {
        let iterations = calibrate_iterations(&mut case);
        print_median(name, (0..SAMPLES).map(|_| time(&mut case, iterations)), iterations);
    }
    criterion.bench_function(name, |bencher| bencher.iter(&mut case));
}

/// Prints `median NAME: .. ns`, the time of one iteration in the median sample.
pub(crate) fn print_median(name: &str, samples: impl Iterator<Item = Duration>, iterations: u32) {
    let mut samples: Vec<_> = samples.collect();
    samples.sort_unstable();
    let nanoseconds = samples[samples.len() / 2].as_secs_f64() * 1e9 / f64::from(iterations);
    println!("median {name}: {nanoseconds:.1} ns");
}

/// Whether the program runs as a benchmark, and `name` contains the filter or, with `--exact`,
/// equals it.
pub(crate) fn is_measuring(name: &str) -> bool {
    let arguments: Vec<_> = std::env::args().skip(1).collect();
    let mut filters = arguments.iter().filter(|argument| !argument.starts_with('-')).peekable();
    let is_exact = arguments.iter().any(|argument| argument == "--exact");
    let matches_filter =
        |filter: &String| if is_exact { name == filter } else { name.contains(filter) };
    let is_selected = filters.peek().is_none() || filters.any(matches_filter);
    is_selected
        && arguments.iter().any(|argument| argument == "--bench")
        && !arguments.iter().any(|argument| argument == "--test")
}

/// Calibrates the iterations per sample, which is also the warm-up. Three consecutive attempts must
/// reach `SAMPLE_TIME`: a single preempted attempt would make samples so short that they run with
/// cold caches.
fn calibrate_iterations(work: &mut impl FnMut()) -> u32 {
    let mut iterations = 1;
    while (0..3).any(|_| time(work, iterations) < SAMPLE_TIME) {
        iterations *= 2;
    }
    iterations
}

fn time(work: &mut impl FnMut(), iterations: u32) -> Duration {
    let start = Instant::now();
    for _ in 0..iterations {
        work();
    }
    start.elapsed()
}
