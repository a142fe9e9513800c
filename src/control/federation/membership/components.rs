//! The CRDs and controllers of all parts of the federation.

use super::relay::{ReportError, ReportRelay};
use super::revocation::RevocationController;
use super::{Member, parse_crds};
use crate::model::{NETWORK_REPORT, ReportSpec, ReportType};
use crate::{network, placement, services};
use raftsman_reconciler::Controller;
use raftsman_state::View;
use serde_json::Value;
use std::sync::Arc;

pub fn all_crds() -> Vec<Value> {
    let own = parse_crds(&[
        include_str!("crds/clusterprofile.yaml"),
        include_str!("crds/clusterproperty.yaml"),
        include_str!("crds/clusterreport.yaml"),
        include_str!("crds/peerreport.yaml"),
    ]);
    [own, network::crds(), services::crds(), placement::crds()].concat()
}

/// The controllers of every cluster, the hub included.
fn member_controllers() -> Vec<Arc<dyn Controller>> {
    [network::member_controllers(), services::member_controllers(), placement::member_controllers()].concat()
}

pub fn controllers(is_hub: bool) -> Vec<Arc<dyn Controller>> {
    let mut all = member_controllers();
    if is_hub {
        all.push(Arc::new(ReportRelay(validate)));
        all.push(Arc::new(RevocationController));
        all.extend(placement::hub_controllers());
    }
    all
}

/// The controllers of a cluster that is leaving. Once its reports are deleted, they remove what they had imported.
pub fn import_controllers() -> Vec<Arc<dyn Controller>> {
    member_controllers().into_iter().filter(|controller| controller.name().contains("-import")).collect()
}

fn validate(view: &View, member: &Member, name: &str, report: &ReportSpec) -> Result<(), ReportError> {
    let content = &report.content;

    match report.report_type {
        ReportType::Network if name != NETWORK_REPORT => return Err(ReportError::NetworkReportName),
        ReportType::Network => {
            network::validate(member, content)?;
            network::validate_keys(view, member, content)?;
        }
        ReportType::Export => services::validate(member, content)?,
    }

    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_embedded_crd_parses() {
        let crds = all_crds();
        let mut kinds: Vec<&str> = crds.iter().filter_map(|crd| crd["spec"]["names"]["kind"].as_str()).collect();
        kinds.sort_unstable();
        let expected = "ClusterNetwork ClusterProfile ClusterProperty ClusterReport PeerReport PlacementPolicy ServiceExport ServiceImport Work";
        assert_eq!(kinds.join(" "), expected);
    }

    #[test]
    fn a_leaving_cluster_runs_only_the_importers() {
        let names: Vec<&str> = import_controllers().iter().map(|controller| controller.name()).collect();
        assert_eq!(names, ["federation-network-import", "federation-service-import-controller"]);
    }
}
