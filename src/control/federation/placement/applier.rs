//! The member's controller that applies one Work and reports on its object.

use super::template::{self, CRDS, JOBS};
use super::work::{BOUND_COUNT, DESIRED_COUNT, MAX_COUNT, State, Version, Work, WorkStatus};
use super::{autoscaling, drift, readiness};
use crate::membership::{WORKS, json_of};
use crate::model::NAMESPACE;
use raftsman_api::placement::is_placeable;
use raftsman_apimachinery::value::{At, ensure, set};
use raftsman_apimachinery::{meta, time};
use raftsman_reconciler::objects::{CLAIMS, PODS, SERVICES};
use raftsman_reconciler::templates::{MIN_REPLICAS_ANNOTATION, target_namespace};
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey, patch_difference};
use raftsman_state::{Change, Key, Object, Resource, View};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// On a placed object: the Work that owns it.
pub(super) const WORK_LABEL: &str = "federation.raftsman.io/work";
/// On a placed object: the version of the Work that was last applied.
const VERSION_ANNOTATION: &str = "federation.raftsman.io/work-version";
/// Deleting one of these destroys data that no template describes.
const NEVER_DELETED: [&str; 2] = [CRDS, "persistentvolumeclaims"];
/// Limits the writes when a controller on the member keeps changing a field back.
const CORRECTION_INTERVAL: Duration = Duration::from_secs(10);
const MAX_MESSAGE_CHARS: usize = 500;
pub(super) const JOB_FAILED: &str = "the Job failed";
const JOB_DELETED: &str = "the Job was deleted before its result was recorded; it does not run again";
const OLDER_THAN_COPY: &str =
    "the hub's version is older than this copy, as after a restore; change the template to replace the copy";
const UNKNOWN_REPLICAS: &str = "the hub has no record of this copy, and would stop some of its replicas; \
    change the template to confirm that";

const DEPLOYMENT_COUNTS: [&str; 5] =
    ["replicas", "readyReplicas", "availableReplicas", "updatedReplicas", "terminatingReplicas"];
const STATEFUL_SET_COUNTS: [&str; 4] = ["replicas", "readyReplicas", "availableReplicas", "updatedReplicas"];
const REPLICA_SET_COUNTS: [&str; 3] = ["replicas", "readyReplicas", "availableReplicas"];
pub(super) const SCALE_COUNTS: [&str; 2] = ["replicas", "readyReplicas"];
pub(super) const JOB_COUNTS: [&str; 4] = ["active", "ready", "succeeded", "failed"];
const DAEMON_COUNTS: [&str; 5] =
    ["desiredNumberScheduled", "currentNumberScheduled", "updatedNumberScheduled", "numberReady", "numberAvailable"];

/// A write that the master makes as the user for `target_namespace`, after authorizing it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct WorkRequest {
    pub key: Key,
    pub target_namespace: String,
    /// The UID of the object; `None` to create it.
    pub uid: Option<String>,
    pub operation: Operation,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Operation {
    /// Server-side apply of a manifest.
    Apply(Value),
    Delete,
}

/// The status fields of a resource that are summed over clusters.
pub(super) fn summed_counts(resource: &Resource) -> &'static [&'static str] {
    match resource.as_str() {
        "apps/deployments" => &DEPLOYMENT_COUNTS,
        "apps/statefulsets" => &STATEFUL_SET_COUNTS,
        "apps/replicasets" | "replicationcontrollers" => &REPLICA_SET_COUNTS,
        "apps/daemonsets" => &DAEMON_COUNTS,
        _ => &[],
    }
}

/// A Work's last report is a failure. Unlike the parsed Work, this is never evicted.
struct HasFailed(bool);

fn has_failed(work: &Object) -> bool {
    work.summary(|_| HasFailed(Work::parse(work).is_some_and(|work| work.status.state == State::Failed))).0
}

pub(super) struct WorkController;

enum Step {
    Write(Operation),
    Report(State, String),
    /// The object's next change continues.
    Wait,
}

impl Controller for WorkController {
    fn name(&self) -> &'static str {
        "federation-work-controller"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        let key = change.key();
        if key.resource == *WORKS {
            return if key.namespace() == NAMESPACE { vec![key.clone()] } else { Vec::new() };
        }

        // A pod's status holds the reason why its workload is not ready.
        let owner = |object: &Object| view.by_uid(&object.meta.controller()?.uid);
        let parent = if key.resource == *PODS { owner(&change.object) } else { None };
        let grandparent = parent.and_then(|parent| owner(parent));
        let scaled = autoscaling::targets(change).into_iter().filter_map(|target| view.get(&target));

