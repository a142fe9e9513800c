//! Combines the members' reports into the status of one template.

use super::applier::{JOB_COUNTS, JOB_FAILED, SCALE_COUNTS, summed_counts};
use super::assign::Share;
use super::decision::{Fleet, decide};
use super::policy::Policy;
use super::template::{self, JOBS};
use super::work::{BOUND_COUNT, State, Work, work_name};
use super::workload_status::workload_status;
use crate::membership::{json_of, members};
use raftsman_apimachinery::value::At;
use raftsman_apimachinery::{conditions, meta, time};
use raftsman_reconciler::Now;
use raftsman_reconciler::objects::{CLAIMS, SERVICES};
use raftsman_reconciler::templates::target_namespace;
use raftsman_state::{Object, View};
use serde_json::{Map, Value, json};
use std::sync::Arc;

const READY_REASON: &str = "ReadyInAllClusters";
const NOT_READY_REASON: &str = "NotReadyInAllClusters";

pub(super) type Fields = Map<String, Value>;

/// The fields of a template's status that must change.
pub(super) fn template_status(view: &View, object: &Object, now: &Now) -> Option<Value> {
    target_namespace(view, object.key.namespace())?;

    let resource = &object.key.resource;
    let patch = if resource.as_str() == JOBS {
        job_status(view, object, now)?
    } else if !summed_counts(resource).is_empty() {
        workload_status(view, object, now)
    } else if *resource == *CLAIMS {
        claim_status(view, object)
    } else if *resource == *SERVICES {
        service_status(view, object)
    } else if template::is_opaque_with_status(view, resource) {
        custom_status(view, object, now)?
    } else {
        return None;
    };

    (!patch.is_empty()).then_some(Value::Object(patch))
}

pub(super) fn is_made_from(work: &Work, template: &Object, generation: i64) -> bool {
    *work.spec.template_uid == *template.meta.uid && work.spec.generation == generation && !work.spec.outdated
}

pub(super) fn healthy_works(view: &View, template: &Object) -> Vec<Arc<Work>> {
    let name = work_name(&template.key);
    let healthy = members(view).into_iter().filter(|member| member.healthy);
    healthy.filter_map(|member| Work::get(view, &member.name, &name)).filter(|work| !work.spec.withdrawn).collect()
}

fn sum(works: &[Arc<Work>], name: &str) -> i64 {
    works.iter().map(|work| i64::from(work.count(name))).sum::<i64>().min(i32::MAX.into())
}

pub(super) fn changed_counts(template: &Value, mut values: Vec<(&str, i64)>) -> Fields {
    values.retain(|(name, value)| template.at("status").int(name).unwrap_or(0) != *value);
    values.into_iter().map(|(name, value)| (name.to_owned(), value.into())).collect()
}

/// A claim is bound once a copy is. Those in clusters without replicas may wait for a consumer for ever.
fn claim_status(view: &View, object: &Object) -> Fields {
    let is_bound = sum(&healthy_works(view, object), BOUND_COUNT) > 0;
    let is_changed = is_bound && json_of(object).text("status.phase") != "Bound";

    is_changed.then(|| ("phase".to_owned(), Value::from("Bound"))).into_iter().collect()
}

/// Helm waits for an ingress point. This one has no address, because the hub's nodes would take over its traffic.
fn service_status(view: &View, object: &Object) -> Fields {
    let template = json_of(object);
    let works = healthy_works(view, object);
    let is_bound = !works.is_empty() && works.iter().all(|work| work.count(BOUND_COUNT) > 0);

    let describe = |port: &Value| json!({ "port": port.at("port"), "protocol": port.at("protocol") });
    let ports: Vec<Value> = template.list("spec.ports").iter().map(describe).collect();
    let ingress = if is_bound { json!([{ "ports": ports }]) } else { Value::Null };

    let mut patch = Fields::new();
    let is_load_balancer = template.text("spec.type") == "LoadBalancer";
    let has_address =
        template.list("status.loadBalancer.ingress").iter().any(|point| point.has("ip") || point.has("hostname"));

    // An address comes from another controller on the hub.
    if is_load_balancer && !has_address && *template.at("status.loadBalancer.ingress") != ingress {
        patch.insert("loadBalancer".to_owned(), json!({ "ingress": ingress }));
    }

    patch
}

