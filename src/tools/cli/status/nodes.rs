//! The nodes table of `raftsman status`, for remote and local clusters.

use super::masters::format_days;
use jiff::Timestamp;
use raftsman_client::output::columns;
use raftsman_config::CERTIFICATE_EXPIRY_ANNOTATION;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// With more nodes than this, the text shows only those that are not ready, and at most this many.
const MAX_LINES: usize = 50;
const MAX_VERSIONS: usize = 5;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Nodes {
    pub lines: Vec<NodeLine>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct NodeLine {
    pub name: String,
    pub address: String,
    /// Its process on this machine, if known.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub process: Option<String>,
    /// `None` if the node is not registered.
    pub ready: Option<bool>,
    /// It was ready, but the leader has not heard from it yet.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// Number of pods on the node, if counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<usize>,
    /// The raftsman version.
    pub version: String,
    /// Days until the certificate expires.
    pub certificate_days: Option<i64>,
}

impl Nodes {
    /// Builds the table from a NodeList or NodeSummary, at the current time.
    pub fn from_list(list: &Value) -> Self {
        Self::from_list_at(list, Timestamp::now())
    }

    fn from_list_at(list: &Value, now: Timestamp) -> Self {
        let items = list["items"].as_array().into_iter().flatten();
        Self { lines: items.map(|node| NodeLine::from_node(node, now)).collect() }
    }

    /// The line of the named node, added if missing.
    pub fn line(&mut self, name: &str) -> &mut NodeLine {
        let index = match self.lines.iter().position(|line| line.name == name) {
            Some(index) => index,
            None => {
                self.lines.push(NodeLine { name: name.to_owned(), ..NodeLine::default() });
                self.lines.len() - 1
            }
        };
        &mut self.lines[index]
    }

    /// Human-readable output.
    pub fn text(&self) -> String {
        // A local cluster's table is the only place that shows its processes.
        if self.lines.len() <= MAX_LINES || self.lines.iter().any(|line| line.process.is_some()) {
            return self.table();
        }

        let ready = self.lines.iter().filter(|line| line.ready == Some(true)).count();
        let mut versions = BTreeMap::<&str, usize>::new();
        for line in &self.lines {
            *versions.entry(if line.version.is_empty() { "unknown version" } else { &line.version }).or_default() += 1;
        }
        // Nodes report their own versions, so there can be any number of them.
        let versions: Vec<String> =
            versions.iter().take(MAX_VERSIONS).map(|(version, count)| format!("{count} {version}")).collect();
        let versions = versions.join(", ").replace(char::is_control, " ");
        let mut text = format!("Nodes: {} ({versions}), {ready} ready\n", self.lines.len());

        let affected: Vec<&NodeLine> = self.lines.iter().filter(|line| line.ready != Some(true)).collect();
        let shown = Self { lines: affected.iter().take(MAX_LINES).map(|line| (*line).clone()).collect() };
        if !affected.is_empty() {
            text.push_str(&format!(
                "Showing {} of {} nodes that are not ready; `raftsman status -o json` lists all nodes.\n\n{}",
                shown.lines.len(),
                affected.len(),
                shown.table()
            ));
        }

        text
    }

    fn table(&self) -> String {
        let processes = self.lines.iter().any(|line| line.process.is_some());
        let pods = self.lines.iter().any(|line| line.pods.is_some());
        let front = ["NODE", "ADDRESS"].into_iter().chain(processes.then_some("PROCESS")).chain(["READY"]);
        let head = front.chain(pods.then_some("PODS")).chain(["VERSION", "CERTIFICATE"]);
        let mut all: Vec<Vec<String>> = vec![head.map(str::to_owned).collect()];
        all.extend(self.lines.iter().map(|line| line.cells(processes, pods)));
        columns(&all)
    }
}

impl NodeLine {
    fn from_node(node: &Value, now: Timestamp) -> Self {
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let address = list(&node["status"]["addresses"]).into_iter().find(|entry| entry["type"] == "InternalIP");
        let ready = list(&node["status"]["conditions"]).into_iter().find(|entry| entry["type"] == "Ready");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let expiry = node["metadata"]["annotations"][CERTIFICATE_EXPIRY_ANNOTATION].as_str();
        let expiry = expiry.and_then(|expiry| expiry.parse::<Timestamp>().ok());

        Self {
            name: text(&node["metadata"]["name"]),
            address: address.map(|entry| text(&entry["address"])).unwrap_or_default(),
            ready: Some(ready.is_some_and(|entry| entry["status"] == "True")),
            version: version(node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default()),
            certificate_days: expiry.map(|expiry| (expiry.as_second() - now.as_second()).div_euclid(86_400)),
            ..Self::default()
        }
    }

    fn cells(&self, processes: bool, pods: bool) -> Vec<String> {
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let ready = match self.ready {
            Some(true) if self.unconfirmed => "unknown",
            Some(true) => "yes",
            Some(false) => "no",
            None => "not registered",
        };
        let process = processes.then(|| text(self.process.as_deref().unwrap_or_default()));
        let count = pods.then(|| self.pods.map_or_else(|| "-".to_owned(), |count| count.to_string()));
        let front = [text(&self.name), text(&self.address)].into_iter().chain(process).chain([ready.to_owned()]);
        front.chain(count).chain([text(&self.version), format_days(self.certificate_days)]).collect()
    }
}

/// Extracts the agent's version from its runtime version (`raftsman://0.3.0`). `kubeletVersion` is the Kubernetes API's
/// version.
fn version(runtime: &str) -> String {
    runtime.strip_prefix("raftsman://").map(|version| format!("v{version}")).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn nodes() -> Nodes {
        let node = |name: &str, ready: &str, expiry: Option<&str>| {
            json!({
                "metadata": { "name": name, "annotations": { CERTIFICATE_EXPIRY_ANNOTATION: expiry } },
                "status": {
                    "addresses": [{ "type": "InternalIP", "address": "10.0.0.9" }],
                    "conditions": [{ "type": "Ready", "status": ready }],
                    "nodeInfo": { "containerRuntimeVersion": "raftsman://0.3.0" },
                },
            })
        };

        let list = json!({ "items": [
            node("n1", "True", Some("1970-02-15T00:00:00Z")), node("n2", "Unknown", Some("1970-01-13T12:00:00Z")),
            node("n3", "True", Some("1970-01-01T00:00:00Z")), node("n4", "True", None),
        ]});
        Nodes::from_list_at(&list, Timestamp::UNIX_EPOCH + jiff::SignedDuration::from_hours(240))
    }

    #[test]
    fn shows_readiness_and_certificates() {
        let golden = "NODE   ADDRESS    READY   VERSION   CERTIFICATE\nn1     10.0.0.9   yes     v0.3.0    35 days\nn2     10.0.0.9   no      v0.3.0    2 days\nn3     10.0.0.9   yes     v0.3.0    -10 days\nn4     10.0.0.9   yes     v0.3.0    -\n";
        assert_eq!(nodes().text(), golden);
    }

    #[test]
    fn large_cluster_shows_only_nodes_that_are_not_ready() {
        let line = |number: usize| NodeLine {
            name: format!("n{number}"),
            ready: Some(true),
            version: "v0.3.0".to_owned(),
            ..NodeLine::default()
        };
        let mut nodes = Nodes { lines: (0..5000).map(line).collect() };
        assert_eq!(nodes.text(), "Nodes: 5000 (5000 v0.3.0), 5000 ready\n");

        nodes.lines[4900..].iter_mut().for_each(|line| line.ready = Some(false));
        let text = nodes.text();
        assert!(text.contains("4900 ready\nShowing 50 of 100 nodes") && text.contains("\nn4900 "), "{text}");
        assert!(text.lines().count() < 3 * MAX_LINES);
    }

    #[test]
    fn local_nodes_show_process_and_pods() {
        let mut nodes = Nodes { lines: nodes().lines.drain(..1).collect() };

        nodes.line("n1").process = Some("pid 7".to_owned());
        nodes.line("n1").pods = Some(3);
        nodes.line("n9").process = Some("down".to_owned());

        let golden = "\
NODE   ADDRESS    PROCESS   READY            PODS   VERSION   CERTIFICATE
n1     10.0.0.9   pid 7     yes              3      v0.3.0    35 days
n9     -          down      not registered   -      -         -
";
        assert_eq!(nodes.text(), golden);
    }
}
