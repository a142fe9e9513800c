//! What controllers of pods say in their status. Findings of one workload, and of its pods, become one problem.

use super::{Finding, LONG_GRACE, SHORT_GRACE, condition, describe, explained_by, parse, reference, time_at};
use raftsman_api::problems::{ObjectRef, Problem, Scope};
use raftsman_apimachinery::value::At as _;
use raftsman_state::{Key, Object, Resource, View};
use serde_json::Value;

pub(super) const REASON: &str = "WorkloadFailing";

/// Where a kind keeps its numbers of pods.
struct Counts {
    desired: &'static str,
    existing: &'static str,
    ready: &'static str,
}

const REPLICAS: Counts =
    Counts { desired: "spec.replicas", existing: "status.replicas", ready: "status.readyReplicas" };
const DAEMONS: Counts = Counts {
    desired: "status.desiredNumberScheduled",
    existing: "status.currentNumberScheduled",
    ready: "status.numberReady",
};

pub fn deployment(object: &Object) -> Vec<Finding> {
    judge(object, "Deployment", &REPLICAS)
}

pub fn stateful_set(object: &Object) -> Vec<Finding> {
    judge(object, "StatefulSet", &REPLICAS)
}

pub fn daemon_set(object: &Object) -> Vec<Finding> {
    judge(object, "DaemonSet", &DAEMONS)
}

/// A Deployment speaks for its ReplicaSets.
pub fn replica_set(object: &Object) -> Vec<Finding> {
    let is_of_deployment = object.meta.controller().is_some() && object.meta.label("pod-template-hash").is_some();

    if is_of_deployment { Vec::new() } else { judge(object, "ReplicaSet", &REPLICAS) }
}

pub fn replication_controller(object: &Object) -> Vec<Finding> {
    judge(object, "ReplicationController", &REPLICAS)
}

fn judge(object: &Object, kind: &str, counts: &Counts) -> Vec<Finding> {
    if object.meta.deleting {
        return Vec::new();
    }

    let workload = parse(object);
    let subject = reference(object, kind);
    let problem = |what: &str| Problem::new(REASON, Scope::Workload, subject.clone(), what).next(describe(&subject));

    // The API omits a count of zero.
    let [desired, existing, ready] =
        [counts.desired, counts.existing, counts.ready].map(|path| workload.int(path).unwrap_or(0));

    let mut findings = Vec::new();
    if desired > 0 && ready == 0 {
        findings.push(Finding::after(SHORT_GRACE, problem("no pod is ready")));
    } else if existing < desired {
        // Each new pod changes the summary, and so starts the grace period again.
        findings.push(Finding::after(LONG_GRACE, problem(&format!("only {existing} of {desired} pods exist"))));
    }

    if let Some(failure) = condition(&workload, "ReplicaFailure", "True") {
        findings.push(Finding::after(SHORT_GRACE, explained_by(problem("cannot create or delete pods"), failure)));
    }
    if let Some(stuck) = condition(&workload, "Progressing", "False") {
        findings.push(Finding::new(explained_by(problem("the rollout is stuck"), stuck)));
    }

    findings
}

/// A failed Job of a CronJob counts for the CronJob, until [`has_succeeded_since`].
pub fn job(object: &Object) -> Vec<Finding> {
    let job = parse(object);
    let Some(failure) = condition(&job, "Failed", "True").filter(|_| !object.meta.deleting) else { return Vec::new() };

    let own = reference(object, "Job");
    let is_cron_job = |owner: &&Value| owner.flag("controller") && owner.text("kind") == "CronJob";
    let problem = match job.list("metadata.ownerReferences").iter().find(is_cron_job) {
        Some(owner) => {
            let cron_job = ObjectRef::api("batch", "cronjobs", "CronJob", &own.namespace, owner.text("name"));
            Problem::new(REASON, Scope::Workload, cron_job, "the last run failed")
        }
        None => Problem::new(REASON, Scope::Workload, own.clone(), "failed"),
    };

    vec![Finding::new(explained_by(problem, failure).next(describe(&own)))]
}

/// Whether the problem is a CronJob's failed run, and a later run has succeeded.
pub fn has_succeeded_since(problem: &Problem, view: &View) -> bool {
    let ObjectRef { group, resource, namespace, name, .. } = &problem.object;
    if (group.as_str(), resource.as_str()) != ("batch", "cronjobs") {
        return false;
    }

    let cron_job = view.get(&Key::new(&Resource::new(group, resource), namespace, name));
    let success = cron_job.and_then(|cron_job| time_at(&parse(cron_job), "status.lastSuccessfulTime"));

    success.is_some() && success > problem.start()
}
