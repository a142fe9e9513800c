//! What the Node object says about storage. Pure.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::orphans::{Orphans, REPORT};
use raftsman_api::volumes::DELETES_ON_ORDER;
use std::collections::BTreeMap;

/// Annotation: what each driver calls the node.
const IDS: &str = "csi.volume.kubernetes.io/nodeid";

/// The labels and names that drivers give the node, and the volumes that they have on it.
pub fn say_drivers(node: &mut Node, (labels, ids): (BTreeMap<String, String>, Option<String>), in_use: Vec<String>) {
    if !labels.is_empty() {
        node.metadata.labels.get_or_insert_default().extend(labels);
    }
    // Without drivers it says nothing: the masters take the annotation away.
    node.metadata.annotations.get_or_insert_default().insert(IDS.to_owned(), ids.unwrap_or_default());
    if let Some(status) = node.status.as_mut().filter(|_| !in_use.is_empty()) {
        status.volumes_in_use = Some(in_use);
    }
}

/// Declares that the node deletes directories on order only, and lists its orphans once they are known.
pub fn say_directories(node: &mut Node, orphans: Option<&Orphans>) {
    let annotations = node.metadata.annotations.get_or_insert_default();
    annotations.insert(DELETES_ON_ORDER.to_owned(), "true".to_owned());
    annotations.extend(orphans.map(|orphans| (REPORT.to_owned(), orphans.annotation())));
}
