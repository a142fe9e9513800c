//! No data is lost that Kubernetes would have kept, but for the `emptyDir` of a pod with a claim.
//!
//! This follows Kubernetes 1.36 with its defaults, and uses nothing of raftsman's failover rule. There, the data in a
//! PersistentVolume with node affinity, or on the network, is what every pod of the app finds. Any other data stays with
//! its pod, and the pod stays on its node, until one of these happens:
//!
//! - Somebody deletes it, or a restored API server lacks it.
//! - Its node is silent for longer than the node controller's grace period and the pod's toleration together.
//! - The node loses power, which empties a volume in memory.
//!
//! An app's data is the token that its first container writes into its one data volume. The `emptyDir` that an app may
//! have beside it holds none, which is the exception for pods with a claim.
//!
//! While its machine runs and is connected, a pod that is not fenced must stay in place even if it has no data.

use super::{Invariant, Violation};
use crate::app::{App, Location, Owner, SHORT_TOLERATION_SECONDS, Trait, Volume};
use crate::hosts::{AppObservation, AppPod, AppRun, Host, Observation, Step};
use crate::ledger::Ledger;

/// `--node-monitor-grace-period` is 50 s, and counts from the last renewal of a Lease, which is up to 10 s old.
const MIN_GRACE_SECONDS: u64 = 40;
/// `--default-unreachable-toleration-seconds`.
const DEFAULT_TOLERATION_SECONDS: u64 = 300;

/// Of a pod that Kubernetes would still have.
struct KeptPod {
    uid: String,
    node: Host,
    token: u64,
    /// Its machine has been off or cut off since the app last had only this pod.
    was_unreachable: bool,
}

struct AppData {
    app: App,
    /// The data that outlives the app's pods.
    lasting: Option<u64>,
    /// `None` from when Kubernetes may have replaced the pod until the app has exactly one again.
    pod: Option<KeptPod>,
}

struct Outage {
    node: Host,
    since: u64,
    /// The cause is gone, but the node has not been seen ready yet.
    is_mended: bool,
}

pub struct KeptData {
    apps: Vec<AppData>,
    outages: Vec<Outage>,
}

/// For how long a node must be silent before the app's pod may be given up. `None` is never.
fn eviction_seconds(app: &App) -> Option<u64> {
    if app.has(Trait::EndlessToleration) || app.owner == Owner::DaemonSet {
        return None;
    }

    // The author of these has asked for an early failover.
    Some(if app.has(Trait::Freeze) {
        0
    } else if app.has(Trait::ShortToleration) {
        SHORT_TOLERATION_SECONDS
    } else {
        MIN_GRACE_SECONDS + DEFAULT_TOLERATION_SECONDS
    })
}

/// Such a pod is frozen without its agent, so it gains nothing by staying.
fn may_be_fenced(app: &App, ledger: &Ledger) -> bool {
    let has_identity = app.owner == Owner::StatefulSet || app.volume.is_claim() || app.volume == Volume::Ephemeral;

    has_identity && ledger.masters.len() > 1 && !app.has(Trait::Unfenced)
}

impl KeptData {
    pub fn new(apps: &[App]) -> Self {
        let apps = apps.iter().map(|app| AppData { app: app.clone(), lasting: None, pod: None }).collect();
        Self { apps, outages: Vec::new() }
    }

    pub fn record(&mut self, step: Step, now: u64) {
        if let Step::PowerOff(node) | Step::Cut(node) = step {
            let pods = self.apps.iter_mut().filter_map(|data| data.pod.as_mut());
            pods.filter(|pod| pod.node == node).for_each(|pod| pod.was_unreachable = true);
        }

        match step {
            Step::PowerOff(node) => {
                self.begin_outage(node, now);
                self.give_up(|app, pod| app.volume == Volume::Memory && pod.node == node);
            }
            Step::Cut(node) | Step::StopProcess(node) | Step::Pause(node) => self.begin_outage(node, now),
            Step::PowerOn(node) | Step::Reconnect(node) | Step::StartProcess(node) | Step::Resume(node) => {
                self.outages.iter_mut().filter(|outage| outage.node == node).for_each(|outage| outage.is_mended = true);
            }
            // A recovery keeps one master's data, which may lack any recent pod.
            Step::RecreatePods | Step::Recover(_) => self.give_up(|_, _| true),
            _ => {}
        }
    }

    pub fn give_up_pod(&mut self, uid: &str) {
        self.give_up(|_, pod| pod.uid == uid);
    }

