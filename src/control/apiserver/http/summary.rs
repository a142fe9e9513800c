//! Summaries of pod and node lists, for `raftsman status` and the dashboard of a large cluster.
//!
//! A summary is a representation of a list, requested by `Accept`. So it needs the same permission as the list.

use super::chunk_queue::Throttle;
use super::negotiate::accepted;
use super::render::RenderOptions;
use super::response::{self, HttpResponse};
use super::table;
use crate::read::ListPage;
use crate::write::{Target, request_time};
use http::HeaderMap;
use memchr::memmem;
use raftsman_state::Object;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, LazyLock};

const GROUP: &str = "raftsman.io";
const API_VERSION: &str = "raftsman.io/v1";
const ANNOTATION_PREFIX: &str = "raftsman.io/";
/// The maximum number of table rows in a summary of pods.
const MAX_ROWS: usize = 500;
/// Numbers of pods counted and of objects decoded before yielding.
const COUNT_BATCH_SIZE: usize = 256;
const DECODE_BATCH_SIZE: usize = 16;

/// Whether the client prefers a summary, and the resource has one.
pub(super) fn is_requested(target: &Target, headers: &HeaderMap) -> bool {
    (target.is_core("pods") || target.is_core("nodes"))
        && accepted(headers).first().is_some_and(|media| {
            media.kind == "application/json"
                && [media.param("as"), media.param("g"), media.param("v")] == ["Summary", GROUP, "v1"]
        })
}

/// Summarizes a list. `limit` is the number of unhealthy pods to include as table rows.
pub(super) async fn respond(target: &Target, listing: ListPage, limit: usize) -> HttpResponse {
    let body = if target.is_core("pods") { pods(target, &listing, limit).await } else { nodes(&listing).await };
    response::bytes(200, "application/json", body)
}

#[derive(Default, Serialize)]
struct NodePods {
    total: usize,
    unhealthy: usize,
}

#[derive(Default, Serialize)]
struct PodCounts<'a> {
    total: usize,
    /// Pods whose `Ready` condition is true.
    ready: usize,
    /// Pods that are terminating, or neither ready nor succeeded.
    unhealthy: usize,
    phases: BTreeMap<&'a str, usize>,
    /// Unbound pods count under the empty name.
    nodes: HashMap<&'a str, NodePods>,
}

impl<'a> PodCounts<'a> {
    /// Counts a pod, and returns whether it is unhealthy.
    fn add(&mut self, pod: &'a Object) -> bool {
        let Readiness(ready) = *pod.summary(Readiness::parse);
        let phase = phase(pod);
        let unhealthy = pod.meta.deleting || !ready && phase != "Succeeded";
        self.total += 1;
        self.ready += usize::from(ready);
        self.unhealthy += usize::from(unhealthy);
        *self.phases.entry(phase).or_default() += 1;
        let node = self.nodes.entry(pod.meta.field("spec.nodeName").unwrap_or("")).or_default();
        node.total += 1;
        node.unhealthy += usize::from(unhealthy);
        unhealthy
    }
}

fn phase(pod: &Object) -> &str {
    pod.meta.field("status.phase").filter(|phase| !phase.is_empty()).unwrap_or("Unknown")
}

/// Whether a pod's `Ready` condition is true.
#[derive(Clone, Copy)]
struct Readiness(bool);

