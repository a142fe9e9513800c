//! Retention and shipping of logs.

use crate::{Interval, LogSink};
use raftsman_apimachinery::quantity::Quantity;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Where a host keeps logs, relative to `dataDir`.
pub const LOG_STORE_DIRECTORY: &str = "log-store";

const MIN_AGE: Duration = Duration::from_secs(60);
const MIN_SIZE: u64 = 16 << 20;
const MIN_COPY_RATE: u64 = 1 << 20;
const DEFAULT_COPY_RATE: u64 = 32 << 20;

/// `logs`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct LogsConfig {
    /// With `false`, the host collects nothing and accepts no copies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_age: Option<Interval>,
    /// Disk space on each host, after compression.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_size: Option<ByteSize>,
    /// Masters only: the compressed bytes per second that a master accepts from all other hosts together.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_copy_rate: Option<ByteSize>,
    /// External systems that logs are shipped to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sinks: Vec<LogSink>,
}

impl LogsConfig {
    pub fn is_enabled(&self) -> bool {
        self.enabled.unwrap_or(true)
    }

    /// In bytes per second.
    pub fn copy_rate(&self) -> u64 {
        self.max_copy_rate.map_or(DEFAULT_COPY_RATE, |rate| rate.0)
    }

    /// Returns validation errors, each prefixed with its field.
    pub fn validate(&self) -> Vec<String> {
        let checks = [
            (self.max_age.is_some_and(|age| age.0 < MIN_AGE), "logs.maxAge: must be at least 1m"),
            (self.max_size.is_some_and(|size| size.0 < MIN_SIZE), "logs.maxSize: must be at least 16Mi"),
            (self.copy_rate() < MIN_COPY_RATE, "logs.maxCopyRate: must be at least 1Mi"),
            (
                !self.is_enabled() && !self.sinks.is_empty(),
                "logs.sinks: nothing is shipped while logs.enabled is false; remove one of them",
            ),
        ];
        let failed = checks.into_iter().filter(|(has_failed, _)| *has_failed);
        failed.map(|(_, problem)| problem.to_owned()).chain(LogSink::validate_all(&self.sinks)).collect()
    }
}

/// A size in bytes, written as a number or as a quantity such as `2Gi`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "serde_json::Value", into = "String")]
pub struct ByteSize(pub u64);

impl TryFrom<serde_json::Value> for ByteSize {
    type Error = String;

    fn try_from(value: serde_json::Value) -> Result<Self, String> {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let bytes = text.parse::<Quantity>().ok().and_then(|quantity| u64::try_from(quantity.value()).ok());
        bytes.map(Self).ok_or_else(|| format!("{text:?} is not a size such as 512Mi or 2Gi"))
    }
}

impl From<ByteSize> for String {
    fn from(size: ByteSize) -> Self {
        Quantity::from_bytes(i64::try_from(size.0).unwrap_or(i64::MAX)).to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<LogsConfig, String> {
        serde_yaml::from_str(text).map_err(|error| error.to_string())
    }

    #[test]
    fn serializes_only_what_was_set() {
        let config = parse("maxSize: 2Gi").unwrap();
        assert_eq!((config.max_size, config.validate().len()), (Some(ByteSize(2 << 30)), 0));
        assert_eq!(serde_yaml::to_string(&config).unwrap(), "maxSize: 2Gi\n");
    }

    #[test]
    fn rejects_invalid_limits() {
        assert!(parse("maxSize: 2GB").unwrap_err().contains("is not a size"));
        for (field, value) in [("maxSize", "512m"), ("maxAge", "5s"), ("maxCopyRate", "0")] {
            let problems = parse(&format!("{field}: {value}")).unwrap().validate();
            assert!(problems[0].starts_with(&format!("logs.{field}: must be at least")), "{problems:?}");
        }
    }
}
