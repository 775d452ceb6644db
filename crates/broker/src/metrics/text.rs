//! The text format of Prometheus.

use crate::stats::Histogram;
use std::fmt::{Display, Write as _};

/// The text of a scrape. Names that end in `_total` are counters, the others gauges.
#[derive(Default)]
pub(super) struct Metrics(pub(super) String);

/// Formats a label, such as `api="Fetch"`.
pub(super) fn label(name: &str, value: &str) -> String {
    format!("{name}=\"{}\"", value.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n"))
}

impl Metrics {
    pub(super) fn add(&mut self, name: &str, value: impl Display, help: &str) {
        self.add_series(name, [(String::new(), value)], help);
    }

    /// Adds a metric with a value for each list of [labels](label).
    pub(super) fn add_series(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (String, impl Display)>,
        help: &str,
    ) {
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        let name = self.declare(name, kind, help);
        for (labels, value) in series {
            self.sample(&name, &labels, value);
        }
    }

    /// Adds the histograms that are not empty. Each needs a label.
    pub(super) fn add_histograms<'a>(
        &mut self,
        name: &str,
        series: impl IntoIterator<Item = (String, &'a Histogram)>,
        help: &str,
    ) {
        let name = self.declare(name, "histogram", help);
        for (labels, histogram) in series {
            let [buckets @ .., count] = histogram.cumulative_counts();
            if count == 0 {
                continue;
            }
            let bounds = Histogram::BOUNDS_MICROS.map(|it| (f64::from(it) / 1e6).to_string());
            for (bound, count) in bounds.into_iter().zip(buckets).chain([("+Inf".into(), count)]) {
                self.sample(&format!("{name}_bucket"), &format!("{labels},le=\"{bound}\""), count);
            }
            self.sample(&format!("{name}_sum"), &labels, histogram.sum.seconds());
            self.sample(&format!("{name}_count"), &labels, count);
        }
    }

    /// Returns the full name. The metrics of a process have the same names in every program.
    fn declare(&mut self, name: &str, kind: &str, help: &str) -> String {
        let name = [if name.starts_with("process_") { "" } else { "kafka_" }, name].concat();
        let _infallible = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
        name
    }

    fn sample(&mut self, name: &str, labels: &str, value: impl Display) {
        let _infallible = match labels {
            "" => writeln!(self.0, "{name} {value}"),
            _ => writeln!(self.0, "{name}{{{labels}}} {value}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn buckets_are_cumulative_and_include_their_bounds_and_labels_are_escaped() {
        let (histogram, mut metrics) = (Histogram::default(), Metrics::default());
        for micros in [1_000, 1_001, 60_497_999] {
            histogram.record(Duration::from_micros(micros));
        }
        metrics.add_histograms("h", [(label("a", "\\\"\n"), &histogram)], "Help.");
        for sample in [
            r#"kafka_h_bucket{a="\\\"\n",le="0.0005"} 0"#,
            r#"kafka_h_bucket{a="\\\"\n",le="0.001"} 1"#,
            r#"kafka_h_bucket{a="\\\"\n",le="30"} 2"#,
            r#"kafka_h_bucket{a="\\\"\n",le="+Inf"} 3"#,
            r#"kafka_h_sum{a="\\\"\n"} 60.5"#,
            r#"kafka_h_count{a="\\\"\n"} 3"#,
        ] {
            assert!(metrics.0.lines().any(|it| it == sample), "{sample} in {}", metrics.0);
        }
    }
}
