//! The clock that the harness shares with all pods, whatever their hosts' wall clocks say.

use anyhow::{Context, Result};
use std::time::Duration;

/// The machine's uptime, with a resolution of 10 ms.
pub fn uptime() -> Result<Duration> {
    let text = std::fs::read_to_string("/proc/uptime")?;
    let seconds: f64 = text.split(' ').next().and_then(|up| up.parse().ok()).context("/proc/uptime")?;
    Ok(Duration::from_secs_f64(seconds))
}
