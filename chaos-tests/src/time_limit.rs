//! Upper limits on how long the cluster may take.
//!
//! They describe the optimized build on a machine with CPU time to spare. The trial build on a busy machine is slower
//! without being wrong, so the stages of `scripts/test.sh` extend them.

use crate::environment;
use anyhow::Result;
use std::time::Duration;

/// Holds the seconds to add to each limit.
const SLACK_VARIABLE: &str = "CHAOS_SLACK";

/// `limit`, plus the slack that the environment grants.
pub(crate) fn extended(limit: Duration) -> Result<Duration> {
    let seconds = environment::number(SLACK_VARIABLE)?.unwrap_or(0);

    Ok(limit.saturating_add(Duration::from_secs(seconds)))
}