impl Readiness {
    fn parse(json: &[u8]) -> Self {
        static STATUS: LazyLock<memmem::FinderRev<'static>> =
            LazyLock::new(|| memmem::FinderRev::new(br#""status":{"conditions":["#));
        static READY: LazyLock<memmem::Finder<'static>> =
            LazyLock::new(|| memmem::Finder::new(br#""status":"True","type":"Ready"}"#));

        // Most pods are ready, and keys are stored in order, so a search avoids parsing them. Text inside a string
        // cannot match, because its quotes are escaped.
        let has_ready_condition = STATUS.rfind(json).is_some_and(|start| READY.find(&json[start..]).is_some());
        Self(has_ready_condition || serde_json::from_slice::<PartialPod>(json).is_ok_and(|pod| pod.is_ready()))
    }
}

#[derive(Deserialize)]
struct PartialPod {
    status: PartialPodStatus,
}

#[derive(Deserialize)]
struct PartialPodStatus {
    conditions: Vec<Condition>,
}

impl PartialPod {
    fn is_ready(&self) -> bool {
        self.status.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status == "True")
    }
}

async fn pods(target: &Target, listing: &ListPage, limit: usize) -> Vec<u8> {
    let mut counts = PodCounts::default();
    let mut unhealthy: Vec<&Arc<Object>> = Vec::new();
    let mut throttle = Throttle::new();
    for batch in listing.items.chunks(COUNT_BATCH_SIZE) {
        throttle.ready().await;
        for pod in batch {
            if counts.add(pod) && limit > 0 {
                unhealthy.push(pod);
            }
        }
    }

    keep_most_notable(&mut unhealthy, limit.min(MAX_ROWS));

    let now = request_time().now;
    let mut rows = Vec::new();
    for batch in unhealthy.chunks(DECODE_BATCH_SIZE) {
        throttle.ready().await;
        for pod in batch {
            let mut row = table::row(&*target.kind, pod, RenderOptions::default(), &now);
            if let Some(metadata) = row.pointer_mut("/object/metadata").and_then(Value::as_object_mut) {
                metadata.remove("managedFields");
            }
            rows.push(row);
        }
    }

    let mut summary = json!(counts);
    summary["kind"] = "PodSummary".into();
    summary["apiVersion"] = API_VERSION.into();
    summary["metadata"] = json!({ "resourceVersion": listing.revision.to_string() });
    summary["columnDefinitions"] = table::columns(&*target.kind);
    summary["rows"] = rows.into();
    summary.to_string().into_bytes()
}

/// Prefers pods that have started, so that a backlog hides no crash, and then those that are unchanged for longest.
fn keep_most_notable(pods: &mut Vec<&Arc<Object>>, count: usize) {
    if pods.len() > count {
        pods.select_nth_unstable_by_key(count, |pod| (phase(pod) == "Pending", pod.revision));
        pods.truncate(count);
    }
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct Condition {
    #[serde(rename = "type")]
    kind: String,
    status: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
}

/// The fields of a Node that its summary keeps.
#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct PartialNode {
    metadata: NodeMetadata,
    spec: NodeSpec,
    status: NodeStatus,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default)]
struct NodeMetadata {
    name: String,
    annotations: Option<BTreeMap<String, String>>,
}

#[derive(Default, Deserialize, Serialize)]
struct NodeSpec {
    unschedulable: Option<bool>,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
struct NodeStatus {
    addresses: Value,
    conditions: Option<Vec<Condition>>,
    node_info: Option<NodeInfo>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct NodeInfo {
    container_runtime_version: Option<String>,
}

impl PartialNode {
    /// Keeps raftsman's annotations, the `Ready` condition, and other conditions that are true. A Node that cannot be
    /// parsed has only its name, and so is not ready.
    fn of(object: &Object) -> Self {
        let mut node: Self = serde_json::from_slice(&object.json()).unwrap_or_default();
        object.key.name().clone_into(&mut node.metadata.name);
        if let Some(annotations) = &mut node.metadata.annotations {
            annotations.retain(|key, _| key.starts_with(ANNOTATION_PREFIX));
        }
        if let Some(conditions) = &mut node.status.conditions {
            conditions.retain(|condition| condition.kind == "Ready" || condition.status == "True");
        }
        node
    }
}

async fn nodes(listing: &ListPage) -> Vec<u8> {
    let metadata = json!({ "resourceVersion": listing.revision.to_string() });
    let mut body =
        format!(r#"{{"kind":"NodeSummary","apiVersion":"{API_VERSION}","metadata":{metadata},"items":["#).into_bytes();

    let mut throttle = Throttle::new();
    for (index, node) in listing.items.iter().enumerate() {
        if index.is_multiple_of(DECODE_BATCH_SIZE) {
            throttle.ready().await;
        }
        if index > 0 {
            body.push(b',');
        }
        // Writing to a vector does not fail.
        let _ = serde_json::to_writer(&mut body, &PartialNode::of(node));
    }

    body.extend_from_slice(b"]}\n");
    body
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn readiness_search_agrees_with_decoding() {
        let decoy = r#""status":{"conditions":[{"status":"True","type":"Ready"}]}"#;
        for kind in ["Ready", "ContainersReady", "example.com/Ready"] {
            for status in ["True", "False"] {
                let conditions = json!([{ "status": "True", "type": "Initialized", "message": decoy }, { "status": status, "type": kind }]);
                let pod =
                    json!({ "metadata": { "annotations": { "a": decoy } }, "status": { "conditions": conditions } });
                for text in [pod.to_string(), format!("{pod:#}")] {
                    assert_eq!(Readiness::parse(text.as_bytes()).0, raftsman_api::pod::is_ready(&pod), "{text}");
                }
            }
        }

        assert!(!Readiness::parse(br#"{"status":{}}"#).0);
    }
}
