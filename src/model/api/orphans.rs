//! Orphans: local-path directories and pods that exist on a node but not in the API, typically after a restore.
//!
//! Nodes keep them and list them in an annotation of their Node. Only an explicit order removes them.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Node annotation, written by the node: [`Orphans`] as JSON. Absent when there are none.
pub const REPORT_ANNOTATION: &str = "raftsman.io/orphans";
/// Node annotation, written by an administrator or a controller: comma-separated UIDs of orphaned pods to terminate.
/// UIDs are never reused, so a stale entry is harmless.
pub const REMOVE_PODS_ANNOTATION: &str = "raftsman.io/remove-orphaned-pods";
/// Node annotation, written by the node and read by all others: [`HeldVolumes`] as JSON.
pub const HOLDS_ANNOTATION: &str = "raftsman.io/held-volumes";
/// Upper bound on listed directories: every node receives every Node object.
pub const MAX_DIRECTORIES: usize = 200;

/// The orphans of one node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Orphans {
    /// Local-path directories that no PersistentVolume refers to, sorted by name.
    pub directories: Vec<OrphanedDirectory>,
    /// Number of further directories beyond [`MAX_DIRECTORIES`].
    pub unlisted_directories: usize,
    /// Pods that the node still runs.
    pub pods: Vec<OrphanedPod>,
}

/// A local-path directory without a PersistentVolume.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OrphanedDirectory {
    /// The directory's name, which is the `volumeHandle` of a volume that adopts it.
    pub name: String,
    /// A pod that uses the directory, as `NAMESPACE/NAME`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub used_by: Option<String>,
}

/// A pod without an API object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct OrphanedPod {
    /// `metadata.namespace`; the namespace may not exist in the API either.
    pub namespace: String,
    /// `metadata.name`.
    pub name: String,
    /// `metadata.uid`, by which [`REMOVE_PODS_ANNOTATION`] names it.
    pub uid: String,
    /// `metadata.creationTimestamp`, in seconds since 1970.
    pub created: i64,
}

impl OrphanedPod {
    /// Whether the pod already existed at `time`.
    pub fn existed_at(&self, time: Timestamp) -> bool {
        self.created <= time.as_second()
    }
}

impl Orphans {
    /// Parses the value of [`REPORT_ANNOTATION`]. A missing or malformed value lists nothing.
    pub fn parse(annotation: Option<&str>) -> Self {
        annotation.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// Parses the Node's [`REPORT_ANNOTATION`].
    pub fn from_node(node: &Node) -> Self {
        Self::parse(annotation(node, REPORT_ANNOTATION))
    }

    /// Whether nothing is listed.
    pub fn is_empty(&self) -> bool {
        self.directories.is_empty() && self.pods.is_empty()
    }

    /// The value of [`REPORT_ANNOTATION`]; empty, which removes the annotation, when nothing is listed.
    pub fn annotation(&self) -> String {
        if self.is_empty() { String::new() } else { serde_json::to_string(self).unwrap_or_default() }
    }

    /// The counts, as in `2 volume directories and 1 pod`.
    pub fn summary(&self) -> String {
        let directories = self.directories.len().saturating_add(self.unlisted_directories);
        let counts = [(directories, "volume directory", "volume directories"), (self.pods.len(), "pod", "pods")];
        let present = counts.into_iter().filter(|(count, ..)| *count > 0);
        let parts =
            present.map(|(count, singular, plural)| format!("{count} {}", if count == 1 { singular } else { plural }));
        parts.collect::<Vec<_>>().join(" and ")
    }

    /// The value of [`REMOVE_PODS_ANNOTATION`] that adds the selected pods to `ordered` and drops pods that are gone.
    pub fn removal_order(&self, ordered: &BTreeSet<&str>, selected: impl Fn(&OrphanedPod) -> bool) -> String {
        let pods = self.pods.iter().filter(|pod| ordered.contains(pod.uid.as_str()) || selected(pod));
        pods.map(|pod| pod.uid.as_str()).collect::<Vec<_>>().join(",")
    }
}

/// The `ReadWriteOnce` volumes on which a node's orphaned pods may still write.
///
/// A restore brings back each Node with the report of the backup's time. Its epoch shows that this report is outdated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct HeldVolumes {
    /// The cluster epoch of the sync by which the node found its orphans.
    pub epoch: u64,
    /// The UID of an orphan, by the digest of the storage that it uses.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub volumes: BTreeMap<String, String>,
}

impl HeldVolumes {
    /// `None` if the node makes no such report, as with release 0.2.0. A malformed one counts as outdated.
    pub fn from_node(node: &Node) -> Option<Self> {
        annotation(node, HOLDS_ANNOTATION).map(|text| serde_json::from_str(text).unwrap_or_default())
    }

    /// The value of [`HOLDS_ANNOTATION`].
    pub fn annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}

/// UIDs of the orphaned pods that a node is ordered to terminate.
pub fn ordered_removals(node: &Node) -> BTreeSet<&str> {
    let uids = annotation(node, REMOVE_PODS_ANNOTATION).unwrap_or_default().split(',');
    uids.map(str::trim).filter(|uid| !uid.is_empty()).collect()
}

fn annotation<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.annotations.as_ref()?.get(key).map(String::as_str)
}
