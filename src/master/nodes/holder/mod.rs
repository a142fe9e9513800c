//! One agent per node. A cloned host has its original's name and keys, but another address: the host at the address that the
//! Node records holds the name. A restart or reboot keeps the address, and so never waits.

use crate::Router;
use crate::reports::Reports;
use crate::reports::target;
use k8s_openapi::api::core::v1::{NodeAddress, Pod};
use raftsman_api::fencing::{has_grant, has_identity};
use raftsman_apiserver::write::{Api, Caller};
use raftsman_proto::v1::{EventReport, MasterMessage};
use raftsman_reconciler::objects::{self, NODES, POD_NODE};
use raftsman_reconciler::pods::is_terminal;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, View};
use serde::Deserialize;
use serde_json::json;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;

#[derive(Deserialize)]
struct NodeFields {
    status: Option<StatusFields>,
}

#[derive(Deserialize)]
struct StatusFields {
    addresses: Option<Vec<NodeAddress>>,
    conditions: Option<Vec<ConditionFields>>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ConditionFields {
    #[serde(rename = "type")]
    kind: String,
    status: String,
}

/// A host's state according to its Node. Every lease renewal reads it, so it is kept with the object.
#[derive(Default)]
struct RegisteredHost {
    addresses: Vec<IpAddr>,
    lost: bool,
}

impl RegisteredHost {
    fn from_json(node: &[u8]) -> Self {
        let Ok(NodeFields { status: Some(status) }) = serde_json::from_slice(node) else { return Self::default() };
        let internal = status.addresses.iter().flatten().filter(|item| item.type_ == "InternalIP");
        let addresses = internal.filter_map(|item| item.address.parse().ok()).collect();
        let lost = status.conditions.iter().flatten().any(|item| item.kind == "Ready" && item.status == "Unknown");
        Self { addresses, lost }
    }
}

/// A host that claims a node name.
pub(super) struct Holder {
    node: String,
    address: IpAddr,
}

/// Another host that holds the name.
struct Rival {
    address: IpAddr,
    node_revision: u64,
    /// The leader has marked it lost.
    lost: bool,
}

impl Holder {
    /// From the fields of a request.
    pub fn new(node: &str, address: &str) -> Result<Self, Status> {
        let address =
            address.parse().map_err(|error| Status::invalid_argument(format!("address of node {node}: {error}")))?;
        Ok(Self { node: node.to_owned(), address })
    }

    fn rival(&self, view: &View) -> Option<Rival> {
        let object = view.get(&Key::new(&NODES, "", &self.node))?;
        let host = object.summary(RegisteredHost::from_json);
        let address = *host.addresses.first().filter(|_| !host.addresses.contains(&self.address))?;
        Some(Rival { address, node_revision: object.revision, lost: host.lost })
    }

    fn conflict(&self, rival: &Rival, reason: &str) -> Status {
        let node = &self.node;
        let own = self.address;
        Status::already_exists(format!(
            "rejecting the host at {own} as node {node}: the host at {} has that name and {reason}. Give a cloned host its own name and certificate; if the node has moved and its old host is off, run `kubectl delete node {node}`",
            rival.address
        ))
    }

    /// Fails if another host holds the name.
    pub fn check(&self, view: &View) -> Result<(), Status> {
        self.rival(view).map_or(Ok(()), |rival| Err(self.conflict(&rival, "is registered")))
    }

    /// Admits a new stream. The name passes to another address only when its holder is lost and has no pod with an identity
    /// left, of which the new host would run a second copy.
    pub async fn claim(&self, reports: &Reports) -> Result<(), Status> {
        let view = reports.api.store().view();
        let Some(rival) = self.rival(&view) else { return Ok(()) };

        let mut pods = view.by_index(POD_NODE, &self.node).filter_map(|pod| objects::decode::<Pod>(pod));
        let reason = if !rival.lost {
            "is alive"
        } else if pods.any(|pod| (has_grant(&pod) || has_identity(&pod)) && !is_terminal(&pod)) {
            "may still run pods with an identity"
        } else {
            return self.take_over(reports, &rival).await;
        };

        let error = self.conflict(&rival, reason);
        tracing::warn!(reason = error.message(), "two hosts use one node name");
        let regarding = json!({ "apiVersion": "v1", "kind": "Node", "name": self.node, "uid": self.node });
        reports.event(EventReport {
            regarding: regarding.to_string().into(),
            r#type: "Warning".to_owned(),
            reason: "DuplicateNodeName".to_owned(),
            message: error.message().to_owned(),
        });

        Err(error)
    }

    /// Records this host's address, unless the Node has changed since it was checked.
    async fn take_over(&self, reports: &Reports, rival: &Rival) -> Result<(), Status> {
        let unavailable = |status: raftsman_apimachinery::status::Status| Status::unavailable(status.message);
        let target = target("", "nodes", "", &self.node).map_err(unavailable)?.with_subresource(Subresource::Status);
        let caller = Caller { skips_admission: true, ..reports.caller.clone() };

        let checked_revision = rival.node_revision.to_string();
        let written = reports.api.modify(&caller, &target, |node| {
            (node["metadata"]["resourceVersion"] == *checked_revision).then(|| {
                let mut node = node.clone();
                node["status"]["addresses"] = json!([{ "type": "InternalIP", "address": self.address }]);
                node
            })
        });
        written.await.map_err(unavailable)?;

        self.check(&reports.api.store().view())?;
        tracing::info!(from = %rival.address, to = %self.address, "the node has a new address");
        Ok(())
    }

    /// Serves a stream until it ends or another host holds the name, as when two register at once.
    pub async fn while_holding(
        self,
        api: Arc<Api>,
        router: Arc<Router>,
        serve: impl Future<Output = ()>,
        out: mpsc::Sender<Result<MasterMessage, Status>>,
    ) {
        let displaced = async {
            let route = router.watch_node(&self.node);
            loop {
                if let Err(status) = self.check(&api.store().view()) {
                    return status;
                }
                route.wait_for_change().await;
            }
        };

        tokio::select! {
            () = serve => {}
            status = displaced => {
                let _ = out.try_send(Err(status));
            }
        }
    }
}

#[cfg(test)]
mod tests;
