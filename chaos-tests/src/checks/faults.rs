//! Every fault was injected and healed successfully.

use super::Check;
use crate::record::RunRecord;

pub(super) struct FaultsInjected;

impl Check for FaultsInjected {
    fn name(&self) -> &'static str {
        "every fault was injected and healed"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let failed: Vec<String> = record
            .faults
            .iter()
            .filter_map(|span| Some(format!("{}: {}", span.description, span.error.as_ref()?)))
            .collect();
        if !failed.is_empty() {
            return Err(failed.join("; "));
        }
        let (all, skipped) = (record.faults.len(), record.faults.iter().filter(|span| span.skipped.is_some()).count());
        if skipped * 2 > all {
            return Err(format!("{skipped} of {all} faults were skipped for lack of a target: the run proves little"));
        }
        Ok(format!("{} faults; {skipped} more skipped for lack of a target", all - skipped))
    }
}
