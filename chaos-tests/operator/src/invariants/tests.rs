//! Gives the apps' invariants observations that a faulty cluster would produce.

use super::{AppSafety, Invariant};
use crate::hosts::{AppObservation, AppPod, AppRun, Connection, Host, Observation, Shape, Step};
use crate::ledger::Ledger;

const SECOND: u64 = 1000;

struct Judge {
    ledger: Ledger,
    safety: AppSafety,
    now: u64,
}

impl Judge {
    /// The first app has run as pod `old` on n1 with token 1, and is in the backup.
    fn new(apps: &[&str]) -> Self {
        let apps: Vec<_> = apps.iter().map(|app| app.parse().unwrap()).collect();
        let mut judge = Self { ledger: Ledger::new(Shape::Three, &apps), safety: AppSafety::new(&apps), now: 0 };

        assert_eq!(judge.sees(&[("old", Host::N1, 1)], &["old"]), []);
        judge.after(Step::BackUp, 0);
        judge
    }

    fn after(&mut self, step: Step, seconds: u64) -> &mut Self {
        self.safety.record(step, self.now);
        self.now += seconds * SECOND;
        self
    }

    /// The pods of the first app that have run for the last second, and those that the API lists.
    fn sees(&mut self, running: &[(&str, Host, u64)], listed: &[&str]) -> Vec<Invariant> {
        let from = self.now;
        self.now += SECOND;

        let run = |&(pod, host, token): &(&str, Host, u64)| AppRun {
            app: 0,
            pod: pod.to_owned(),
            host,
            token,
            from,
            to: self.now,
            is_live: true,
        };
        let pods = listed.iter().map(|uid| AppPod { app: 0, uid: (*uid).to_owned(), is_deleting: false });

        let runs = running.iter().map(run).collect();
        self.check(AppObservation { runs, pods: Some(pods.collect()), ..AppObservation::default() })
    }

    fn check(&mut self, apps: AppObservation) -> Vec<Invariant> {
        let seen = Observation { apps, ..Observation::default() };
        self.safety.check(&self.ledger, &seen, self.now).iter().map(|violation| violation.invariant).collect()
    }
}

#[test]
fn a_pod_keeps_its_data_for_as_long_as_in_kubernetes() {
    for (app, seconds, is_lost) in [
        ("deployment+empty-dir", 330, true),
        ("deployment+empty-dir", 340, false),
        ("stateful-set+host-path-claim", 45, true),
        ("bare+config-map", 45, true),
        ("deployment+empty-dir+short-toleration", 45, false),
        ("deployment+empty-dir+endless-toleration", 3600, true),
        ("deployment+host-path+freeze", 8, false),
        ("stateful-set+csi-claim+freeze", 3600, true),
    ] {
        let violated = Judge::new(&[app]).after(Step::Cut(Host::N1), seconds).sees(&[("new", Host::N2, 2)], &["new"]);
        assert_eq!(violated, Vec::from_iter(is_lost.then_some(Invariant::NoDataLost)), "{app} after {seconds} s");
    }
}

#[test]
fn a_replacement_beside_a_kept_pod_loses_nothing() {
    let mut judge = Judge::new(&["deployment+empty-dir"]);
    judge.after(Step::PowerOff(Host::N1), 45);
    assert_eq!(judge.sees(&[("new", Host::N2, 2)], &["old", "new"]), []);

    judge.after(Step::PowerOn(Host::N1), 5);
    assert_eq!(judge.sees(&[("old", Host::N1, 3)], &["old"]), [Invariant::NoDataLost]);
}

#[test]
fn only_a_fenced_pod_may_leave_a_node_whose_agent_hangs() {
    for (app, is_needless) in [("deployment+config-map", true), ("stateful-set+config-map", false)] {
        let violated = Judge::new(&[app]).after(Step::Pause(Host::N1), 45).sees(&[("new", Host::N2, 1)], &["new"]);
        assert_eq!(violated, Vec::from_iter(is_needless.then_some(Invariant::NoNeedlessStop)), "{app}");
    }
}

#[test]
fn a_claim_is_shared_only_on_one_node_and_only_with_pods_that_the_api_has() {
    let mut judge = Judge::new(&["deployment+nfs-claim"]);
    judge.after(Step::RecreatePods, 0);
    assert_eq!(judge.sees(&[("old", Host::N1, 1), ("new", Host::N1, 1)], &["old", "new"]), []);
    assert_eq!(judge.sees(&[("old", Host::N1, 1), ("new", Host::N2, 1)], &["old", "new"]), [Invariant::OneWriter]);

    judge.after(Step::Restore(Host::M1), 5);
    assert_eq!(judge.sees(&[("old", Host::N1, 1), ("new", Host::N1, 1)], &["old"]), [Invariant::OneWriter]);
}

#[test]
fn policies_and_tenants_deny_connections() {
    for (apps, from, is_denied) in [
        (["bare+memory", "bare+memory+deny-ingress"], None, true),
        (["bare+memory", "bare+memory+admit-first"], None, true),
        (["bare+memory+tenant", "bare+memory+tenant+admit-first"], Some(0), false),
        (["bare+memory+deny-egress", "bare+memory"], Some(0), true),
        (["bare+memory+tenant", "bare+memory+tenant"], Some(0), true),
        (["bare+memory", "bare+memory+tenant"], Some(0), false),
    ] {
        let connections = [Connection { from, to: 1 }].into();
        let violated = Judge::new(&apps).check(AppObservation { connections, ..AppObservation::default() });
        assert_eq!(violated, Vec::from_iter(is_denied.then_some(Invariant::NoDeniedConnection)), "{apps:?}");
    }
}
