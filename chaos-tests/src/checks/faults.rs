//! Every fault was injected and healed successfully.

use super::Check;
use crate::record::{FaultSpan, RunRecord};

pub(super) struct FaultsInjected;

/// Why the fault was not injected or not healed.
fn failure(span: &FaultSpan) -> Option<&str> {
    let is_unhealed = span.healed.is_none() && span.skipped.is_none();
    span.error.as_deref().or(is_unhealed.then_some("never healed"))
}

impl Check for FaultsInjected {
    fn name(&self) -> &'static str {
        "every fault was injected and healed"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let failed: Vec<String> =
            record.faults.iter().filter_map(|span| Some(format!("{}: {}", span.description, failure(span)?))).collect();
        if !failed.is_empty() {
            return Err(failed.join("; "));
        }
        let all = record.faults.len();
        let skipped = record.faults.iter().filter(|span| span.skipped.is_some()).count();
        if skipped * 2 > all {
            return Err(format!("{skipped} of {all} faults were skipped for lack of a target: the run proves little"));
        }
        Ok(format!("{} faults; {skipped} more skipped for lack of a target", all - skipped))
    }
}
