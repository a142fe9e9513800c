//! The objects from which a pod or a container can still start, for the rules about pod specs.

use super::report::{Entry, Problem};
use super::snapshot::{Snapshot, Source};
use raftsman_apimachinery::meta;
use raftsman_apimachinery::value::At;
use raftsman_resources::dependents::template_path;
use serde_json::Value;
use std::collections::{BTreeSet, HashMap};

pub(super) const PODS: Source = Source::new("v1", "Pod", "pods");

/// Owners come before the kinds that they create.
pub(super) const WORKLOADS: &[Source] = &[
    Source::new("apps/v1", "Deployment", "deployments"),
    Source::new("apps/v1", "ReplicaSet", "replicasets"),
    Source::new("v1", "ReplicationController", "replicationcontrollers"),
    Source::new("apps/v1", "StatefulSet", "statefulsets"),
    Source::new("apps/v1", "DaemonSet", "daemonsets"),
    Source::new("batch/v1", "CronJob", "cronjobs"),
    Source::new("batch/v1", "Job", "jobs"),
    PODS,
];

/// A pod, or an object with a pod template.
#[derive(Debug, Clone, Copy)]
pub(super) struct Workload<'a> {
    pub object: &'a Value,
    /// The template, or the pod itself.
    pub pod: &'a Value,
    /// Its controller, if that is a workload too.
    pub owner: Option<&'a Value>,
}

impl<'a> Workload<'a> {
    pub fn is_pod(&self) -> bool {
        self.object.text("kind") == PODS.kind
    }

    /// A field of a container's security context, or else of its pod's.
    pub fn security_setting(&self, container: &'a Value, field: &str) -> &'a Value {
        let own = container.at("securityContext").at(field);

        if own.is_null() { self.pod.at("spec.securityContext").at(field) } else { own }
    }

    /// Whether it is a ReplicaSet that a Deployment keeps only for a rollback.
    fn is_old_revision(&self) -> bool {
        let is_of_deployment = self.owner.is_some_and(|owner| owner.text("kind") == "Deployment");

        is_of_deployment && self.object.int("spec.replicas") == Some(0)
    }
}

/// Applies `judge` to each workload that can still start a pod or a container.
///
/// A problem is reported only for the topmost object that has it, which is the one to correct: a Deployment, and not also
/// its ReplicaSet and each pod. Its text must therefore not depend on the kind. The others are still judged, because they
/// may have an earlier template, or containers that a webhook added.
pub(super) fn judge_each(snapshot: &Snapshot, judge: impl Fn(Workload<'_>) -> Vec<Problem>) -> Vec<Entry> {
    let mut entries = Vec::new();
    // By UID: each workload so far, with its own and its owners' problems.
    let mut judged: HashMap<&str, (&Value, BTreeSet<String>)> = HashMap::new();

    for object in WORKLOADS.iter().flat_map(|source| snapshot.list(*source)) {
        let parent = meta::controller(object).and_then(|owner| judged.get(owner.uid));
        let mut reported = parent.map(|(_, reported)| reported.clone()).unwrap_or_default();
        let pod = template_path(object).map_or(object, |path| object.at(path));
        let workload = Workload { object, pod, owner: parent.map(|(owner, _)| *owner) };

        if !has_ended(object) && !workload.is_old_revision() {
            let new = judge(workload).into_iter().filter(|problem| reported.insert(problem.text.clone()));
            entries.extend(new.map(|problem| problem.of(object)));
        }
        if !workload.is_pod() {
            judged.insert(meta::uid(object), (object, reported));
        }
    }

    entries
}

/// Like [`judge_each`], for each container. Ephemeral containers are left out, because they never start again.
pub(super) fn judge_containers(
    snapshot: &Snapshot,
    judge: impl for<'a> Fn(Workload<'a>, &'a Value) -> Vec<Problem>,
) -> Vec<Entry> {
    judge_each(snapshot, |workload| {
        let mut problems = Vec::new();

        for container in workload.pod.list("spec.initContainers").iter().chain(workload.pod.list("spec.containers")) {
            for problem in judge(workload, container) {
                let text = format!("container {} {}", container.text("name"), problem.text);
                problems.push(Problem { text, ..problem });
            }
        }

        problems
    })
}

/// Whether the pod is the mirror of a static pod.
pub(super) fn is_static(pod: &Value) -> bool {
    meta::annotation(pod, "kubernetes.io/config.mirror").is_some()
}

/// Whether nothing more will start from a workload.
pub(super) fn has_ended(object: &Value) -> bool {
    let is_finished = match object.text("kind") {
        "Pod" => matches!(object.text("status.phase"), "Succeeded" | "Failed"),
        "Job" => meta::condition_is_true(object, "Complete") || meta::condition_is_true(object, "Failed"),
        _ => false,
    };

    is_finished || meta::is_deleting(object)
}
