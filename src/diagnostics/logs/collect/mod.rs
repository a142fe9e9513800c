//! Reads containers' log files and the host's own log into the store. Masters append Events themselves.

mod containers;
mod cri;
mod files;
mod process;
mod tailer;

pub use containers::{ContainerCollector, ContainerInstance, Describe};
pub use process::{ProcessLog, ProcessLogWriter};

use crate::model::UnixNanos;
use std::time::Duration;

/// The pause after a write, so that the next one compresses several lines together.
const BATCH_DELAY: Duration = Duration::from_millis(200);

pub fn now() -> UnixNanos {
    i64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests;
