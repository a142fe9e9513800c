//! Losing the control plane stops no pod: StatefulSet members keep writing while the masters have no quorum.

use super::{Check, NOT_EXERCISED};
use crate::record::{FaultSpan, PodLogLine, RunRecord};
use std::time::Duration;

/// Members write five times a second. A longer gap than this is a freeze, not a busy machine.
const MAX_GAP: Duration = Duration::from_secs(8);
/// A fault on a node may affect fencing for so long after it was healed.
const SETTLE_TIME: Duration = Duration::from_secs(20);

pub(super) struct RunsWithoutQuorum;

/// A fault on any node overlaps the outage: the nodes may not have reached each other.
fn nodes_disturbed(record: &RunRecord, outage: &FaultSpan, until: Duration) -> bool {
    record.faults.iter().filter(|span| span.skipped.is_none()).any(|span| {
        let on_nodes = span.impact.pods || span.targets.iter().any(|host| host.starts_with('n'));
        on_nodes && span.started <= until && outage.started <= span.recovered_at().saturating_add(SETTLE_TIME)
    })
}

/// The start of the first gap longer than [`MAX_GAP`] between `from` and `until`.
fn first_gap(lines: &[PodLogLine], from: Duration, until: Duration) -> Option<Duration> {
    let written = lines.iter().map(|line| line.at).filter(|at| (from..until).contains(at));
    let times: Vec<Duration> = [from].into_iter().chain(written).chain([until]).collect();
    times.iter().zip(times.iter().skip(1)).find(|(a, b)| b.saturating_sub(**a) > MAX_GAP).map(|(a, _)| *a)
}

impl Check for RunsWithoutQuorum {
    fn name(&self) -> &'static str {
        "pods keep running while the masters have no quorum"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let mut checked = 0;
        let mut disturbed = 0;
        let mut observed = false;
        for outage in record.faults.iter().filter(|span| span.kind == "quorum-loss" && span.skipped.is_none()) {
            let Some(until) = outage.healed else { continue };
            if nodes_disturbed(record, outage, until) {
                disturbed += 1;
                continue;
            }

            checked += 1;
            for (name, lines) in &record.pod_logs {
                let was_running =
                    lines.iter().any(|line| line.at <= outage.started && outage.started <= line.at + MAX_GAP);
                observed |= was_running;
                if let Some(at) = first_gap(lines, outage.started, until).filter(|_| was_running) {
                    return Err(format!("{name} stopped at {:.1} s: {}", at.as_secs_f64(), outage.description));
                }
            }
        }

        if checked > 0 && !observed {
            return Err("no StatefulSet member was running when the quorum was lost: the run proves nothing".to_owned());
        }
        if checked == 0 {
            return Ok(format!("{NOT_EXERCISED}: {disturbed} outages overlapped a fault on a node"));
        }

        Ok(format!("{checked} outages; {disturbed} more overlapped a fault on a node"))
    }
}
