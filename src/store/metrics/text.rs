//! Encoder for the Prometheus text format (version 0.0.4).

use crate::metrics::Histogram;
use crate::metrics::histogram::BOUNDS;
use std::fmt::{Display, Write};

#[derive(Debug, Default)]
pub(crate) struct TextEncoder(String);

impl TextEncoder {
    fn header(&mut self, name: &str, kind: &str, help: &str) {
        let _ = writeln!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}");
    }

    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.header(name, "gauge", help);
        let _ = writeln!(self.0, "{name} {value}");
    }

    /// Writes a gauge with one label.
    pub(crate) fn gauges<L: Display, V: Display>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (L, V)>,
    ) {
        self.header(name, "gauge", help);
        self.labelled(name, label, values);
    }

    pub(crate) fn counter(&mut self, name: &str, help: &str, value: u64) {
        self.header(name, "counter", help);
        let _ = writeln!(self.0, "{name} {value}");
    }

    /// Writes a counter with one label.
    pub(crate) fn counters<L: Display>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (L, u64)>,
    ) {
        self.header(name, "counter", help);
        self.labelled(name, label, values);
    }

    fn labelled<L: Display, V: Display>(&mut self, name: &str, label: &str, values: impl IntoIterator<Item = (L, V)>) {
        for (label_value, value) in values {
            let _ = writeln!(self.0, "{name}{{{label}=\"{label_value}\"}} {value}");
        }
    }

    /// Writes a histogram of durations, in seconds.
    pub(crate) fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.header(name, "histogram", help);
        let snapshot = histogram.snapshot();
        for (bound, cumulative) in BOUNDS.iter().zip(snapshot.cumulative) {
            let seconds = *bound as f64 / 1e6;
            let _ = writeln!(self.0, "{name}_bucket{{le=\"{seconds}\"}} {cumulative}");
        }
        let _ = writeln!(self.0, "{name}_bucket{{le=\"+Inf\"}} {}", snapshot.count);
        let _ = writeln!(self.0, "{name}_sum {}", snapshot.sum.as_secs_f64());
        let _ = writeln!(self.0, "{name}_count {}", snapshot.count);
    }

    pub(crate) fn finish(self) -> String {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn encodes_prometheus_text_format() {
        let histogram = Histogram::default();
        histogram.observe(Duration::from_micros(300));
        let mut text = TextEncoder::default();
        text.counters("a_total", "Help.", "why", [("x", 1), ("y", 2)]);
        text.histogram("b_seconds", "More.", &histogram);
        let text = text.finish();
        assert!(text.starts_with(
            "# HELP a_total Help.\n# TYPE a_total counter\na_total{why=\"x\"} 1\na_total{why=\"y\"} 2\n# HELP b_seconds"
        ));
        for line in [
            "b_seconds_bucket{le=\"0.00025\"} 0",
            "b_seconds_bucket{le=\"0.0005\"} 1",
            "b_seconds_bucket{le=\"+Inf\"} 1",
            "b_seconds_sum 0.0003",
            "b_seconds_count 1",
        ] {
            assert!(text.lines().any(|found| found == line), "{line}\n{text}");
        }
    }
}
