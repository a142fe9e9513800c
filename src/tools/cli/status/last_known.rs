//! Without a quorum: the nodes and pods as one master last knew them.

use super::problems::StaleSource;
use super::{ACCEPT_SUMMARY, Nodes, PodCounts};
use http::Request;
use kube::client::Body;
use raftsman_api::problems::plain;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::value::At as _;
use raftsman_client::connect::{ACCEPT_TABLE, Cluster};
use raftsman_client::output::columns;
use serde::Serialize;
use serde_json::Value;

/// With more pods than this, only those that were not ready are listed.
const MAX_PODS: usize = 200;

#[derive(Debug, Clone, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct LastKnown {
    master: String,
    age_seconds: i64,
    pods: Vec<PodLine>,
}

#[derive(Debug, Clone, Serialize)]
struct PodLine {
    namespace: String,
    name: String,
    ready: String,
    status: String,
    node: String,
}

impl LastKnown {
    /// `resourceVersion=0` asks for what the master has, which needs no quorum. A list that fails is left out.
    pub(super) async fn fetch(api: &Cluster, source: &StaleSource) -> (Self, Nodes, Option<PodCounts>) {
        let summary_path = format!("/api/v1/pods?resourceVersion=0&limit={MAX_PODS}");
        let (nodes, summary) = futures::join!(
            get(api, source.index, "/api/v1/nodes?resourceVersion=0", ACCEPT_SUMMARY),
            get(api, source.index, &summary_path, ACCEPT_SUMMARY),
        );

        let counts = summary.as_ref().map(PodCounts::from_summary);
        let table = match &counts {
            Some(counts) if counts.total() <= MAX_PODS => {
                get(api, source.index, "/api/v1/pods?resourceVersion=0", ACCEPT_TABLE).await
            }
            _ => None,
        };

        let pods = table.or(summary).as_ref().map(pod_lines).unwrap_or_default();
        let known = Self { master: source.master.clone(), age_seconds: source.age_seconds, pods };
        (known, nodes.as_ref().map(Nodes::from_list).unwrap_or_default(), counts)
    }

    pub(super) fn heading(&self) -> String {
        format!(
            "Last known nodes and pods, as {} saw them {} ago:",
            self.master,
            duration::human(self.age_seconds.max(0))
        )
    }

    pub(super) fn pod_table(&self) -> String {
        if self.pods.is_empty() {
            return String::new();
        }

        let head = ["NAMESPACE", "POD", "READY", "STATUS", "NODE"].map(str::to_owned);
        let rows = self.pods.iter().cloned().map(|pod| [pod.namespace, pod.name, pod.ready, pod.status, pod.node]);
        columns(&std::iter::once(head).chain(rows).collect::<Vec<_>>())
    }
}

/// Bypasses failover, which gives up when the masters have no quorum.
async fn get(api: &Cluster, index: usize, path: &str, accept: &str) -> Option<Value> {
    let request = Request::get(path).header("accept", accept).body(Body::empty()).ok()?;

    match api.masters().send_to(index, request).await.ok()? {
        (200, body) => serde_json::from_slice(&body).ok(),
        _ => None,
    }
}

/// Reads a Table, or the rows of a PodSummary.
fn pod_lines(table: &Value) -> Vec<PodLine> {
    let cell = |row: &Value, column: &str| {
        let position = table.list("columnDefinitions").iter().position(|one| one.text("name") == column);
        plain(position.and_then(|position| row.list("cells").get(position)?.as_str()).unwrap_or("-"))
    };

    let line = |row: &Value| PodLine {
        namespace: plain(row.text("object.metadata.namespace")),
        name: cell(row, "Name"),
        ready: cell(row, "Ready"),
        status: cell(row, "Status"),
        node: cell(row, "Node"),
    };
    table.list("rows").iter().map(line).collect()
}
