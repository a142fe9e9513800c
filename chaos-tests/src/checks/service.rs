//! Everything is serving again within 30 s after the last fault is healed.

use super::Check;
use crate::record::RunRecord;
use std::time::Duration;

pub const RECOVERY_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct FullService;

impl Check for FullService {
    fn name(&self) -> &'static str {
        "full service within 30 s after the last fault is healed"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let late: Vec<String> = record
            .recovery_checks
            .iter()
            .filter(|result| result.after.is_none_or(|after| after > RECOVERY_TIMEOUT))
            .map(|result| match result.after {
                Some(after) => format!("{} took {:.1} s", result.name, after.as_secs_f64()),
                None => format!("{}: {}", result.name, result.last_error),
            })
            .collect();
        let last = record.recovery_checks.iter().filter_map(|result| result.after).max().unwrap_or_default();

        match late.is_empty() && !record.recovery_checks.is_empty() {
            true => Ok(format!(
                "{} recovery checks, the slowest after {:.1} s",
                record.recovery_checks.len(),
                last.as_secs_f64()
            )),
            false => Err(if late.is_empty() { "no recovery check ran".to_owned() } else { late.join("; ") }),
        }
    }
}