        let versions = change.previous.iter().chain([&change.object]).chain(parent).chain(grandparent).chain(scaled);
        let owners = versions.filter_map(|object| object.meta.label(WORK_LABEL));
        let mut keys: Vec<Key> = owners.map(|name| Key::new(&WORKS, NAMESPACE, name)).collect();
        let may_unblock = key.resource.group() == "rbac.authorization.k8s.io"
            || [CRDS, "namespaces"].contains(&key.resource.as_str());
        if may_unblock {
            let failed = view.list(&WORKS, Some(NAMESPACE)).filter(|work| has_failed(work));
            keys.extend(failed.map(|work| work.key.clone()));
        }
        keys
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        view.list(&WORKS, Some(NAMESPACE)).map(|object| object.key.clone()).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, now: &Now) -> Plan {
        let mut plan = Plan::none();
        let Some(stored) = view.get(key) else { return plan };
        let Some(work) = Work::parse(stored) else { return plan };
        let source = work.spec.source.key();
        let target = work.spec.target_namespace.as_str();
        let object_key =
            Key::new(&source.resource, if source.namespace().is_empty() { "" } else { target }, source.name());
        let existing = view.get(&object_key);
        let owned = existing.filter(|object| object.meta.label(WORK_LABEL) == Some(key.name()));
        let live = owned.map(|object| json_of(object));

        let step = if !is_placeable(source.resource.group(), source.resource.plural()) {
            Step::Report(State::Failed, format!("{} cannot be placed", source.resource))
        } else if work.spec.withdrawn {
            removal_step(&work, &object_key, live.as_ref())
        } else if target_namespace(view, object_key.namespace()).is_some() {
            Step::Report(State::Failed, format!("{target} is a template namespace in this cluster"))
        } else if existing.is_some() && owned.is_none() {
            // Nothing notifies this controller when an object without its label is deleted.
            plan.requeue(raftsman_reconciler::queue::MAX_BACKOFF);
            Step::Report(State::Failed, format!("{object_key} exists and belongs to someone else; delete or rename it"))
        } else {
            apply_step(view, stored, &work, &object_key, live.as_ref())
        };

        let write = |operation: Operation| {
            let uid = owned.map(|object| object.meta.uid.to_string());
            let request = WorkRequest { key: object_key.clone(), target_namespace: target.to_owned(), uid, operation };

            Action::Query { about: key.clone(), request: json!(request) }
        };
        let report = match step {
            Step::Wait => None,
            Step::Report(state, message) => Some((state, message)),
            Step::Write(operation) => {
                plan.push(write(operation));
                now.failure.as_ref().map(|failure| (State::Failed, failure.message.clone()))
            }
        };
        if let Some((state, message)) = report {
            let mut status = status(&work, &source.resource, live.as_ref(), state, &message);

            let scalable = live.as_ref().filter(|_| work.spec.replicas.is_some());
            if let Some(autoscaler) =
                scalable.and_then(|live| autoscaling::autoscaler(view, &object_key, live.text("kind")))
            {
                status.counts.insert(MAX_COUNT.to_owned(), autoscaling::bounds(autoscaler).max);
            }

            let applied = live.as_ref().filter(|live| is_applied(&work, live) && source.resource.as_str() != JOBS);
            if let Some(live) = applied
                && let Some(manifest) = check_drift(view, stored, &work, &object_key, live, &mut status)
            {
                let last_correction = status.correction_time.as_deref().and_then(time::parse);
                if last_correction.is_none_or(|at| now.since(at) >= CORRECTION_INTERVAL) {
                    status.correction_time = Some(time::format_seconds(now.time));
                    plan.push(write(Operation::Apply(manifest)));
                }
                plan.requeue(CORRECTION_INTERVAL);
            }

            readiness::record_times(&mut status, &work, live.as_ref(), now);
            if let Some(live) = applied.filter(|_| state == State::Progressing)
                && let Some(delay) = readiness::explain(&mut status, view, live, now)
            {
                plan.requeue(delay);
            }

            status.message = truncated(&status.message);
            if status != work.status
                && let Some(patch) = patch_difference(json_of(stored).at("status"), &json!(status))
            {
                plan.push(Action::merge_status(stored, json!({ "status": patch })));
            }
        }
        plan
    }
}

