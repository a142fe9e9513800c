//! The nodes table of `raftsman status`, for remote and local clusters.

use super::masters::{expiry_notice, format_days};
use jiff::Timestamp;
use raftsman_api::backend::PEERS_UNREACHABLE;
use raftsman_api::orphans::Orphans;
use raftsman_api::release::{OutsideWindow, is_too_old};
use raftsman_client::output::columns;
use raftsman_config::CERTIFICATE_EXPIRY_ANNOTATION;
use raftsman_logs::ship::WARNINGS_ANNOTATION;
use serde::Serialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// One for each log sink. The annotation comes from the node, which is not trusted.
const MAX_WARNINGS: usize = 8;
/// With more nodes than this, the text shows only those with problems, and at most this many.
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
    /// Number of pods on the node, if counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pods: Option<usize>,
    /// The raftsman version.
    pub version: String,
    /// Days until the certificate expires.
    pub certificate_days: Option<i64>,
    /// Directories and pods on the node that the API does not know.
    #[serde(skip_serializing_if = "Orphans::is_empty")]
    pub orphans: Orphans,
    /// Problems of log shipping, and of the paths to other nodes.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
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

    pub fn all_ready(&self) -> bool {
        self.lines.iter().all(|line| line.ready == Some(true))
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

        let mut affected: Vec<&NodeLine> = self.lines.iter().filter(|line| line.has_problem()).collect();
        affected.sort_by_key(|line| line.ready == Some(true));
        let shown = Self { lines: affected.iter().take(MAX_LINES).map(|line| (*line).clone()).collect() };
        if !affected.is_empty() {
            text.push_str(&format!(
                "Showing {} of {} nodes with problems; `raftsman status -o json` lists all nodes.\n\n{}",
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
        let expiry_notices = self.lines.iter().map(|line| expiry_notice(&line.name, line.certificate_days));
        let orphans = self.lines.iter().map(|line| crate::orphans::notice(&line.name, &line.orphans));
        let warnings =
            self.lines.iter().flat_map(|line| line.warnings.iter().map(move |text| format!("{}: {text}\n", line.name)));
        std::iter::once(columns(&all)).chain(expiry_notices).chain(orphans).chain(warnings).collect()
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
        let warnings = text(&node["metadata"]["annotations"][WARNINGS_ANNOTATION]);

        // A node that is not ready may have stopped updating the condition.
        let is_ready = ready.as_ref().is_some_and(|entry| entry["status"] == "True");
        let paths = list(&node["status"]["conditions"]).into_iter().find(|entry| entry["type"] == PEERS_UNREACHABLE);
        let path_failure =
            paths.filter(|entry| is_ready && entry["status"] == "True").map(|entry| text(&entry["message"]));

        // Such a node stays ready, because masters renew its lease, but it gets no updates.
        let version = version(node["status"]["nodeInfo"]["containerRuntimeVersion"].as_str().unwrap_or_default());
        let too_old =
            is_too_old(&version).then(|| OutsideWindow::HostTooOld { host: "this node".to_owned() }.to_string());

        let warnings = warnings.lines().take(MAX_WARNINGS).chain(path_failure.as_deref()).chain(too_old.as_deref());

        Self {
            name: text(&node["metadata"]["name"]),
            address: address.map(|entry| text(&entry["address"])).unwrap_or_default(),
            ready: Some(is_ready),
            version,
            certificate_days: expiry.map(|expiry| (expiry.as_second() - now.as_second()).div_euclid(86_400)),
            orphans: crate::orphans::reported_by(node),
            warnings: warnings.map(|line| line.replace(char::is_control, " ")).collect(),
            ..Self::default()
        }
    }

    fn has_problem(&self) -> bool {
        self.ready != Some(true)
            || !expiry_notice(&self.name, self.certificate_days).is_empty()
            || !self.orphans.is_empty()
            || !self.warnings.is_empty()
    }

    fn cells(&self, processes: bool, pods: bool) -> Vec<String> {
        let text = |text: &str| if text.is_empty() { "-".to_owned() } else { text.to_owned() };
        let ready = match self.ready {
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
    fn node_that_is_too_old_gets_a_warning() {
        for (runtime, is_reported) in [("raftsman://0.1.0", true), ("raftsman://0.2.0+1a2b3c4d", false), ("", false)] {
            let node = json!({ "metadata": { "name": "n1" }, "status": { "nodeInfo": { "containerRuntimeVersion": runtime } } });
            let text = Nodes::from_list(&json!({ "items": [node] })).text();

            assert_eq!(text.contains("n1: this node runs a release older than"), is_reported, "{text}");
        }
    }

    #[test]
    fn shows_log_sink_warnings_as_plain_text() {
        let annotations = json!({ WARNINGS_ANNOTATION: "log sink a: \u{1b}[2J\nlog sink b: down" });
        let list = json!({ "items": [{ "metadata": { "name": "n1", "annotations": annotations } }] });
        assert!(Nodes::from_list(&list).text().ends_with("n1: log sink a:  [2J\nn1: log sink b: down\n"));
    }

    #[test]
    fn warns_about_expiring_certificates() {
        let golden = "NODE   ADDRESS    READY   VERSION   CERTIFICATE\nn1     10.0.0.9   yes     v0.3.0    35 days\nn2     10.0.0.9   no      v0.3.0    2 days\nn3     10.0.0.9   yes     v0.3.0    -10 days\nn4     10.0.0.9   yes     v0.3.0    -\nn2: certificate expires in 2 days; renew it with `raftsman pki renew n2`\nn3: certificate has expired; renew it with `raftsman pki renew n3`\n";
        assert_eq!(nodes().text(), golden);
        assert!(!nodes().all_ready());
    }

    #[test]
    fn large_cluster_shows_only_nodes_with_problems() {
        let line = |number: usize| NodeLine {
            name: format!("n{number}"),
            ready: Some(true),
            version: "v0.3.0".to_owned(),
            ..NodeLine::default()
        };
        let mut nodes = Nodes { lines: (0..5000).map(line).collect() };
        assert_eq!(nodes.text(), "Nodes: 5000 (5000 v0.3.0), 5000 ready\n");

        nodes.lines[..100].iter_mut().for_each(|line| line.certificate_days = Some(2));
        nodes.line("n4999").ready = Some(false);
        let text = nodes.text();
        assert!(text.contains("4999 ready\nShowing 50 of 101 nodes") && text.contains("\nn4999 "), "{text}");
        assert!(text.lines().count() < 3 * MAX_LINES);
    }

    #[test]
    fn local_nodes_show_process_and_pods() {
        let mut nodes = Nodes { lines: nodes().lines.drain(..1).collect() };
        assert!(nodes.all_ready());

        nodes.line("n1").process = Some("pid 7".to_owned());
        nodes.line("n1").pods = Some(3);
        nodes.line("n9").process = Some("down".to_owned());

        let golden = "\
NODE   ADDRESS    PROCESS   READY            PODS   VERSION   CERTIFICATE
n1     10.0.0.9   pid 7     yes              3      v0.3.0    35 days
n9     -          down      not registered   -      -         -
";
        assert_eq!(nodes.text(), golden);
        assert!(!nodes.all_ready());
    }
}
