//! Probe results and the success and failure thresholds of a core/v1 `Probe`.

use k8s_openapi::api::core::v1::Probe;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ProbeKind {
    /// Holds back the other probes until it succeeds once.
    Startup,
    /// On failure, the container is restarted.
    Liveness,
    /// On failure, the pod stops receiving traffic.
    Readiness,
}

impl ProbeKind {
    /// The name used in Events.
    pub fn title(self) -> &'static str {
        match self {
            Self::Startup => "Startup",
            Self::Liveness => "Liveness",
            Self::Readiness => "Readiness",
        }
    }
}

/// The result of a single attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProbeResult {
    Success,
    /// Counts as success, with a message for an Event.
    Warning(String),
    /// Failure, with the probe's output.
    Failure(String),
    /// The node could not run the probe, which says nothing about the container.
    Error(String),
}

/// A container's health once a threshold is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Health {
    Healthy,
    Unhealthy,
}

/// A probe's timing and thresholds, with defaults applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ProbeSettings {
    pub initial_delay: Duration,
    pub period: Duration,
    /// Timeout of a single attempt.
    pub timeout: Duration,
    pub success_threshold: u32,
    pub failure_threshold: u32,
}

impl ProbeSettings {
    pub fn from_probe(probe: &Probe) -> Self {
        let positive_or = |value: Option<i32>, default: u32| {
            value.and_then(|value| u32::try_from(value).ok()).filter(|value| *value > 0).unwrap_or(default)
        };
        let seconds = |value, default| Duration::from_secs(u64::from(positive_or(value, default)));
        Self {
            initial_delay: seconds(probe.initial_delay_seconds, 0),
            period: seconds(probe.period_seconds, 10),
            timeout: seconds(probe.timeout_seconds, 1),
            success_threshold: positive_or(probe.success_threshold, 1),
            failure_threshold: positive_or(probe.failure_threshold, 3),
        }
    }
}

/// Counts consecutive results.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ResultCounter {
    consecutive_successes: u32,
    consecutive_failures: u32,
}

impl ResultCounter {
    /// Records a result. Returns the health once a threshold is reached, and for every further result of the same kind.
    pub fn record(&mut self, outcome: &ProbeResult, parameters: &ProbeSettings) -> Option<Health> {
        match outcome {
            ProbeResult::Error(_) => None,
            ProbeResult::Success | ProbeResult::Warning(_) => {
                self.consecutive_failures = 0;
                self.consecutive_successes = self.consecutive_successes.saturating_add(1);
                (self.consecutive_successes >= parameters.success_threshold).then_some(Health::Healthy)
            }
            ProbeResult::Failure(_) => {
                self.consecutive_successes = 0;
                self.consecutive_failures = self.consecutive_failures.saturating_add(1);
                (self.consecutive_failures >= parameters.failure_threshold).then_some(Health::Unhealthy)
            }
        }
    }
}