fn removal_step(work: &Work, key: &Key, live: Option<&Value>) -> Step {
    match live {
        Some(live) if meta::is_deleting(live) => Step::Report(State::Progressing, "the object is terminating".into()),
        Some(live) if !NEVER_DELETED.contains(&key.resource.as_str()) && is_prunable(live) => {
            match is_newer(live, work) {
                true => Step::Report(State::Failed, OLDER_THAN_COPY.into()),
                false => Step::Write(Operation::Delete),
            }
        }
        _ => Step::Report(State::Removed, String::new()),
    }
}

fn is_prunable(live: &Value) -> bool {
    meta::annotation(live, "raftsman.io/prune") != Some("false")
}

fn applied_version(live: &Value) -> Version<'_> {
    Version::parse(meta::annotation(live, VERSION_ANNOTATION).unwrap_or_default())
}

fn is_newer(live: &Value, work: &Work) -> bool {
    applied_version(live).issued_at > work.version().issued_at
}

/// Whether this Work wrote the copy, and changed before the hub received the member's first report.
fn is_from_earlier_spec(live: &Value, work: &Work) -> bool {
    let first = work.spec.first_version.as_deref().map(Version::parse);

    first.is_some_and(|first| applied_version(live).issued_at >= first.issued_at)
}

fn apply_step(view: &View, stored: &Object, work: &Work, key: &Key, live: Option<&Value>) -> Step {
    let is_job = key.resource.as_str() == JOBS;
    match live {
        Some(live) if is_job && meta::is_deleting(live) => progress(key, live),
        Some(live) if meta::is_deleting(live) => Step::Report(State::Progressing, "the object is terminating".into()),
        Some(live) if applied_version(live).digest == work.version().digest => progress(key, live),
        Some(live) if is_newer(live, work) => Step::Report(State::Failed, OLDER_THAN_COPY.into()),
        // Creating a Job again after its TTL would repeat its work.
        None if is_job && work.status.created => match work.status.state {
            State::Ready => Step::Report(State::Ready, String::new()),
            _ if work.status.message == JOB_FAILED => Step::Report(State::Failed, JOB_FAILED.into()),
            _ => Step::Report(State::Failed, JOB_DELETED.into()),
        },
        _ => {
            let manifest = manifest(view, stored, work, key, live);
            if !describes(&manifest, key) {
                return Step::Report(State::Failed, format!("spec.manifest does not describe {key}"));
            }

            let replicas = template::replicas(&manifest).zip(live.and_then(template::replicas));
            let is_unknown = work.spec.initial && live.is_some_and(|live| !is_from_earlier_spec(live, work));
            if is_unknown && replicas.is_some_and(|(wanted, running)| wanted < running) {
                return Step::Report(State::Failed, UNKNOWN_REPLICAS.into());
            }

            Step::Write(Operation::Apply(manifest))
        }
    }
}

fn describes(manifest: &Value, key: &Key) -> bool {
    meta::namespace(manifest) == key.namespace() && meta::name(manifest) == key.name()
}

fn is_applied(work: &Work, live: &Value) -> bool {
    !work.spec.withdrawn && !meta::is_deleting(live) && applied_version(live).digest == work.version().digest
}

/// The Work's manifest with the marks of ownership, and with the replicas that an autoscaler has set.
fn manifest(view: &View, stored: &Object, work: &Work, key: &Key, live: Option<&Value>) -> Value {
    let mut manifest = json_of(stored).at("spec.manifest").clone();
    let applied = live.filter(|live| is_applied(work, live));

    if let Some(running @ 1..) = live.and_then(template::replicas)
        && let Some(wanted @ 1..) = work.spec.replicas
        && autoscaling::autoscaler(view, key, manifest.text("kind")).is_some()
    {
        let minimum = if work.spec.takes_over && applied.is_none() { wanted } else { 0 };
        set(&mut manifest, "spec.replicas", running.max(minimum));
    }

    if let Some(minimum) = work.spec.replicas.filter(|_| work.spec.takes_over)
        && let Some(annotations) = ensure(&mut manifest, "metadata.annotations")
    {
        annotations.insert(MIN_REPLICAS_ANNOTATION.to_owned(), minimum.to_string().into());
    }

    let version = applied.and_then(|live| meta::annotation(live, VERSION_ANNOTATION)).unwrap_or(&work.spec.version);
    let marks =
        [("metadata.labels", WORK_LABEL, stored.key.name()), ("metadata.annotations", VERSION_ANNOTATION, version)];
    for (path, name, value) in marks {
        if let Some(map) = ensure(&mut manifest, path) {
            map.insert(name.to_owned(), value.into());
        }
    }

    manifest
}

