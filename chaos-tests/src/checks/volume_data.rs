//! Data that a StatefulSet pod wrote to its volume is still there after a restart, unless its node had a disk fault.

use super::fault_windows::breaks_disk;
use super::{Check, NOT_EXERCISED};
use crate::record::RunRecord;
use std::time::Duration;

/// A member that went on writing for this long after its disk was healed has repaired what the fault lost.
const REPAIR_TIME: Duration = Duration::from_secs(60);

pub(super) struct VolumeDurability;

impl Check for VolumeDurability {
    fn name(&self) -> &'static str {
        "a volume keeps what its pod has written"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut restarts = 0;
        let mut excused = 0;
        let had_disk_fault = |node: &str, last_write: Duration, at: Duration| {
            let mut faults = record.faults.iter().filter(|span| breaks_disk(span, node));
            faults.any(|span| span.started <= at && last_write <= span.recovered_at().saturating_add(REPAIR_TIME))
        };

        for name in &record.node_local_identities {
            let mut last: Option<(&str, u64, Duration)> = None;
            for line in record.pod_logs.get(name).into_iter().flatten() {
                let Ok(number) = line.message.trim().parse::<u64>() else {
                    return Err(format!("{name} wrote {:?} at {:.1} s", line.message, line.at.as_secs_f64()));
                };

                let previous = last.filter(|(instance, ..)| *instance != line.instance);
                if let Some((_, before, last_write)) = previous {
                    restarts += 1;
                    if number <= before {
                        if !had_disk_fault(&line.node, last_write, line.at) {
                            let at = line.at.as_secs_f64();
                            return Err(format!(
                                "{name} had counted to {before}, and went on with {number} at {at:.1} s"
                            ));
                        }
                        excused += 1;
                    }
                }

                last = Some((&line.instance, number, line.at));
            }
        }

        if restarts == 0 {
            return Ok(format!("{NOT_EXERCISED}: no pod with a volume was restarted"));
        }

        let names = record.node_local_identities.len();
        Ok(format!("{names} volumes, {restarts} restarts, {excused} of them with data lost to a disk fault"))
    }
}