/// A Job finishes when it has in every cluster, including the silent ones. The API server lets neither `succeeded` and
/// `failed` decrease nor a finished Job change.
fn job_status(view: &View, object: &Object, now: &Now) -> Option<Fields> {
    let template = json_of(object);
    if ["Complete", "Failed"].iter().any(|kind| meta::condition_is_true(&template, kind)) {
        return None;
    }

    let fleet = Fleet::read(view, now);
    let name = work_name(&object.key);
    let policy = Policy::of(view, object)?;
    let shares = decide(view, &fleet, &policy, &object.key, &template, now).shares;
    let placed = fleet.members.iter().zip(shares).filter(|(_, share)| *share != Share::Absent);

    let is_own = |work: &Arc<Work>| *work.spec.template_uid == *object.meta.uid && !work.spec.withdrawn;
    let expected: Vec<_> = placed.map(|(member, _)| Work::get(view, &member.name, &name).filter(is_own)).collect();
    let works: Vec<Arc<Work>> = expected.iter().flatten().cloned().collect();
    let has_failed = |work: &Arc<Work>| work.state() == Some(State::Failed) && work.status.message == JOB_FAILED;
    let is_finished = !works.is_empty()
        && works.len() == expected.len()
        && works.iter().all(|work| work.is_ready() || has_failed(work));

    let [active, ready, succeeded, failed] = JOB_COUNTS;
    let running = if is_finished { 0 } else { sum(&works, active) };
    let total = |name: &str| sum(&works, name).max(template.at("status").int(name).unwrap_or(0));
    let values = vec![
        (active, running),
        (ready, sum(&works, ready).min(running)),
        (succeeded, total(succeeded)),
        (failed, total(failed)),
    ];
    let mut patch = changed_counts(&template, values);

    let timestamp = time::format_seconds(now.time);
    if !template.has("status.startTime") && (is_finished || !patch.is_empty()) {
        patch.insert("startTime".to_owned(), timestamp.as_str().into());
    }

    if is_finished {
        let (kinds, reason) = if works.iter().any(has_failed) {
            (["FailureTarget", "Failed"], "FailedInSomeCluster")
        } else {
            let end = timestamp.as_str().max(template.text("status.startTime"));
            patch.insert("completionTime".to_owned(), end.into());
            (["SuccessCriteriaMet", "Complete"], "CompleteInAllClusters")
        };
        let new = kinds
            .map(|kind| json!({ "type": kind, "status": "True", "reason": reason, "lastTransitionTime": timestamp }));
        patch.insert("conditions".to_owned(), conditions::with(&template, new));
    }

    Some(patch)
}

/// Only fields that the copies have, so that they fit the CRD's schema.
fn custom_status(view: &View, object: &Object, now: &Now) -> Option<Fields> {
    let template = json_of(object);
    let works = healthy_works(view, object);
    let current = meta::condition(&template, "Ready");
    // A controller on the hub has written the status.
    if current.is_some_and(|ready| ![READY_REASON, NOT_READY_REASON, ""].contains(&ready.text("reason"))) {
        return None;
    }

    let mut patch = changed_counts(&template, SCALE_COUNTS.iter().map(|name| (*name, sum(&works, name))).collect());
    if current.is_none() && !works.iter().any(|work| work.status.has_ready_condition) {
        return Some(patch);
    }

    let generation = meta::generation(&template);
    let is_ready =
        |work: &Arc<Work>| is_made_from(work, object, generation) && work.is_ready() && work.status.has_ready_condition;
    let (status, reason) = match !works.is_empty() && works.iter().all(is_ready) {
        true => ("True", READY_REASON),
        false => ("False", NOT_READY_REASON),
    };

    // The schema may prune `observedGeneration`.
    let is_current = |ready: &Value| {
        ready.text("status") == status && ready.int("observedGeneration").is_none_or(|seen| seen == generation)
    };
    if !current.is_some_and(is_current) {
        let ready = json!({
            "type": "Ready",
            "status": status,
            "reason": reason,
            "message": "combined from the copies in the healthy clusters",
            "observedGeneration": generation,
            "lastTransitionTime": time::format_seconds(now.time),
        });
        patch.insert("conditions".to_owned(), conditions::with(&template, [ready]));
    }

    Some(patch)
}
