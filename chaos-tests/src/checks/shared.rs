//! The invariants shared with the store simulation.

use super::CheckResult;
use super::ranks::ranked;
use crate::invariants::{Observation, all};
use crate::record::RunRecord;

/// These need what only the simulation sees: every entry of every log, and every revision of the cluster.
const SIMULATION_ONLY: [&str; 1] = ["committed log entries are the same everywhere"];

/// Ranks are dense by construction, so this invariant is shown under a name for the part that remains.
const RENAMED: (&str, &str) =
    ("revisions are dense and equal on all members", "a revision is the same change at every member");

pub(super) fn check_all(record: &RunRecord) -> Vec<CheckResult> {
    let events = ranked(&record.events);

    let count = |matches: fn(&Observation) -> bool| events.iter().filter(|event| matches(&event.observation)).count();
    let operations = count(|observation| matches!(observation, Observation::Operation(_)));
    let delivered = count(|observation| matches!(observation, Observation::Watched { .. }));
    let evidence = |name: &str| match name {
        "one leader per term" => {
            format!("{} leader terms", count(|observation| matches!(observation, Observation::Leading { .. })))
        }
        "a view equals the changes up to its revision" => {
            format!("{} views at the end", count(|observation| matches!(observation, Observation::View { .. })))
        }
        "watchers see every change once and in order" => format!("{delivered} changes delivered"),
        name if name == RENAMED.0 => format!("{delivered} changes delivered"),
        _ => format!("{operations} operations"),
    };

    let applicable = all().into_iter().filter(|invariant| !SIMULATION_ONLY.contains(&invariant.name()));
    applicable
        .map(|invariant| {
            let name = invariant.name();
            let shown = if name == RENAMED.0 { RENAMED.1 } else { name };
            CheckResult { name: shown.to_owned(), outcome: invariant.check(&events).map(|()| evidence(name)) }
        })
        .collect()
}
