//! What must be true of a run on real processes, one file each. Pure: a record goes in, a verdict comes out.

mod completeness;
mod daemons;
mod deployment;
mod excused;
mod faults;
mod followed;
mod gaps;
mod given_away;
mod guarded;
mod identities;
mod jobs;
mod kept;
mod markers;
mod minutes;
mod once;
mod quorum;
mod ranks;
mod recovery;
mod service;
mod shared;
mod undisturbed;
mod watched;

pub use raftsman_trial::measure::{Excuses, Judged, Reign, excuses, reigns, times};

use crate::record::Record;

/// A property of a run.
pub trait Verdict: Sync {
    /// What holds, in a few words.
    fn name(&self) -> &'static str;

    /// Checks it: what it rests on.
    ///
    /// # Errors
    /// What broke it.
    fn check(&self, record: &Record) -> Result<String, String>;
}

/// All of them, judged.
pub fn judge(record: &Record) -> Vec<Judged> {
    // These hold even if the masters are made to lose acknowledged writes.
    let always: [&dyn Verdict; 9] = [
        &identities::Identities,
        &kept::Kept,
        &markers::Markers,
        &quorum::RunsWithoutQuorum,
        &daemons::Daemons,
        &guarded::Guarded,
        &service::FullService,
        &completeness::Completeness,
        &faults::Faults,
    ];
    let with_history: [&dyn Verdict; 16] = [
        &watched::Watched,
        &followed::OnAndOn,
        &given_away::GivenAway,
        &jobs::Jobs,
        &minutes::Minutes,
        &deployment::Deployment,
        &undisturbed::Undisturbed,
        &excused::Excused,
        &gaps::Answered,
        &gaps::Slow,
        &recovery::NextWrite,
        &recovery::AtWork,
        &recovery::Address,
        &once::Once,
        &once::Connections,
        &recovery::Replaced,
    ];
    let check = |verdict: &dyn Verdict| Judged { name: verdict.name().to_owned(), outcome: verdict.check(record) };
    let mut all = Vec::new();
    if !record.loses_writes {
        all.extend(shared::judge(record));
        all.extend(with_history.map(check));
    }
    all.extend(always.map(check));
    all
}

#[cfg(test)]
mod tests;
