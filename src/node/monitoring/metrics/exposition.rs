//! Writes the Prometheus text format for per-container series.
//!
//! The general encoder in `raftsman_util` has no timestamps, and formats the labels again for every sample. Here a
//! container's labels are formatted once for all its samples.

use std::fmt::Write as _;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A metric, and how to get its value from a row `R`. A row without a value has no sample.
pub(super) struct Metric<R> {
    pub name: &'static str,
    pub help: &'static str,
    pub value: fn(&R) -> Option<Value>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Value {
    Integer(u64),
    Seconds(Duration),
}

impl Value {
    pub fn nanos(nanos: u64) -> Self {
        Self::Seconds(Duration::from_nanos(nanos))
    }

    pub fn time(at: SystemTime) -> Self {
        Self::Seconds(since_epoch(at))
    }
}

/// A formatted label set with its braces, or nothing if it has no label.
#[derive(Debug, Clone, Default)]
pub(super) struct Labels(String);

impl Labels {
    pub fn new(pairs: &[(&str, &str)]) -> Self {
        pairs.iter().fold(Self::default(), |labels, (name, value)| labels.and(name, value))
    }

    pub fn and(mut self, name: &str, value: &str) -> Self {
        let separator = if self.0.pop().is_some() { ',' } else { '{' };
        self.0.push(separator);
        self.0.push_str(name);
        self.0.push_str("=\"");
        if value.bytes().any(|byte| matches!(byte, b'\\' | b'"' | b'\n')) {
            self.0.push_str(&value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
        } else {
            self.0.push_str(value);
        }
        self.0.push_str("\"}");
        self
    }
}

pub(super) struct Exposition {
    text: String,
    /// The timestamp, if any, and the line break.
    line_end: String,
}

impl Exposition {
    /// Reuses the memory of `buffer`.
    pub fn new(mut buffer: Vec<u8>, capacity: usize, timestamp: Option<SystemTime>) -> Self {
        buffer.clear();
        buffer.reserve_exact(capacity);
        let line_end = timestamp.map_or_else(|| "\n".to_owned(), |at| format!(" {}\n", since_epoch(at).as_millis()));
        Self { text: String::from_utf8(buffer).unwrap_or_default(), line_end }
    }

    /// Writes each metric for each row. Those whose names end in `_total` are counters, the others gauges.
    pub fn write<R>(&mut self, metrics: &[Metric<R>], rows: &[(Labels, R)]) {
        for Metric { name, help, value } in metrics {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            // Writing to a string cannot fail.
            let _ = writeln!(self.text, "# HELP {name} {help}\n# TYPE {name} {kind}");
            for (labels, row) in rows {
                if let Some(value) = value(row) {
                    self.write_sample(name, labels, value);
                }
            }
        }
    }

    fn write_sample(&mut self, name: &str, labels: &Labels, value: Value) {
        self.text.push_str(name);
        self.text.push_str(&labels.0);
        let _ = match value {
            Value::Integer(value) => write!(self.text, " {value}"),
            Value::Seconds(time) => write!(self.text, " {}.{:09}", time.as_secs(), time.subsec_nanos()),
        };
        self.text.push_str(&self.line_end);
    }

    pub fn finish(self) -> String {
        self.text
    }
}

pub(super) fn since_epoch(at: SystemTime) -> Duration {
    at.duration_since(UNIX_EPOCH).unwrap_or_default()
}
