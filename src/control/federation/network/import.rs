//! Turns the other members' network reports into ClusterNetworks. Nodes receive those, and none of the other reports.

use super::report::NetworkReport;
use crate::membership::{PEER_REPORTS, local_cluster, membership_key, report_spec};
use crate::model::{GROUP, NAMESPACE, NETWORK_REPORT, ReportType, VERSION};
use raftsman_api::federation::{CLUSTER_NETWORKS, ClusterNetwork};
use raftsman_reconciler::objects::keys;
use raftsman_reconciler::{Action, Controller, Now, Plan, WorkKey};
use raftsman_state::{Change, Key, Resource, View};
use serde_json::json;
use std::sync::LazyLock;

pub(super) static NETWORKS: LazyLock<Resource> = LazyLock::new(|| Resource::from(CLUSTER_NETWORKS));

/// Until an upgrade has updated this CRD, the API drops the fields that are new.
const CRD_NAME: &str = "clusternetworks.federation.raftsman.io";

pub struct NetworkImportController;

impl Controller for NetworkImportController {
    fn name(&self) -> &'static str {
        "federation-network-import"
    }

    fn affected_keys(&self, change: &Change, view: &View) -> Vec<WorkKey> {
        match change.key() {
            key if key.resource == *NETWORKS => vec![key.clone()],
            key if key.resource == *PEER_REPORTS => network_key(key).into_iter().collect(),
            key if *key == membership_key() || key.name() == CRD_NAME => self.all_keys(view),
            _ => Vec::new(),
        }
    }

    fn all_keys(&self, view: &View) -> Vec<WorkKey> {
        let reported = view.list(&PEER_REPORTS, Some(NAMESPACE)).filter_map(|report| network_key(&report.key));
        reported.chain(keys(view, &NETWORKS)).collect()
    }

    fn plan(&self, view: &View, key: &WorkKey, _: &Now) -> Plan {
        let mut plan = Plan::none();
        match (view.get(key), reported_network(view, key.name())) {
            (None, Some(network)) => {
                let object = json!({
                    "apiVersion": format!("{GROUP}/{VERSION}"),
                    "kind": "ClusterNetwork",
                    "metadata": { "name": key.name() },
                    "spec": network,
                });
                plan.push(Action::Create { key: key.clone(), object });
            }
            (Some(current), Some(network)) => {
                if ClusterNetwork::from_object(&current.json()).ok().as_ref() != Some(&network) {
                    plan.push(Action::patch(current, json!({ "spec": network })));
                }
            }
            // The mirror deletes this cluster's copy of a report only after an explicit withdrawal.
            (Some(current), None) if !current.meta.deleting => plan.push(Action::delete(current)),
            (_, None) => {}
        }

        plan
    }
}

/// The ClusterNetwork that a PeerReport describes, if it is a network report.
fn network_key(report: &Key) -> Option<Key> {
    let (cluster, name) = report.name().split_once('.')?;
    (name == NETWORK_REPORT).then(|| Key::new(&NETWORKS, "", cluster))
}

fn reported_network(view: &View, cluster: &str) -> Option<NetworkReport> {
    if local_cluster(view)?.name == cluster {
        return None;
    }
    let spec = report_spec(view.get(&Key::new(&PEER_REPORTS, NAMESPACE, &format!("{cluster}.{NETWORK_REPORT}")))?)?;
    if spec.withdrawn || spec.report_type != ReportType::Network || spec.cluster != cluster {
        return None;
    }
    serde_json::from_value(spec.content).ok()
}
