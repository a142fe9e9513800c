//! Upper limits on how long the cluster may take.
//!
//! They describe the optimized build on a machine with CPU time to spare. The trial build on a busy machine is slower
//! without being wrong, so the stages of `scripts/test.sh` extend them.

use anyhow::{Context as _, Result};
use std::time::Duration;

/// Holds the seconds to add to each limit.
const SLACK_VARIABLE: &str = "CHAOS_SLACK";

/// `limit`, plus the slack that the environment grants.
pub(crate) fn extended(limit: Duration) -> Result<Duration> {
    let Some(value) = std::env::var_os(SLACK_VARIABLE) else { return Ok(limit) };
    let seconds: u32 =
        value.to_string_lossy().parse().with_context(|| format!("{SLACK_VARIABLE} must be a number of seconds"))?;

    Ok(limit + Duration::from_secs(seconds.into()))
}
