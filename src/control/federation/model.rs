//! The names and objects that membership, networking, Services and placement share.

use serde::{Deserialize, Serialize};
use serde_json::Value;

pub const GROUP: &str = "federation.raftsman.io";
pub const VERSION: &str = "v1alpha1";
/// On a member: its credentials and mirrored objects. On the hub also the ClusterProfiles and join tokens.
pub const NAMESPACE: &str = "raftsman-federation";
/// On the hub: the PeerReports, which every member may read and none may write.
pub const SHARED_NAMESPACE: &str = "raftsman-federation-shared";
/// The name of the ClusterReport that describes a cluster's nodes and tunnels.
pub const NETWORK_REPORT: &str = "network";

/// The hub's namespace that only this member can access.
pub fn member_namespace(cluster: &str) -> String {
    format!("raftsman-member-{cluster}")
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportType {
    /// A [`crate::network::NetworkReport`].
    Network,
    /// A [`crate::services::ExportReport`].
    Export,
}

/// The spec of a ClusterReport, in which a member tells the others about itself, and of a PeerReport, the hub's copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ReportSpec {
    /// In a PeerReport, the hub sets this from the ClusterReport's namespace.
    pub cluster: String,
    #[serde(rename = "type")]
    pub report_type: ReportType,
    #[serde(default)]
    pub withdrawn: bool,
    #[serde(default)]
    pub content: Value,
}
