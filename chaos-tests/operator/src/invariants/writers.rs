//! No `ReadWriteOnce` volume is written from two nodes, or beside an orphan.

use super::{Invariant, Violation};
use crate::app::{App, Location, Trait, Volume};
use crate::hosts::{AppObservation, AppRun};
use std::collections::BTreeMap;

/// Since when each pod has been an orphan, by UID.
pub type Orphans = BTreeMap<String, u64>;

pub fn one_writer(apps: &[App], seen: &AppObservation, orphans: &Orphans) -> Option<Violation> {
    seen.runs.iter().find_map(|first| {
        let app = apps.get(first.app).filter(|app| app.volume.is_claim())?;
        let mut others = seen.runs.iter().filter(|second| second.app == first.app && second.pod != first.pod);

        let conflict = others.find_map(|second| find_conflict(app, first, second, orphans))?;
        Some(Invariant::OneWriter.violated(format!("the volume of app {} ({app}) was written {conflict}", first.app)))
    })
}

fn find_conflict(app: &App, first: &AppRun, second: &AppRun, orphans: &Orphans) -> Option<String> {
    let until = first.to.min(second.to);
    let shares_storage = first.host == second.host || app.volume.location() == Location::Network;
    if !shares_storage || first.from.max(second.from) >= until {
        return None;
    }

    // Of two pods that wrote side by side before the restore, neither started beside an orphan.
    if orphans.get(&first.pod).is_some_and(|since| *since < second.from) {
        return Some(format!("on {:?} beside an orphan on {:?}", second.host, first.host));
    }

    (first.host < second.host && !accepts_overlap(app)).then(|| format!("from {:?} and {:?}", first.host, second.host))
}

/// Without an attachment, only waiting keeps a replacement off the volume, and this app's author has chosen not to wait.
fn accepts_overlap(app: &App) -> bool {
    app.volume != Volume::CsiClaim && (app.has(Trait::Freeze) || app.has(Trait::ShortToleration))
}
