//! Records every pod state in all namespaces, using a watch that rotates through the masters.

use super::{Context, NAMESPACE, Workload};
use crate::record::{PodChange, PodState};
use anyhow::Result;
use async_trait::async_trait;
use futures::StreamExt;
use serde_json::Value;
use std::time::Duration;

const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
const PODS_PATH: &str = "/api/v1/pods";

pub(super) struct Pods;

/// The state of a pod that exists.
pub(super) fn change(pod: &Value, at: Duration) -> Option<PodChange> {
    let metadata = &pod["metadata"];
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    let ready = conditions.into_iter().any(|item| item["type"] == "Ready" && item["status"] == "True");
    let restarts = pod["status"]["containerStatuses"].as_array().into_iter().flatten();

    Some(PodChange {
        at,
        revision: metadata["resourceVersion"].as_str()?.parse().ok()?,
        name: text(&metadata["name"]),
        uid: text(&metadata["uid"]),
        app: text(&metadata["labels"]["app"]),
        node: text(&pod["spec"]["nodeName"]),
        restarts: restarts.filter_map(|item| item["restartCount"].as_u64()).sum(),
        deleted: false,
        deleting: metadata["deletionTimestamp"].is_string(),
        ready,
        terminated: matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")),
    })
}

/// The pod's phase and reason, and why its containers are waiting or have terminated.
fn describe_status(status: &Value) -> String {
    let mut parts: Vec<String> =
        ["phase", "reason"].into_iter().filter_map(|field| status[field].as_str()).map(str::to_owned).collect();

    for list in ["initContainerStatuses", "containerStatuses"] {
        for container in status[list].as_array().into_iter().flatten() {
            let name = container["name"].as_str().unwrap_or_default();
            let states = [
                ("waiting", &container["state"]["waiting"]),
                ("terminated", &container["state"]["terminated"]),
                ("last terminated", &container["lastState"]["terminated"]),
            ];
            for (label, state) in states.into_iter().filter(|(_, state)| state.is_object()) {
                let reason = state["reason"].as_str().unwrap_or_default();
                let code = state["exitCode"].as_i64().map(|code| format!(", exit code {code}")).unwrap_or_default();
                let message = state["message"].as_str().map(|message| format!(", {message}")).unwrap_or_default();
                parts.push(format!("{name} {label}: {reason}{code}{message}"));
            }
        }
    }

    parts.join("; ")
}

/// Records a pod's state. The invariants apply only to the workloads' namespace.
fn record_pod(c: &Context, pod: &Value, event_type: &str) {
    let Some(mut change) = change(pod, c.now()) else { return };
    change.deleted = event_type == "DELETED";

    let namespace = pod["metadata"]["namespace"].as_str().unwrap_or_default().to_owned();
    let status = describe_status(&pod["status"]);
    let mut record = c.record.lock();
    if namespace == NAMESPACE {
        record.pods.push(change.clone());
    }
    record.pod_states.push(PodState { namespace, change, status });
}

#[async_trait]
impl Workload for Pods {
    fn name(&self) -> &'static str {
        "pods"
    }

    async fn prepare(&self, _: &Context) -> Result<()> {
        Ok(())
    }

    async fn run(&self, c: &Context) -> Result<()> {
        let mut master = 0;
        let list = c.api.get(master, PODS_PATH).await?;
        for pod in list["items"].as_array().into_iter().flatten() {
            record_pod(c, pod, "ADDED");
        }

        let mut after: u64 =
            list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        while !c.is_stopped() {
            let path =
                format!("{PODS_PATH}?watch=true&allowWatchBookmarks=true&resourceVersion={after}&timeoutSeconds=30");
            if let Ok(mut lines) = c.api.watch(master, &path).await {
                while !c.is_stopped() {
                    let Ok(Some(Ok(line))) = tokio::time::timeout(IDLE_TIMEOUT, lines.next()).await else { break };
                    let Ok(event) = serde_json::from_str::<Value>(&line) else { break };
                    let Some(revision) =
                        event["object"]["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok())
                    else {
                        break;
                    };

                    after = revision;
                    if event["type"] != "BOOKMARK" {
                        record_pod(c, &event["object"], event["type"].as_str().unwrap_or_default());
                    }
                }
            } else {
                c.pause(Duration::from_millis(100)).await;
            }

            master = (master + 1) % c.api.names().len().max(1);
        }

        Ok(())
    }

    async fn finish(&self, _: &Context) -> Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn status_names_waiting_and_terminated_reasons() {
        let status = json!({"phase": "Running", "containerStatuses": [
            {"name": "a", "state": {"running": {}}},
            {"name": "b", "state": {"waiting": {"reason": "CrashLoopBackOff"}},
             "lastState": {"terminated": {"reason": "Error", "exitCode": 137}}},
        ]});
        let expected = "Running; b waiting: CrashLoopBackOff; b last terminated: Error, exit code 137";
        assert_eq!(describe_status(&status), expected);
        assert_eq!(describe_status(&Value::Null), "");
    }
}
