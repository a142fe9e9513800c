//! Members, nodes and inventory of a running cluster.

use crate::inventory::{self, Inventory};
use raftsman_cli::members::{MEMBERS_PATH, parse_members};
use raftsman_client::connect::{ClientError, Cluster};
use raftsman_client::member::MemberRow;
use raftsman_pki::CaKeys;
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NodeState {
    pub is_ready: bool,
    /// The message of the `Ready` condition.
    pub message: String,
    /// When the agent set that condition, in Unix seconds of its host. Every new process sets it.
    pub reported_at: i64,
    pub address: Option<IpAddr>,
}

#[derive(Debug, Clone, Default)]
pub struct ClusterView {
    pub members: Vec<MemberRow>,
    pub nodes: BTreeMap<String, NodeState>,
    pub inventory: Inventory,
    /// By node, the claims whose volumes no other node can use.
    pub local_claims: BTreeMap<String, Vec<String>>,
    /// Names of the inventory's entries that have no valid signature.
    pub unsigned: Vec<String>,
}

impl ClusterView {
    pub fn member(&self, name: &str) -> Option<&MemberRow> {
        self.members.iter().find(|member| member.name == name)
    }

    pub fn is_master_ready(&self, name: &str) -> bool {
        self.member(name).is_some_and(|member| member.ready == Some(true))
    }

    pub fn is_node_ready(&self, name: &str) -> bool {
        self.nodes.get(name).is_some_and(|node| node.is_ready)
    }
}

/// Fails without a quorum, because the reads are linearizable.
pub async fn observe_cluster(api: &Cluster, inventory_key: &CaKeys) -> anyhow::Result<ClusterView> {
    let nodes = api.read("/api/v1/nodes?labelSelector=%21raftsman.io%2Fsimulated").await?;
    let nodes = nodes["items"].as_array().into_iter().flatten();
    let nodes = nodes.filter_map(|node| Some((node["metadata"]["name"].as_str()?.to_owned(), node_state(node))));
    let nodes = nodes.collect();
    let (inventory, unsigned) = inventory::read(api, inventory_key).await?;
    let local_claims = local_claims(&api.read("/api/v1/persistentvolumes").await?);

    Ok(ClusterView { local_claims, nodes, members: read_members(api).await?, inventory, unsigned })
}

fn local_claims(volumes: &Value) -> BTreeMap<String, Vec<String>> {
    let mut claims: BTreeMap<String, Vec<String>> = BTreeMap::new();

    for volume in elements(&volumes["items"]).filter(|volume| volume["status"]["phase"] == "Bound") {
        let terms = elements(&volume["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"]);
        // CSI drivers name the node under their own topology keys.
        let values = terms
            .flat_map(|term| elements(&term["matchExpressions"]).chain(elements(&term["matchFields"])))
            .filter(|requirement| requirement["operator"] == "In" && requirement["values"][1].is_null())
            .filter_map(|requirement| requirement["values"][0].as_str());

        let claim = ["namespace", "name"].map(|field| volume["spec"]["claimRef"][field].as_str().unwrap_or_default());
        for node in values {
            claims.entry(node.to_owned()).or_default().push(claim.join("/"));
        }
    }

    claims
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

pub async fn read_members(api: &Cluster) -> Result<Vec<MemberRow>, ClientError> {
    Ok(parse_members(&api.read(MEMBERS_PATH).await?))
}

pub fn node_state(node: &Value) -> NodeState {
    let find = |list: &str, kind: &str| {
        let mut items = node["status"][list].as_array().into_iter().flatten();
        items.find(|item| item["type"] == kind).unwrap_or(&Value::Null)
    };

    let ready = find("conditions", "Ready");
    let reported_at = ready["lastHeartbeatTime"].as_str().and_then(|time| time.parse::<jiff::Timestamp>().ok());
    NodeState {
        is_ready: ready["status"] == "True",
        message: ready["message"].as_str().unwrap_or("no status is reported").to_owned(),
        reported_at: reported_at.map_or(0, jiff::Timestamp::as_second),
        address: find("addresses", "InternalIP")["address"].as_str().and_then(|address| address.parse().ok()),
    }
}
