//! Builds and reads ClusterReports and PeerReports.

use crate::model::{GROUP, NAMESPACE, ReportSpec, VERSION};
use jiff::Timestamp;
use raftsman_apimachinery::{meta, time};
use raftsman_state::{Key, Object, Resource};
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::LazyLock;

pub static CLUSTER_REPORTS: LazyLock<Resource> = LazyLock::new(|| Resource::new(GROUP, "clusterreports"));
/// Named `CLUSTER.REPORT`.
pub static PEER_REPORTS: LazyLock<Resource> = LazyLock::new(|| Resource::new(GROUP, "peerreports"));
pub static WORKS: LazyLock<Resource> = LazyLock::new(|| Resource::new(GROUP, "works"));

/// On a PeerReport: when the hub wrote this version. It never decreases, unless the hub is restored.
pub(super) const PUBLISHED_AT_ANNOTATION: &str = "federation.raftsman.io/published-at";

pub(super) fn published_at(report: &Value) -> Option<Timestamp> {
    meta::annotation(report, PUBLISHED_AT_ANNOTATION).and_then(time::parse)
}

/// The key of one of this cluster's ClusterReports. The name has at most 189 characters.
pub fn report_key(name: &str) -> Key {
    Key::new(&CLUSTER_REPORTS, NAMESPACE, name)
}

/// The object to store at [`report_key`].
pub fn report(name: &str, spec: &ReportSpec) -> Value {
    json!({
        "apiVersion": format!("{GROUP}/{VERSION}"),
        "kind": "ClusterReport",
        "metadata": { "name": name, "namespace": NAMESPACE },
        "spec": spec,
    })
}

/// The spec of a ClusterReport or PeerReport.
pub fn report_spec(report: &Object) -> Option<ReportSpec> {
    #[derive(Deserialize)]
    struct Report {
        spec: ReportSpec,
    }
    serde_json::from_slice(&report.json()).ok().map(|report: Report| report.spec)
}
