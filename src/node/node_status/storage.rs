//! Storage labels, annotations and status of the Node.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::orphans::{Orphans, REPORT_ANNOTATION};
use raftsman_api::volumes::DELETES_ON_ORDER;
use std::collections::BTreeMap;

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

/// Declares that the node deletes directories only when instructed, and lists its orphaned ones once they are known.
pub fn set_directory_annotations(node: &mut Node, orphans: Option<&Orphans>) {
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(DELETES_ON_ORDER.to_owned(), "true".to_owned());
    annotations.extend(orphans.map(|orphans| (REPORT_ANNOTATION.to_owned(), orphans.annotation())));
}
