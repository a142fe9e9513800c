//! Records every pod state, using a watch that rotates through the masters.

use super::{Context, NAMESPACE, Workload};
use crate::record::PodChange;
use anyhow::Result;
use async_trait::async_trait;
use futures::StreamExt;
use serde_json::Value;
use std::time::Duration;

const IDLE_TIMEOUT: Duration = Duration::from_secs(4);

pub(super) struct Pods;

pub(super) fn change(pod: &Value, deleted: bool, at: Duration) -> Option<PodChange> {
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
        deleted,
        deleting: metadata["deletionTimestamp"].is_string(),
        ready,
        terminated: matches!(pod["status"]["phase"].as_str(), Some("Succeeded" | "Failed")),
    })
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
        let pods = format!("/api/v1/namespaces/{NAMESPACE}/pods");
        let mut master = 0;
        let list = c.api.get(master, &pods).await?;
        let now = c.now();
        let known = list["items"].as_array().into_iter().flatten().filter_map(|pod| change(pod, false, now));
        c.record.lock().pods.extend(known);
        let mut after: u64 =
            list["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok()).unwrap_or_default();
        while !c.is_stopped() {
            let path = format!("{pods}?watch=true&allowWatchBookmarks=true&resourceVersion={after}&timeoutSeconds=30");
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
                        let change = change(&event["object"], event["type"] == "DELETED", c.now());
                        c.record.lock().pods.extend(change);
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
