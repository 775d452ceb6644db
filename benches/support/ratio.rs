//! Measures a case and its baseline alternately in one process, so that system load affects both.

use criterion::Criterion;
use std::time::{Duration, Instant};

/// The number of rounds, each with one sample of the baseline and one of the case. The printed
/// times are medians.
const ROUNDS: usize = 101;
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

/// Measures `case` against `baseline`, which does only the essential work, and prints `ratio NAME:
/// baseline .. ns, crate .. ns, ratio ..`. The ratio is the median of the per-round ratios. Then
/// passes both to Criterion.
///
/// Without `--bench`, as under `cargo test`, `baseline` and `case` each run once.
pub(crate) fn compare_to_baseline(
    criterion: &mut Criterion,
    name: &str,
    mut baseline: impl FnMut(),
    mut case: impl FnMut(),
) {
    if is_measuring(name) {
        let (baseline_iterations, case_iterations) =
            (calibrate_iterations(&mut baseline), calibrate_iterations(&mut case));
        let mut rounds: Vec<_> = (0..ROUNDS)
            .map(|_| {
                (
                    nanoseconds(&mut baseline, baseline_iterations),
                    nanoseconds(&mut case, case_iterations),
                )
            })
            .collect();
        let ratio = median(&mut rounds, |(baseline, case)| case / baseline);
        let baseline = median(&mut rounds, |(baseline, _)| baseline);
        let case = median(&mut rounds, |(_, case)| case);
        println!("ratio {name}: baseline {baseline:.1} ns, crate {case:.1} ns, ratio {ratio:.2}");
    }
    let mut group = criterion.benchmark_group(name);
    group.bench_function("baseline", |bencher| bencher.iter(&mut baseline));
    group.bench_function("crate", |bencher| bencher.iter(&mut case));
    group.finish();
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

fn nanoseconds(work: &mut impl FnMut(), iterations: u32) -> f64 {
    time(work, iterations).as_secs_f64() * 1e9 / f64::from(iterations)
}

pub(crate) fn median(rounds: &mut [(f64, f64)], key: impl Fn((f64, f64)) -> f64) -> f64 {
    rounds.sort_by(|one, other| key(*one).total_cmp(&key(*other)));
    key(rounds[rounds.len() / 2])
}
