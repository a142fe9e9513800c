//! Keeps the findings of all objects current, by judging those that change. Pure.

use crate::rules::events::{self, PodWarning};
use crate::rules::pods::{self, PodFailure};
use crate::rules::{Finding, RULES, Timing, workloads};
use crate::snapshot::{Entry, Right};
use jiff::Timestamp;
use raftsman_api::problems::{Problem, Severity};
use raftsman_state::{Key, Object, Resource, View};
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

/// How many of a workload's failing pods its problem names.
pub const MAX_NAMED_PODS: usize = 5;

/// Holds only what is wrong, so a healthy cluster costs no memory, and listing it no time.
#[derive(Default)]
pub struct Tracker {
    /// The revision of the last view; `None` before the first.
    revision: Option<u64>,
    findings: BTreeMap<Key, Judged>,
    pods: BTreeMap<Key, FailingPod>,
    /// By the Event's key.
    pod_warnings: BTreeMap<Key, PodWarning>,
}

struct Judged {
    uid: Arc<str>,
    findings: Vec<Finding>,
}

/// Has no texts, because a backlog can have any number of pods. One pod of each workload is judged again for those.
struct FailingPod {
    object: Arc<Object>,
    severity: Severity,
    timing: Timing,
    has_workload: bool,
}

/// The resources whose changes matter.
pub fn resources() -> Vec<&'static str> {
    RULES.iter().map(|(resource, _)| *resource).chain([pods::RESOURCE]).collect()
}

impl Tracker {
    pub fn is_loaded(&self) -> bool {
        self.revision.is_some()
    }

    /// Judges the objects that have changed since the last view, and returns their number.
    pub fn sync(&mut self, view: &View, now: Timestamp) -> usize {
        let mut count = 0;
        for resource in resources() {
            let keys = self.changed_keys(view, &Resource::from(resource));

            count += keys.len();
            for key in keys {
                self.judge(view.get(&key), key, now);
            }
        }

        self.revision = Some(view.revision());
        count
    }

    /// All keys, also those of deleted objects, if the history does not reach back to the last view.
    fn changed_keys(&self, view: &View, resource: &Resource) -> BTreeSet<Key> {
        if let Some(Ok(changes)) = self.revision.map(|revision| view.changes_after(resource, revision)) {
            return changes.map(|change| change.key().clone()).collect();
        }

        let known = self.findings.keys().chain(self.pods.keys()).chain(self.pod_warnings.keys());
        let existing = view.list(resource, None).map(|object| &object.key);
        known.filter(|key| key.resource == *resource).chain(existing).cloned().collect()
    }

    fn judge(&mut self, object: Option<&Arc<Object>>, key: Key, now: Timestamp) {
        match key.resource.as_str() {
            pods::RESOURCE => return self.judge_pod(object, key, now),
            events::RESOURCE => {
                self.pod_warnings.remove(&key);
                let warning = object.and_then(|event| events::pod_warning(event));
                self.pod_warnings.extend(warning.map(|warning| (key.clone(), warning)));
            }
            _ => {}
        }

        let before = self.findings.remove(&key);
        let rule = RULES.iter().find(|(resource, _)| *resource == key.resource.as_str());
        let Some((object, (_, rule))) = object.zip(rule) else { return };
        let before = before.filter(|before| before.uid == object.meta.uid).map(|before| before.findings);

        let mut findings = rule(object);
        for Finding { problem, timing } in &mut findings {
            let is_same = |old: &&Finding| old.problem.id == problem.id && old.problem.summary == problem.summary;
            let previous = before.iter().flatten().find(is_same).map(|old| old.timing);
            *timing = self.date(*timing, previous, now);
        }

        if !findings.is_empty() {
            self.findings.insert(key, Judged { uid: object.meta.uid.clone(), findings });
        }
    }

