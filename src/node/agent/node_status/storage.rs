//! Storage labels, annotations and status of the Node.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::FENCED_VOLUMES_ANNOTATION;
use raftsman_api::orphans::{HOLDS_ANNOTATION, REPORT_ANNOTATION};
use raftsman_api::volumes::DELETES_ON_ORDER;
use raftsman_node_volumes::{CsiDrivers, Directories};
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maps each CSI driver to its ID for this node.
const CSI_NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";

/// Sets the labels and node IDs from CSI drivers, and `status.volumesInUse`.
pub fn set_csi_drivers(
    node: &mut Node,
    (labels, ids): (BTreeMap<String, String>, Option<String>),
    in_use: Vec<String>,
) {
    if !labels.is_empty() {
        node.metadata.labels.get_or_insert_default().extend(labels);
    }

    // Without drivers the value is empty, which makes the masters remove the annotation.
    node.metadata
        .annotations
        .get_or_insert_default()
        .insert(CSI_NODE_ID_ANNOTATION.to_owned(), ids.unwrap_or_default());

    if let Some(status) = node.status.as_mut().filter(|_| !in_use.is_empty()) {
        status.volumes_in_use = Some(in_use);
    }
}

/// Lists the node's fenced volumes, and tells the pod workers which report the masters have stored.
pub async fn set_fenced_volumes(node: &mut Node, drivers: Arc<CsiDrivers>, stored: Option<Arc<Node>>) {
    if let Some(stored) = &stored {
        drivers.on_node_stored(stored);
    }

    let report = try_catch_blocking(move || drivers.fencing_report()).await.unwrap_or_default();
    // An empty value makes the masters remove the annotation.
    let value = report.map(|report| report.annotation()).unwrap_or_default();
    node.metadata.annotations.get_or_insert_default().insert(FENCED_VOLUMES_ANNOTATION.to_owned(), value);
}

/// Declares that the node deletes directories only when instructed, and lists its orphans once they are known.
pub fn set_directory_annotations(node: &mut Node, directories: &Directories) {
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(DELETES_ON_ORDER.to_owned(), "true".to_owned());

    if let Some(orphans) = &*directories.orphans.lock() {
        annotations.insert(REPORT_ANNOTATION.to_owned(), orphans.annotation());
    }
    if let Some(holds) = &*directories.holds.lock() {
        annotations.insert(HOLDS_ANNOTATION.to_owned(), holds.annotation());
    }
}
