//! Finds the leader and node losses of a schedule that no other fault can overlap, however slowly hosts recover. Their
//! recovery times must be measured, or the run proves nothing.

use super::{FaultSpec, HostSelector, Schedule, Step};
use std::time::Duration;

/// By this time, hosts hit earlier have recovered and the effects have settled.
const QUIET_PERIOD_MS: u64 = 60_000;
/// The cost of a leader loss is visible within this time, even on an overloaded machine.
const LEADER_LOSS_MS: u64 = 10_000;
/// The same for a node loss, which must also last this long.
const NODE_LOSS_MS: u64 = 20_000;
/// A shorter leader outage may go unnoticed.
const MIN_LEADER_OUTAGE_MS: u64 = 2_000;

/// A scheduled loss that no other fault overlaps.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct IsolatedFault {
    /// The scheduled time.
    pub at: Duration,
    /// The fault kind, as written in schedules.
    pub kind: String,
    /// `true` for a loss of the leader, `false` for a node.
    pub leader: bool,
}

/// `Some(true)` for a loss of the leader, `Some(false)` for one node, `None` for other faults.
fn loses_leader(fault: &FaultSpec) -> Option<bool> {
    let leader = |who: &HostSelector| who.0 == "leader";
    match fault {
        FaultSpec::HostLoss { who } | FaultSpec::Unplug { who } if who.0.starts_with('n') => Some(false),
        FaultSpec::Kill { who }
        | FaultSpec::Pause { who }
        | FaultSpec::HostLoss { who }
        | FaultSpec::Unplug { who } => leader(who).then_some(true),
        FaultSpec::PowerCut { who } => matches!(who.as_slice(), [who] if leader(who)).then_some(true),
        _ => None,
    }
}

impl Schedule {
    pub fn isolated_faults(&self) -> Vec<IsolatedFault> {
        let end = self.seconds.saturating_mul(1000);
        let find = |(number, step): (usize, &Step)| {
            let leader = loses_leader(&step.fault)?;
            let (effect_ms, min_ms) =
                if leader { (LEADER_LOSS_MS, MIN_LEADER_OUTAGE_MS) } else { (NODE_LOSS_MS, NODE_LOSS_MS) };

            let disturbs = |other: &Step| {
                let settled = other.at_ms.saturating_add(other.for_ms).saturating_add(QUIET_PERIOD_MS);
                other.at_ms <= step.at_ms.saturating_add(effect_ms) && step.at_ms <= settled
            };

            let mut others = self.steps.iter().enumerate().filter(|(other, _)| *other != number);
            let long = step.for_ms.min(end.saturating_sub(step.at_ms)) >= min_ms;
            let isolated = long && !others.any(|(_, other)| disturbs(other));
            isolated.then(|| IsolatedFault { at: Duration::from_millis(step.at_ms), kind: step.fault.kind(), leader })
        };

        self.steps.iter().enumerate().filter_map(find).collect()
    }
}
