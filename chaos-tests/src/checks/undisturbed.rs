//! Running pods are not moved or restarted, unless a fault on their own node explains it.

use super::{Check, FaultWindows};
use crate::record::{FaultSpan, PodChange, RunRecord};
use std::collections::BTreeMap;
use std::time::Duration;

/// Workloads that only faults change.
const STEADY_APPS: [&str; 6] = ["web", "daemon", "member", "owner", "ask", "teller"];
/// A container that exits repeatedly is restarted with increasing backoff.
const MAX_RESTART_BACKOFF: Duration = Duration::from_secs(120);

pub(super) struct Undisturbed;

/// Describes the disruption between two states of a pod, if any.
fn disruption(before: &PodChange, now: &PodChange) -> Option<&'static str> {
    if before.uid != now.uid {
        // Only counts if the old pod's deletion was not already seen.
        (!before.deleted && !before.deleting).then_some("was replaced")
    } else if now.deleted || now.deleting {
        (!before.deleted && !before.deleting).then_some("was deleted")
    } else {
        (now.restarts > before.restarts).then_some("was restarted")
    }
}

/// How long after a fault the disruption may appear: backoff delays restarts.
fn allowed_delay(change_kind: &str, span: &FaultSpan) -> Duration {
    if change_kind == "was restarted" && span.kind.ends_with("container") {
        MAX_RESTART_BACKOFF
    } else {
        Duration::ZERO
    }
}

impl Check for Undisturbed {
    fn name(&self) -> &'static str {
        "no pod is restarted or moved unless a fault explains it"
    }

    fn check(&self, record: &RunRecord) -> Result<String, String> {
        let windows = FaultWindows::new(record);
        let mut now: BTreeMap<&str, &PodChange> = BTreeMap::new();
        let (mut excused, mut pods) = (0, 0);
        for change in record.pods.iter().filter(|pod| STEADY_APPS.contains(&pod.app.as_str())) {
            let Some(before) = now.insert(&change.name, change) else {
                pods += 1;
                continue;
            };
            let Some(change_kind) = disruption(before, change) else { continue };
            if windows.pod_disruption_on(&before.node, change.at, |span| allowed_delay(change_kind, span)).is_none() {
                let (name, node, at) = (&change.name, &before.node, change.at.as_secs_f64());
                return Err(format!("{name} on {node} {change_kind} at {at:.1} s"));
            }
            excused += 1;
        }
        Ok(format!("{pods} pods, {excused} disruptions explained by faults"))
    }
}
