//! Storage labels, annotations and status of the Node.

use k8s_openapi::api::core::v1::Node;
use raftsman_api::fencing::FENCED_VOLUMES_ANNOTATION;
use raftsman_api::orphans::{HOLDS_ANNOTATION, REPORT_ANNOTATION};
use raftsman_api::volumes::DELETES_ON_ORDER;
use raftsman_node_volumes::{CsiDrivers, Directories, VolumeError};
use raftsman_util::panic_guard::try_catch_blocking;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maps each CSI driver to its ID for this node.
const CSI_NODE_ID_ANNOTATION: &str = "csi.volume.kubernetes.io/nodeid";

/// Sets the labels and node IDs from CSI drivers.
pub fn set_csi_drivers(node: &mut Node, (labels, ids): (BTreeMap<String, String>, Option<String>)) {
    if !labels.is_empty() {
        node.metadata.labels.get_or_insert_default().extend(labels);
    }

    // Without drivers the value is empty, which makes the masters remove the annotation.
    node.metadata
        .annotations
        .get_or_insert_default()
        .insert(CSI_NODE_ID_ANNOTATION.to_owned(), ids.unwrap_or_default());
}

/// Sets `status.volumesInUse`. The masters detach what it omits, so it drops nothing while the records cannot be read.
pub async fn set_volumes_in_use(node: &mut Node, drivers: Arc<CsiDrivers>, stored: Option<Arc<Node>>) {
    let in_use = read_records(move || drivers.in_use()).await;
    let in_use = in_use.unwrap_or_else(|| stored.as_deref().map(possibly_in_use).unwrap_or_default());

    if let Some(status) = node.status.as_mut().filter(|_| !in_use.is_empty()) {
        status.volumes_in_use = Some(in_use);
    }
}

fn possibly_in_use(stored: &Node) -> Vec<String> {
    let Some(status) = &stored.status else { return Vec::new() };

    // The stored Node may lag behind the last report, but a volume is attached before it is used.
    let attached = status.volumes_attached.iter().flatten().map(|volume| &volume.name);
    let names: BTreeSet<&String> = status.volumes_in_use.iter().flatten().chain(attached).collect();

    names.into_iter().cloned().collect()
}

/// `None` if the records of the CSI volumes cannot be read.
async fn read_records<T: Send + 'static>(read: impl FnOnce() -> Result<T, VolumeError> + Send + 'static) -> Option<T> {
    match try_catch_blocking(read).await {
        Ok(Ok(value)) => return Some(value),
        Ok(Err(error)) => tracing::error!(%error, "failed to read CSI volume records; the Node keeps its volumes"),
        Err(panic) => {
            panic.record("node", "reading the records of CSI volumes");
        }
    }

    None
}

/// Lists the node's fenced volumes, and tells the pod workers which report the masters have stored.
pub async fn set_fenced_volumes(node: &mut Node, drivers: Arc<CsiDrivers>, stored: Option<Arc<Node>>) {
    if let Some(stored) = &stored {
        drivers.on_node_stored(stored);
    }

    // Without the annotation the masters keep the last report, and pods that wait for a new one go on waiting.
    let Some(report) = read_records(move || drivers.fencing_report()).await else { return };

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

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_node_host::KubeletDir;
    use serde_json::json;

    #[tokio::test]
    async fn unreadable_records_withdraw_nothing_from_the_node() {
        let directory = tempfile::tempdir().unwrap();
        let kubelet = KubeletDir::new(Some(directory.path().to_owned()));
        std::fs::create_dir_all(kubelet.root().join("pods/a/volumes/kubernetes.io~csi/pv/vol_data.json")).unwrap();
        let drivers = Arc::new(CsiDrivers::new(kubelet));

        let status = json!({ "volumesInUse": ["v1"], "volumesAttached": [{ "name": "v2", "devicePath": "" }] });
        let stored = Arc::new(Node { status: serde_json::from_value(status).unwrap(), ..Node::default() });
        let mut node = Node { status: Some(Default::default()), ..Node::default() };

        set_volumes_in_use(&mut node, Arc::clone(&drivers), Some(Arc::clone(&stored))).await;
        set_fenced_volumes(&mut node, drivers, Some(stored)).await;

        assert_eq!(node.status.unwrap().volumes_in_use.unwrap(), ["v1", "v2"]);
        assert_eq!(node.metadata.annotations, None);
    }
}
