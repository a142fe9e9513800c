//! Summaries of nodes, pods and events, without annotations, commands, environments or the output of containers.

use raftsman_apimachinery::value::{At as _, set};
use raftsman_state::{Object, Resource, View};
use raftsman_support::{Allowlist, REDACTED, Scrubber};
use serde_json::{Value, json};
use std::cmp::Reverse;
use std::sync::Arc;

/// Limits of one list. The objects that changed last are kept.
const MAX_OBJECTS: usize = 5000;
const MAX_LIST_BYTES: usize = 16 << 20;

const METADATA: (&str, &str) = ("metadata", "name namespace uid creationTimestamp deletionTimestamp finalizers");
const CONDITIONS: (&str, &str) = ("status.conditions", "type status reason message lastTransitionTime");
const CONTAINER: &str = "name image restartPolicy resources.requests.* resources.limits.*";
/// The message of a terminated container is its own output.
const CONTAINER_STATUS: &str = "name ready restartCount imageID state.waiting.reason state.running.startedAt \
    state.terminated.reason state.terminated.exitCode state.terminated.finishedAt \
    lastState.terminated.reason lastState.terminated.exitCode lastState.terminated.finishedAt";

const NODE: &[(&str, &str)] = &[
    METADATA,
    CONDITIONS,
    ("metadata", "labels.*"),
    ("spec", "podCIDRs unschedulable taints.key taints.value taints.effect taints.timeAdded"),
    ("status", "addresses.type addresses.address capacity.* allocatable.* nodeInfo.*"),
];
const POD: &[(&str, &str)] = &[
    METADATA,
    CONDITIONS,
    ("metadata.ownerReferences", "kind name"),
    ("spec", "nodeName hostNetwork priority restartPolicy volumes.name volumes.persistentVolumeClaim.claimName"),
    ("spec.containers", CONTAINER),
    ("spec.initContainers", CONTAINER),
    ("status", "phase reason message podIPs.ip qosClass startTime"),
    ("status.containerStatuses", CONTAINER_STATUS),
    ("status.initContainerStatuses", CONTAINER_STATUS),
];
const EVENT: &[(&str, &str)] = &[
    ("", "type reason message count firstTimestamp lastTimestamp eventTime reportingComponent"),
    ("involvedObject", "kind namespace name"),
    ("source", "component host"),
];

/// Events with these reasons quote the command or the output of a container.
const QUOTING_REASONS: [&str; 4] = ["Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook"];

pub(super) fn summarize(view: &View) -> Value {
    let list = |resource: &str, shown: &[(&'static str, &'static str)]| {
        let allowlist = Allowlist::new(shown);
        let scrubber = Scrubber::default();

        let mut objects: Vec<&Arc<Object>> = view.list(&Resource::from(resource), None).collect();
        objects.sort_by_key(|object| Reverse(object.revision));
        let decoded = objects.iter().take(MAX_OBJECTS).filter_map(|object| serde_json::from_slice(&object.json()).ok());
        let summaries = decoded.map(|object| allowlist.select(&without_container_output(object), &scrubber));

        let mut bytes = 0;
        let fits = |summary: &Value| {
            bytes += summary.to_string().len();
            bytes <= MAX_LIST_BYTES
        };
        let items: Vec<Value> = summaries.take_while(fits).collect();

        json!({ "revision": view.revision(), "omitted": objects.len() - items.len(), "items": items })
    };

    json!({ "nodes": list("nodes", NODE), "pods": list("pods", POD), "events": list("events", EVENT) })
}

fn without_container_output(mut object: Value) -> Value {
    if QUOTING_REASONS.contains(&object.text("reason")) {
        // Keeps "Liveness probe failed".
        let is_word = |word: &&str| word.chars().all(|c| c.is_ascii_alphabetic());
        let summary = object.text("message").split(':').next().unwrap_or_default();
        let words: Vec<&str> = summary.split(' ').take_while(is_word).take(3).collect();
        let message = format!("{}: {REDACTED}", words.join(" "));
        set(&mut object, "message", message);
    }
    object
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_state::memory::MemoryStore;
    use raftsman_state::store::Store as _;
    use raftsman_state::{Body, Key, Op, Txn};

    #[tokio::test]
    async fn summaries_omit_what_workloads_supply() {
        let pod = json!({
            "metadata": { "name": "web", "annotations": { "a": "planted" }, "labels": { "a": "planted" } },
            "spec": { "containers": [{ "name": "c", "args": ["planted"], "env": [{ "name": "A", "value": "planted" }] }] },
            "status": { "containerStatuses": [{ "state": { "terminated": { "exitCode": 3, "message": "planted" } } }] },
        });
        let event = json!({ "reason": "Unhealthy", "message": "Liveness probe failed: planted" });

        let put = |resource: &str, object: &Value| Op::Put {
            key: Key::new(&Resource::from(resource), "default", "web"),
            meta: Arc::default(),
            body: Body::plain(object.to_string()),
        };
        let store = MemoryStore::default();
        store.propose(Txn { ops: vec![put("pods", &pod), put("events", &event)], ..Txn::default() }).await.unwrap();

        let state = summarize(&store.view());
        assert!(!state.to_string().contains("planted"), "{state}");
        assert_eq!(state["pods"]["items"][0]["status"]["containerStatuses"][0]["state"]["terminated"]["exitCode"], 3);
        assert_eq!(state["events"]["items"][0]["message"], "Liveness probe failed: <redacted>");
    }
}
