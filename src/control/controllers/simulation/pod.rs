//! Pod status on a simulated node.

use k8s_openapi::api::core::v1::Pod;
use raftsman_api::simulation::RUN_DURATION_ANNOTATION;
use raftsman_apimachinery::{duration, time};
use raftsman_reconciler::{Action, Now, Plan, objects, pods};
use raftsman_state::Object;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;

/// How long a Job's pod runs without the annotation.
const DEFAULT_JOB_RUN_DURATION: Duration = Duration::from_secs(1);

/// How long a pod runs; `None`: until it is deleted.
fn run_duration(pod: &Pod) -> Option<Duration> {
    let annotated =
        pod.metadata.annotations.as_ref().and_then(|all| duration::parse(all.get(RUN_DURATION_ANNOTATION)?));
    let job_default = || {
        objects::controller(&pod.metadata).is_some_and(|owner| owner.kind == "Job").then_some(DEFAULT_JOB_RUN_DURATION)
    };
    annotated.or_else(job_default)
}

#[derive(Deserialize)]
struct PartialPod {
    metadata: PartialMetadata,
    status: PartialStatus,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct PartialMetadata {
    annotations: BTreeMap<String, IgnoredAny>,
    owner_references: Vec<PartialOwner>,
}

#[derive(Deserialize)]
struct PartialOwner {
    kind: String,
}

#[derive(Deserialize)]
struct PartialStatus {
    conditions: Vec<PartialCondition>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialCondition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    last_transition_time: Option<IgnoredAny>,
}

/// Whether the pod is ready and has no run duration, so that [`plan`] has nothing to do. Avoids a full decode; `false`
/// when in doubt.
pub fn runs_until_deleted(object: &Object) -> bool {
    if object.meta.deleting || object.meta.field("status.phase") != Some("Running") {
        return false;
    }
    let Ok(PartialPod { metadata, status }) = serde_json::from_slice(&object.json()) else { return false };
    let ready = status.conditions.iter().find(|condition| condition.kind == "Ready");
    ready.is_some_and(|ready| ready.status == "True" && ready.last_transition_time.is_some())
        && !metadata.annotations.contains_key(RUN_DURATION_ANNOTATION)
        && metadata.owner_references.iter().all(|owner| owner.kind != "Job")
}

fn container_statuses(pod: &Pod, state: &Value) -> Vec<Value> {
    let is_running = state.get("running").is_some();
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let status = |container: &k8s_openapi::api::core::v1::Container| {
        json!({
            "name": container.name, "image": container.image.as_deref().unwrap_or_default(), "imageID": "",
            "ready": is_running, "started": is_running, "restartCount": 0, "state": state,
        })
    };
    containers.map(status).collect()
}

/// Advances a pod's status. Without `starts_pods`, only deletions are completed.
pub fn plan(object: &Object, pod: &Pod, starts_pods: bool, now: &Now, plan: &mut Plan) {
    if pods::is_deleting(pod) {
        let key = object.key.clone();
        let uid = object.meta.uid.clone();
        return plan.push(Action::Delete { key, uid, revision: None, grace: Some(0), propagation: None });
    }
    if pods::is_terminal(pod) || !starts_pods {
        return;
    }

    let stamp = time::format_seconds(now.time);
    let conditions = |ready: &str, reason: Value| -> Vec<Value> {
        let new_condition = |kind: &str, status: &str, reason: &Value| json!({ "type": kind, "status": status, "reason": reason, "lastTransitionTime": stamp });
        let scheduled = pods::condition(pod, "PodScheduled").and_then(|condition| serde_json::to_value(condition).ok());
        let own =
            [("Initialized", "True", &Value::Null), ("ContainersReady", ready, &reason), ("Ready", ready, &reason)];
        scheduled.into_iter().chain(own.map(|(kind, status, reason)| new_condition(kind, status, reason))).collect()
    };

    let Some(since) = pods::ready_since(pod) else {
        let running = json!({ "running": { "startedAt": stamp } });
        let status = json!({
            "phase": "Running", "startTime": stamp, "conditions": conditions("True", Value::Null),
            "containerStatuses": container_statuses(pod, &running),
        });
        return plan.push(Action::patch_status(object, json!({ "status": status })));
    };

    let Some(lifetime) = run_duration(pod) else { return };
    match lifetime.checked_sub(now.since(since)) {
        Some(left) if !left.is_zero() => plan.requeue(left),
        _ => {
            let terminated = json!({ "terminated": { "exitCode": 0, "reason": "Completed", "finishedAt": stamp } });
            let status = json!({
                "phase": "Succeeded", "conditions": conditions("False", "PodCompleted".into()),
                "containerStatuses": container_statuses(pod, &terminated),
            });
            plan.push(Action::patch_status(object, json!({ "status": status })));
        }
    }
}