    fn give_up(&mut self, is_lost: impl Fn(&App, &KeptPod) -> bool) {
        for AppData { app, pod, .. } in &mut self.apps {
            pod.take_if(|pod| is_lost(app, pod));
        }
    }

    fn begin_outage(&mut self, node: Host, now: u64) {
        match self.outages.iter_mut().find(|outage| outage.node == node) {
            Some(outage) => outage.is_mended = false,
            None => self.outages.push(Outage { node, since: now, is_mended: false }),
        }
    }

    pub fn check(&mut self, ledger: &Ledger, seen: &Observation, now: u64) -> Vec<Violation> {
        let mut outages = std::mem::take(&mut self.outages);
        self.give_up(|app, pod| {
            let silence = outages.iter().find(|outage| outage.node == pod.node).map(|outage| now - outage.since);
            silence.zip(eviction_seconds(app)).is_some_and(|(silence, limit)| silence >= limit * 1000)
        });

        outages.retain(|outage| !(outage.is_mended && seen.ready_nodes.contains(&outage.node)));
        self.outages = outages;

        let mut violations = Vec::new();
        for (index, data) in self.apps.iter_mut().enumerate() {
            let describe = |what: &str| format!("app {index} ({}) {what}", ledger.apps[index]);
            if let Some(loss) = data.find_loss(index, &seen.apps) {
                violations.push(Invariant::NoDataLost.violated(describe(&loss)));
                data.pod = None;
            } else if !may_be_fenced(&data.app, ledger) && data.is_given_up_needlessly(index, &seen.apps) {
                let detail = describe("was given up although its machine ran");
                violations.push(Invariant::NoNeedlessStop.violated(detail));
                data.pod = None;
            }

            // A pod that was replaced without a loss has passed its data on.
            let is_settled = |run: &&AppRun| self.outages.iter().all(|outage| outage.node != run.host);
            if let Some(run) = only_pod(index, &seen.apps).filter(is_settled) {
                let uid = run.pod.clone();
                data.pod = Some(KeptPod { uid, node: run.host, token: run.token, was_unreachable: false });
            }
        }
        violations
    }
}

/// The running pod of an app of which the API has exactly one, and is not deleting it.
fn only_pod(app: usize, seen: &AppObservation) -> Option<&AppRun> {
    let listed: Vec<_> = seen.pods.as_ref()?.iter().filter(|pod| pod.app == app).collect();
    let [pod] = listed.as_slice() else { return None };

    seen.runs.iter().find(|run| run.is_live && run.pod == pod.uid && !pod.is_deleting)
}

impl AppData {
    fn is_given_up_needlessly(&self, index: usize, seen: &AppObservation) -> bool {
        let Some((kept, listed)) = self.pod.as_ref().zip(seen.pods.as_ref()) else { return false };
        let is_successor_or_leaving = |pod: &AppPod| pod.app == index && (pod.uid != kept.uid || pod.is_deleting);

        !kept.was_unreachable && listed.iter().any(is_successor_or_leaving)
    }

    fn find_loss(&mut self, index: usize, seen: &AppObservation) -> Option<String> {
        let location = self.app.volume.location();
        let mut runs = seen.runs.iter().filter(|run| run.app == index);

        if matches!(location, Location::OneNode | Location::Network)
            && let Some(run) = runs.clone().find(|run| *self.lasting.get_or_insert(run.token) != run.token)
        {
            return Some(format!("started on an empty volume on {:?}", run.host));
        }

        // An orphan is not the app's pod, and a replacement may have its own scratch volume while the old pod is kept.
        let kept = self.pod.as_ref()?;
        let listed = seen.pods.iter().flatten();
        let must_have_data = |run: &AppRun| {
            run.pod == kept.uid || (location == Location::EachNode && listed.clone().any(|pod| pod.uid == run.pod))
        };
        if let Some(run) = runs.find(|run| run.is_live && must_have_data(run) && run.token != kept.token) {
            return Some(format!("runs on {:?} without the data that it had on {:?}", run.host, kept.node));
        }

        // A Job's progress is in its pod too.
        let is_lost_with_pod = location == Location::Pod || !self.app.is_replaced() || self.app.owner == Owner::Job;
        let is_kept = seen.pods.as_ref()?.iter().any(|pod| pod.uid == kept.uid && !pod.is_deleting);

        (is_lost_with_pod && !is_kept).then(|| format!("lost its pod on {:?}", kept.node))
    }
}
