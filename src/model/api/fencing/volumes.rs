//! Volume fencing: what a node reports about its CSI volumes, so that the leader can detach them when the node is lost.

use k8s_openapi::api::core::v1::Node;
use k8s_openapi::api::storage::v1::CSIDriver;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// On a CSIDriver, with the value `true`: the operator asserts that a detach revokes the node's access to the volume.
pub const VOLUME_FENCING_ANNOTATION: &str = "raftsman.io/volume-fencing";
/// On a Node: its [`VolumeFencingReport`], as JSON.
pub const FENCED_VOLUMES_ANNOTATION: &str = "raftsman.io/fenced-volumes";

/// Whether the operator has enabled volume fencing for this driver.
pub fn fences_volumes(driver: &CSIDriver) -> bool {
    let value = driver.metadata.annotations.as_ref().and_then(|all| all.get(VOLUME_FENCING_ANNOTATION));
    value.is_some_and(|value| value == "true")
}

/// A node's volumes of drivers with volume fencing, named as in `status.volumesInUse`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeFencingReport {
    /// Lets the agent recognize that the masters have stored this report.
    pub serial: u64,
    /// The volumes whose file systems are shut down when the node's lease expires.
    pub fenced: BTreeSet<String>,
    /// The volumes that may be shut down but must not be detached early, such as those being unmounted.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub withdrawn: BTreeSet<String>,
    /// The volumes that cannot be fenced, each with the reason.
    pub unfenced: BTreeMap<String, String>,
}

impl VolumeFencingReport {
    /// A missing or malformed report lists nothing.
    pub fn of(node: &Node) -> Self {
        let text = node.metadata.annotations.as_ref().and_then(|all| all.get(FENCED_VOLUMES_ANNOTATION));
        text.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default()
    }

    /// The volumes whose mounts on the node may have been shut down.
    pub fn may_be_shut_down(&self) -> impl Iterator<Item = &String> {
        self.fenced.iter().chain(&self.withdrawn)
    }

    /// The value for [`FENCED_VOLUMES_ANNOTATION`].
    pub fn annotation(&self) -> String {
        serde_json::to_string(self).unwrap_or_default()
    }
}