    fn judge_pod(&mut self, object: Option<&Arc<Object>>, key: Key, now: Timestamp) {
        let before = self.pods.remove(&key);
        let Some(object) = object else { return };
        let Some(PodFailure { severity, timing, workload, .. }) = pods::judge(object) else { return };

        let previous = before.filter(|before| before.object.meta.uid == object.meta.uid).map(|before| before.timing);
        let timing = self.date(timing, previous, now);
        self.pods
            .insert(key, FailingPod { object: object.clone(), severity, timing, has_workload: workload.is_some() });
    }

    /// A state began no later than when this master first saw it, whatever a node's clock says.
    fn date(&self, timing: Timing, previous: Option<Timing>, now: Timestamp) -> Timing {
        let first_seen = match previous.filter(|previous| !previous.has_ended(now)) {
            Some(previous) => previous.since.unwrap_or(now),
            // What a master finds when it starts may be old. Waiting for it would give an all-clear.
            None if !self.is_loaded() && timing.since.is_none() => now.checked_sub(timing.grace).unwrap_or(now),
            None => now,
        };

        Timing { since: Some(timing.since.map_or(first_seen, |since| since.min(first_seen))), ..timing }
    }

    /// What counts at `now`. `view` is that of the last [`Self::sync`].
    pub fn entries(&self, view: &View, now: Timestamp) -> Vec<Entry> {
        let mut entries = Vec::new();
        for (key, Judged { findings, .. }) in &self.findings {
            for Finding { problem, timing } in findings.iter().filter(|finding| finding.timing.is_active(now)) {
                if !workloads::has_succeeded_since(problem, view) {
                    let right = Right::list(&key.resource, key.namespace());
                    entries.push(Entry { problem: problem.clone().since(timing.start()), right, warning: None });
                }
            }
        }

        let warnings = self.newest_warnings(now);
        let groups = self.failing_pods_by_owner(now);
        entries.extend(groups.into_values().filter_map(|group| pod_entry(&group, &warnings)));
        entries
    }

    /// By the namespace and the UID of the controller, or of the pod if it is on its own.
    fn failing_pods_by_owner(&self, now: Timestamp) -> BTreeMap<(&str, &str), Vec<&FailingPod>> {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for (key, pod) in self.pods.iter().filter(|(_, pod)| pod.timing.is_active(now)) {
            let meta = &pod.object.meta;
            let owner = meta.controller().filter(|_| pod.has_workload).map_or(&meta.uid, |owner| &owner.uid);

            groups.entry((key.namespace(), &**owner)).or_default().push(pod);
        }

        groups
    }

    /// By the Event's namespace and the pod's UID, so that no other namespace can explain a pod.
    fn newest_warnings(&self, now: Timestamp) -> HashMap<(&str, &str), &PodWarning> {
        let mut newest = HashMap::<_, &PodWarning>::new();
        for (key, warning) in self.pod_warnings.iter().filter(|(_, warning)| warning.is_recent(now)) {
            let known = newest.entry((key.namespace(), warning.pod_uid.as_str())).or_insert(warning);
            if known.last_seen < warning.last_seen {
                *known = warning;
            }
        }

        newest
    }
}

/// One entry for the failing pods of one owner. A crash says more than a pod that only takes long.
fn pod_entry(group: &[&FailingPod], warnings: &HashMap<(&str, &str), &PodWarning>) -> Option<Entry> {
    let example = group.iter().min_by_key(|pod| (pod.severity, pod.timing.grace > Duration::ZERO, pod.timing.since))?;
    let pod = &example.object;
    let failure = pods::judge(pod)?;

    let alike = || group.iter().filter(|other| other.severity == example.severity);
    let problem = failure.problem(pod, alike().count()).since(alike().filter_map(|other| other.timing.start()).min());
    let names = alike().take(MAX_NAMED_PODS).map(|other| other.object.key.name().to_owned()).collect();

    let warning = warnings.get(&(pod.key.namespace(), &*pod.meta.uid));
    let warning = warning.filter(|warning| Some(warning.last_seen) >= failure.causes_since);

    Some(Entry {
        problem: Problem { pods: names, ..problem },
        right: Right::list(&pod.key.resource, pod.key.namespace()),
        warning: warning.map(|warning| warning.message.clone()),
    })
}
