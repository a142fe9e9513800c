//! Every failed request is explained by an injected fault.

use super::{Check, FaultWindows};
use crate::record::RunRecord;
use std::collections::BTreeMap;

pub(super) struct FailuresExplained;

impl Check for FailuresExplained {
    fn name(&self) -> &'static str {
        "every failed request is explained by a fault"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let healed = record.healed.unwrap_or(std::time::Duration::MAX);
        let failed: Vec<_> = record.requests.iter().filter(|request| request.error.is_some()).collect();

        // Failures after healing are covered by the full service check.
        let unexplained: Vec<_> =
            failed.iter().filter(|r| r.at < healed && windows.excusing_fault(r).is_none()).collect();
        let Some(first) = unexplained.first() else {
            return Ok(format!(
                "{} of {} requests failed, each explained by a fault",
                failed.len(),
                record.requests.len()
            ));
        };

        let mut kinds: BTreeMap<&str, usize> = BTreeMap::new();
        for request in &unexplained {
            *kinds.entry(request.stream.name()).or_default() += 1;
        }
        let kinds: Vec<String> = kinds.into_iter().map(|(kind, count)| format!("{count} {kind}")).collect();

        let through = if first.through.is_empty() { String::new() } else { format!(" through {}", first.through) };
        Err(format!(
            "{} unexplained ({}); the first: {}{through} at {:.2} s after {:.2} s: {}",
            unexplained.len(),
            kinds.join(", "),
            first.stream.name(),
            first.at.as_secs_f64(),
            first.duration.as_secs_f64(),
            first.error.as_ref().map_or("", |error| error.message.as_str()).lines().last().unwrap_or_default()
        ))
    }
}
