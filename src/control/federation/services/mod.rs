//! The Multi-Cluster Services API (KEP-1645).
//!
//! ```text
//! ServiceExport + Service + EndpointSlices
//!     | export controller
//! ClusterReports -> hub (`validate`) -> PeerReports on every member
//!     | import controller, which reads its own cluster's exports from the ClusterReports
//! ServiceImport + derived Service + EndpointSlices
//! ```
//!
//! Nodes proxy the derived Service like any other, and serve its records under `clusterset.local`.

mod collect;
mod derived;
mod export;
mod import;
mod merge;
mod report;
mod sources;
#[cfg(test)]
mod tests;
mod updates;

pub use import::is_managed_import;
pub use report::{
    Endpoint, EndpointGroup, ExportError, ExportReport, IpFamily, Port, Properties, Protocol, TrafficDistribution,
    validate,
};

use crate::membership::parse_crds;
use raftsman_apimachinery::value::{At, push};
use raftsman_reconciler::Controller;
use raftsman_state::Resource;
use serde_json::Value;
use std::sync::{Arc, LazyLock};

pub static SERVICE_EXPORTS: LazyLock<Resource> =
    LazyLock::new(|| Resource::from("multicluster.x-k8s.io/serviceexports"));
pub static SERVICE_IMPORTS: LazyLock<Resource> =
    LazyLock::new(|| Resource::from("multicluster.x-k8s.io/serviceimports"));

const API_VERSION: &str = "multicluster.x-k8s.io/v1beta1";
/// The label that ties an EndpointSlice to its Service.
const SLICE_SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// ServiceExport and ServiceImport. Both are also served as v1alpha1, with the same schema.
pub fn crds() -> Vec<Value> {
    let mut crds = parse_crds(&[include_str!("service_export.yaml"), include_str!("service_import.yaml")]);
    for crd in &mut crds {
        let Some(mut alpha) = crd.list("spec.versions").first().cloned() else { continue };
        alpha["name"] = "v1alpha1".into();
        alpha["storage"] = false.into();
        push(crd, "spec.versions", alpha);
    }
    crds
}

pub fn member_controllers() -> Vec<Arc<dyn Controller>> {
    vec![Arc::new(export::ExportController), Arc::new(import::ImportController)]
}
