//! Joining, the members' health, and the mirror between a member and its hub.
//!
//! # What the master calls
//!
//! While a cluster is in a federation, its leader installs the CRDs and runs the controllers of the sibling modules:
//!
//! ```text
//! network, services, placement:
//!     pub fn crds() -> Vec<serde_json::Value>                     on every cluster; see `parse_crds`
//!     pub fn member_controllers() -> Vec<Arc<dyn Controller>>     on every cluster, the hub included
//! placement:
//!     pub fn hub_controllers() -> Vec<Arc<dyn Controller>>        on the hub
//! network, services:
//!     pub fn validate(member: &Member, content: &Value) -> Result<(), impl Display>
//! ```
//!
//! A controller's name starts with `federation-`, and its permissions are in `raftsman_reconciler::permissions`.
//!
//! # Reports
//!
//! A controller writes [`report`] objects into its own cluster, and reads those of all clusters, its own included, from
//! [`PEER_REPORTS`]. To remove a ClusterReport, set `withdrawn`. The mirror deletes it once the hub has that, and
//! deletes the PeerReports on all members. When a cluster leaves, the hub withdraws its reports.
//!
//! # Works
//!
//! The mirror copies the labels, annotations and `spec` of a Work from the hub, and its `status` (a subresource) back,
//! both verbatim. `metadata.generation` differs between the copies, so a Work carries its own version in `spec`. After
//! the applier has pruned a withdrawn Work and the hub has deleted it, the mirror deletes the member's copy.

pub mod api;
mod cluster;
mod components;
pub mod health;
pub mod mirror;
pub mod profile;
pub mod registration;
mod relay;
mod reports;
mod revocation;
pub mod token;

pub use cluster::{
    CLUSTER_PROFILES, HEALTHY_CONDITION, LocalCluster, Member, REGISTRATION_ANNOTATION, Registration, ZONE_LABEL,
    changes_member, json_of, local_cluster, member, members, membership_key, profile_key,
};
pub use components::{all_crds, controllers, import_controllers};
pub use reports::{CLUSTER_REPORTS, PEER_REPORTS, WORKS, report, report_key, report_spec};

use serde_json::Value;

/// Parses embedded CRD manifests, one document each. An invalid one is logged and skipped.
pub fn parse_crds(manifests: &[&str]) -> Vec<Value> {
    let parse = |manifest: &&str| {
        serde_yaml::from_str(manifest).inspect_err(|error| tracing::error!(%error, "invalid embedded CRD")).ok()
    };
    manifests.iter().filter_map(parse).collect()
}
