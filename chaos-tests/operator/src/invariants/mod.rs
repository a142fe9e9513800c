//! Judges observations. Safety must hold in every one; liveness in some one before the operator's timeout.

mod apps;
mod data;
mod isolation;
#[cfg(test)]
mod tests;
mod writers;

pub use apps::{AppSafety, all_serve, replicas_fail_over};

use crate::hosts::{Observation, Run, WORKLOADS, Workload};
use crate::ledger::Ledger;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Invariant {
    OneHistory,
    NoWriteLost,
    NoIdentityTwice,
    NoVolumeEmptied,
    NoNeedlessStop,
    NoticesLostNode,
    FailsOver,
    HealsOrExplains,
    NoDataLost,
    NoDeniedConnection,
    OneWriter,
}

#[derive(Debug)]
pub struct Violation {
    pub invariant: Invariant,
    pub detail: String,
}

impl Invariant {
    fn violated(self, detail: String) -> Violation {
        Violation { invariant: self, detail }
    }
}

/// Remembers what later observations must agree with.
#[derive(Default)]
pub struct Safety {
    last_write: Option<u64>,
    volume: Option<u64>,
}

impl Safety {
    pub fn check(&mut self, ledger: &Ledger, seen: &Observation) -> Vec<Violation> {
        let results = [
            one_history(seen),
            self.no_write_lost(ledger, seen),
            no_identity_twice(ledger, seen),
            self.no_volume_emptied(seen),
        ];
        results.into_iter().flatten().collect()
    }

    fn no_write_lost(&mut self, ledger: &Ledger, seen: &Observation) -> Option<Violation> {
        let write = self.last_write.replace(seen.served.last()?.acknowledged)?;
        let lacking = seen.served.iter().find(|served| !ledger.is_rewound && !served.writes.contains(&write))?;

        Some(Invariant::NoWriteLost.violated(format!("{:?} lacks write {write}", lacking.master)))
    }

    fn no_volume_emptied(&mut self, seen: &Observation) -> Option<Violation> {
        let mut runs = seen.runs.iter().filter(|run| run.workload == Workload::Local);
        let run = runs.find(|run| *self.volume.get_or_insert(run.volume) != run.volume)?;

        Some(Invariant::NoVolumeEmptied.violated(format!("a pod started on an empty volume on {:?}", run.host)))
    }
}

fn one_history(seen: &Observation) -> Option<Violation> {
    seen.served.iter().find_map(|writer| {
        let reader = seen.served.iter().find(|reader| !reader.writes.contains(&writer.acknowledged))?;
        Some(Invariant::OneHistory.violated(format!("{:?} lacks a write of {:?}", reader.master, writer.master)))
    })
}

fn no_identity_twice(ledger: &Ledger, seen: &Observation) -> Option<Violation> {
    seen.runs.iter().filter(|run| run.workload != Workload::Pinned).find_map(|first| {
        // Masters that have forgotten a failover leave an orphan on the other node, as the manual warns.
        let is_twin = |second: &&Run| {
            second.id != first.id
                && second.workload == first.workload
                && (second.host == first.host || !ledger.is_rewound)
        };
        let second =
            seen.runs.iter().filter(is_twin).find(|second| first.from < second.to && second.from < first.to)?;

        let detail = format!("{:?} ran on {:?} and {:?} at once", first.workload, first.host, second.host);
        Some(Invariant::NoIdentityTwice.violated(detail))
    })
}

/// A container that ran `before` still runs, unless the operator has given a reason to stop it.
pub fn no_needless_stop(ledger: &Ledger, before: &Observation, seen: &Observation) -> Option<Violation> {
    let must_run = |run: &&Run| match run.workload {
        _ if !run.is_live || ledger.is_rewound || !before.ready_nodes.contains(&run.host) => false,
        Workload::Pinned | Workload::Local => !ledger.disturbed.contains(&run.host),
        // These may be evicted from a silent node; without masters, nothing evicts them.
        Workload::Fenced | Workload::Unfenced | Workload::Nfs => {
            seen.served.is_empty() && ledger.off.is_empty() && ledger.disturbed.is_empty()
        }
    };
    let still_runs =
        |run: &Run| seen.runs.iter().any(|now| now.is_live && now.id == run.id && now.workload == run.workload);

    let stopped = before.runs.iter().filter(must_run).find(|run| !still_runs(run))?;
    Some(Invariant::NoNeedlessStop.violated(format!("{:?} stopped on {:?}", stopped.workload, stopped.host)))
}

/// A stateless pod runs while its node does, and a fenced pod survives the loss of one host.
pub fn pods_run(ledger: &Ledger, seen: &Observation) -> Option<Violation> {
    if !ledger.is_intact() || !ledger.apps.is_empty() {
        return None;
    }
    if !ledger.off.contains(&ledger.shape.nodes()[0]) && !seen.is_live(Workload::Pinned) {
        return Some(Invariant::NoNeedlessStop.violated("Pinned does not start although its node runs".to_owned()));
    }

    let can_fail_over = ledger.off.len() <= 1 && ledger.masters.len() > 1;
    (can_fail_over && !seen.is_live(Workload::Fenced))
        .then(|| Invariant::FailsOver.violated("Fenced runs nowhere".to_owned()))
}

/// Masters that serve report no node as ready that is off, whatever was done to them.
pub fn notices_lost_nodes(ledger: &Ledger, seen: &Observation) -> Option<Violation> {
    let node = seen.ready_nodes.iter().find(|node| ledger.off.contains(node))?;

    Some(Invariant::NoticesLostNode.violated(format!("{node:?} is off, but stays Ready")))
}

pub fn is_healed(ledger: &Ledger, seen: &Observation) -> bool {
    let is_new_cluster = ledger.may_be_new_cluster() && seen.runs.is_empty();
    let has_fixed_workloads = ledger.apps.is_empty() && !is_new_cluster;

    seen.served.len() == ledger.masters.len()
        && ledger.shape.nodes().iter().all(|node| seen.ready_nodes.contains(node))
        && (!has_fixed_workloads || WORKLOADS.iter().all(|workload| seen.is_live(*workload)))
}

/// For a cluster that has not healed. Advice is enough only if the operator has destroyed data.
pub fn explains(ledger: &Ledger, seen: &Observation, status: &[String]) -> Option<Violation> {
    const COMMANDS: [&str; 4] = ["`raftsman ", "kubectl ", "`rm ", "empty DATA_DIR/store"];
    let may_need_person = ledger.is_damaged || ledger.has_lost_volume;

    if may_need_person && status.iter().any(|line| COMMANDS.iter().any(|command| line.contains(command))) {
        return None;
    }

    let serving: Vec<_> = seen.served.iter().map(|served| served.master).collect();
    let is_stopped = |workload: &Workload| ledger.apps.is_empty() && !seen.is_live(*workload);
    let stopped: Vec<_> = WORKLOADS.into_iter().filter(is_stopped).collect();
    let detail = format!("serving {serving:?}, ready {:?}, stopped {stopped:?}; status: {status:#?}", seen.ready_nodes);
    Some(Invariant::HealsOrExplains.violated(detail))
}
