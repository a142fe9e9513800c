//! Maps revisions to ranks. Revisions count writes across the whole cluster, so those of one namespace have gaps and
//! only their order matters. With dense ranks, the invariants of a whole store apply.

use crate::invariants::{Action, Event, MaybeKnown, Observation};
use std::collections::BTreeSet;

/// The same events with revisions replaced by ranks. An acknowledged revision that no watcher saw maps to `u64::MAX`.
pub(super) fn ranked(events: &[Event]) -> Vec<Event> {
    let revision = |event: &Event| match event.observation {
        Observation::Change { revision, .. } => Some(revision),
        _ => None,
    };
    let seen: Vec<u64> = events.iter().filter_map(revision).collect::<BTreeSet<_>>().into_iter().collect();

    let up_to = |revision: u64| seen.partition_point(|known| *known <= revision) as u64;
    let exact = |revision: u64| if seen.binary_search(&revision).is_ok() { up_to(revision) } else { u64::MAX };
    let known = |revision: MaybeKnown<u64>| match revision {
        MaybeKnown::Known(revision) => MaybeKnown::Known(exact(revision)),
        MaybeKnown::Unknown => MaybeKnown::Unknown,
    };

    let rank = |event: &Event| {
        let mut event = event.clone();
        match &mut event.observation {
            Observation::Change { revision, .. } | Observation::Watched { revision, .. } => {
                *revision = exact(*revision)
            }
            Observation::Watching { after, .. } => *after = up_to(*after),
            Observation::View { revision, .. } => *revision = up_to(*revision),
            Observation::Operation(operation) => match &mut operation.action {
                Action::Put { revision, .. } => *revision = known(*revision),
                Action::Swap { revision, .. } => {
                    if let MaybeKnown::Known(Some(acknowledged)) = revision {
                        *revision = MaybeKnown::Known(Some(exact(*acknowledged)));
                    }
                }
                Action::Read { .. } => {}
            },
            Observation::Leading { .. } | Observation::Entry { .. } => {}
        }
        event
    };

    events.iter().map(rank).collect()
}
