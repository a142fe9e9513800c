//! Judges what is seen of the generated apps: their [`data`](super::data), [`writers`](super::writers) and
//! [`isolation`](super::isolation), and whether they run.

use super::data::KeptData;
use super::{Invariant, Violation, isolation, writers};
use crate::app::{App, Owner, Trait, Volume};
use crate::hosts::{AppObservation, Observation, Step};
use crate::ledger::Ledger;
use std::collections::BTreeSet;

/// Remembers what later observations of the apps must agree with.
pub struct AppSafety {
    data: KeptData,
    /// The UIDs of all pods that have run.
    pods: BTreeSet<String>,
    backed_up: BTreeSet<String>,
    /// The pods that a restore has taken out of the API.
    orphans: writers::Orphans,
}

impl AppSafety {
    pub fn new(apps: &[App]) -> Self {
        Self {
            data: KeptData::new(apps),
            pods: BTreeSet::new(),
            backed_up: BTreeSet::new(),
            orphans: writers::Orphans::new(),
        }
    }

    /// `now` is in milliseconds.
    pub fn record(&mut self, step: Step, now: u64) {
        self.data.record(step, now);

        match step {
            Step::BackUp => self.backed_up = self.pods.clone(),
            Step::Restore(_) => {
                for pod in self.pods.difference(&self.backed_up) {
                    self.orphans.entry(pod.clone()).or_insert(now);
                    self.data.give_up_pod(pod);
                }
            }
            _ => {}
        }
    }

    pub fn check(&mut self, ledger: &Ledger, seen: &Observation, now: u64) -> Vec<Violation> {
        self.pods.extend(seen.apps.runs.iter().map(|run| run.pod.clone()));

        let mut violations = self.data.check(ledger, seen, now);
        violations.extend(isolation::no_denied_connection(&ledger.apps, &seen.apps));
        violations.extend(writers::one_writer(&ledger.apps, &seen.apps, &self.orphans));
        violations
    }
}

/// The apps that the API has, by index.
fn deployed(ledger: &Ledger) -> impl Iterator<Item = (usize, &App)> {
    ledger.apps.iter().enumerate().filter(|(index, _)| ledger.deployed.contains(index))
}

/// A replica without a constraint or lasting data survives the loss of one host. Without this, a cluster that never
/// evicts would keep all other invariants.
pub fn replicas_fail_over(ledger: &Ledger, seen: &Observation) -> Option<Violation> {
    let can_fail_over = ledger.off.len() <= 1 && ledger.full.is_empty() && !seen.served.is_empty();
    let is_movable = |app: &App| {
        let stays = [Trait::NodeSelector, Trait::NodeName, Trait::EndlessToleration, Trait::NotSafeToEvict];

        matches!(app.owner, Owner::Deployment | Owner::ReplicaSet | Owner::ReplicationController)
            && matches!(app.volume, Volume::ConfigMap | Volume::EmptyDir | Volume::Memory)
            && !stays.into_iter().any(|each| app.has(each))
    };

    let (index, app) =
        deployed(ledger).find(|(index, app)| can_fail_over && is_movable(app) && seen.apps.live_pods(*index) == 0)?;
    Some(Invariant::FailsOver.violated(format!("app {index} ({app}) runs nowhere")))
}

/// In a cluster without faults or orphans, each app has one pod, and the connections that no policy denies succeed.
pub fn all_serve(ledger: &Ledger, seen: &AppObservation) -> Option<Violation> {
    let is_listed = |index: usize| seen.pods.iter().flatten().any(|pod| pod.app == index);
    // A restore can bring back a pod whose volume was deleted with it. It waits for a person, as with a CSI driver.
    let may_lack_volume = |app: &App| ledger.is_rewound && app.volume == Volume::Ephemeral;
    let mut expected =
        deployed(ledger).filter(|(index, app)| (app.is_replaced() || is_listed(*index)) && !may_lack_volume(app));

    if let Some((index, app)) = expected.find(|(index, _)| seen.live_pods(*index) != 1) {
        let detail = format!("app {index} ({app}) has {} running pods", seen.live_pods(index));
        return Some(Invariant::HealsOrExplains.violated(detail));
    }

    isolation::allowed_connections_succeed(&ledger.apps, seen)
}