/// Reports a local change in `status`, and returns the manifest that reverts it, if that is possible and safe.
fn check_drift(
    view: &View,
    stored: &Object,
    work: &Work,
    key: &Key,
    live: &Value,
    status: &mut WorkStatus,
) -> Option<Value> {
    let manifest = manifest(view, stored, work, key, Some(live));
    let Some(field) = drift::changed_field(&manifest, live) else {
        let manager = drift::adding_manager(live)?;
        status.drift = Some(truncated(&format!("{manager} has added fields on the member; remove them there")));
        return None;
    };

    status.drift = Some(truncated(&format!("{field} was changed on the member; change the template instead")));

    // An administrator may have stopped an identity in order to start it elsewhere.
    if template::is_pinned(view, key, &manifest, &[]) || !describes(&manifest, key) {
        return None;
    }

    // The readiness of a changed copy says nothing about the revision.
    status.state = State::Progressing;
    Some(manifest)
}

fn truncated(message: &str) -> String {
    message.chars().take(MAX_MESSAGE_CHARS).collect()
}

fn progress(key: &Key, live: &Value) -> Step {
    let is_observed = live.int("status.observedGeneration").unwrap_or(0) >= meta::generation(live);
    if !summed_counts(&key.resource).is_empty() && !is_observed {
        return Step::Wait;
    }

    let count = |name: &str| live.at("status").int(name).unwrap_or(0);
    let all_equal = |names: &[&str], wanted: i64| names.iter().all(|name| count(name) == wanted);
    let replicas = live.int("spec.replicas").unwrap_or(0);
    let is_available = live.int("spec.minReadySeconds").unwrap_or(0) == 0 || count("availableReplicas") == replicas;

    let is_ready = match key.resource.as_str() {
        "apps/deployments" => all_equal(&["replicas", "updatedReplicas", "readyReplicas"], replicas) && is_available,
        "apps/statefulsets" => {
            all_equal(&["replicas", "readyReplicas"], replicas)
                && is_available
                && readiness::is_updated(live, count("updatedReplicas"), replicas)
        }
        "apps/replicasets" | "replicationcontrollers" => all_equal(&["replicas", "readyReplicas"], replicas),
        "apps/daemonsets" => {
            let desired = count("desiredNumberScheduled");
            count("numberReady") == desired && readiness::is_updated(live, count("updatedNumberScheduled"), desired)
        }
        JOBS if meta::condition_is_true(live, "Failed") => return Step::Report(State::Failed, JOB_FAILED.into()),
        JOBS => meta::condition_is_true(live, "Complete"),
        CRDS => meta::condition_is_true(live, "Established"),
        _ => meta::condition(live, "Ready").is_none_or(|ready| {
            let is_stale = ready.int("observedGeneration").is_some_and(|seen| seen < meta::generation(live));
            ready.text("status") == "True" && !is_stale
        }),
    };

    Step::Report(if is_ready { State::Ready } else { State::Progressing }, String::new())
}

/// Whether a claim has its volume, or a Service its load balancer.
fn is_bound(resource: &Resource, live: &Value) -> bool {
    (*resource == *CLAIMS && live.text("status.phase") == "Bound")
        || (*resource == *SERVICES && !live.list("status.loadBalancer.ingress").is_empty())
}

fn status(work: &Work, resource: &Resource, live: Option<&Value>, state: State, message: &str) -> WorkStatus {
    let is_job = resource.as_str() == JOBS;
    let names: &[&str] = match summed_counts(resource) {
        [] if is_job => &JOB_COUNTS,
        [] => &SCALE_COUNTS,
        names => names,
    };
    let count = |name: &&str| Some(((*name).to_owned(), u32::try_from(live?.at("status").int(name)?).ok()?));
    let mut counts: BTreeMap<String, u32> = names.iter().filter_map(count).collect();
    if is_job && live.is_none() && !work.spec.withdrawn {
        counts.clone_from(&work.status.counts);
        counts.retain(|name, _| ["succeeded", "failed"].contains(&name.as_str()));
    }

    counts.extend(live.and_then(template::replicas).map(|desired| (DESIRED_COUNT.to_owned(), desired)));
    if live.is_some_and(|live| is_bound(resource, live)) {
        counts.insert(BOUND_COUNT.to_owned(), 1);
    }

    WorkStatus {
        observed_version: work.spec.version.clone(),
        state,
        message: message.to_owned(),
        created: live.is_some() || (work.status.created && !work.spec.withdrawn),
        has_ready_condition: live.is_some_and(|live| meta::condition(live, "Ready").is_some()),
        counts,
        drift: None,
        ..work.status.clone()
    }
}
