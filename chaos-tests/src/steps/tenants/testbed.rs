//! The namespaces that the steps share, and their users.

use super::TIMEOUT;
use super::bystander::Bystander;
use super::manifests::{labeled, web_pod};
use super::processes;
use super::user::{User, list_at};
use crate::cluster::Cluster;
use anyhow::{Context, Result};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::OnceLock;

pub const MASTER: &str = "m1";
pub const NODE: &str = "n1";
pub const GATEWAY_NAMESPACE: &str = "raftsman-gateway";
pub const NOISY: &str = "noisy";
/// Marks the objects outside namespaces, so that the next run can remove them.
const LANE_LABEL: &str = "tenants-lane";

/// The outcome of [`Testbed::prepare`], which only the first step of a run calls.
static PREPARED: OnceLock<Result<()>> = OnceLock::new();

pub struct Testbed {
    pub cluster: Cluster,
    /// Works in a namespace that is no tenant, and runs a pod `web` there.
    pub admin: User,
    /// The tenant that tests what it may reach and use. It runs a pod `web`.
    pub limited: User,
    /// The tenant that creates generated objects.
    pub noisy: User,
    pub bystander: Bystander,
}

impl Testbed {
    pub fn open(c: &Cluster) -> Result<Self> {
        let admin = User::administrator(c, "ordinary")?;
        let bystander = Bystander::new(c, admin.tenant("quiet"), gateway_address(c, &admin, 80)?);
        let testbed =
            Self { cluster: c.clone(), limited: admin.tenant("limited"), noisy: admin.tenant(NOISY), admin, bystander };

        if let Err(error) = PREPARED.get_or_init(|| testbed.prepare()) {
            // Every step reports this error, so each borrows it as its source.
            return Err(anyhow::Error::new(&**error).context("failed to prepare the tenants"));
        }

        Ok(testbed)
    }

    fn prepare(&self) -> Result<()> {
        // The Events of an earlier run would satisfy this run's checks.
        self.cluster
            .k(&format!("delete namespaces,persistentvolumes,priorityclasses -l {LANE_LABEL} --timeout=120s"))?;

        self.create_namespace(self.admin.namespace, json!({}))?;
        for tenant in [&self.bystander.user, &self.limited, &self.noisy] {
            self.create_tenant(tenant.namespace)?;
        }

        self.bystander.deploy()?;
        self.admin.start_pod("web", web_pod("web"))?;
        self.limited.start_pod("web", web_pod("web"))?;

        processes::record_master(&self.cluster)?;
        processes::record_node(&self.cluster)
    }

    fn create_namespace(&self, name: &'static str, labels: Value) -> Result<()> {
        self.create_cluster_object("/api/v1/namespaces", name, labeled(json!({}), labels))?;

        self.admin.wait_for_text(&self.admin.within(name).object_path("serviceaccounts", "default"), "default")
    }

    fn create_tenant(&self, name: &'static str) -> Result<()> {
        // The default share of the store depends on the machine.
        self.create_namespace(name, json!({ "raftsman.io/tenant": "true", "raftsman.io/store-quota": "48Mi" }))?;

        let admin = self.admin.within(name);
        admin.kubectl(&format!("create rolebinding edit --clusterrole=edit --user={name}"))?;

        // The default quota is larger than a cluster of one small node.
        let hard = json!({ "requests.cpu": "750m", "limits.memory": "3Gi", "limits.ephemeral-storage": "6Gi" });
        admin.patch("resourcequotas", "tenant", &json!({ "spec": { "hard": hard } }))
    }

    /// Creates an object that belongs to no namespace.
    pub fn create_cluster_object(&self, path: &str, name: &str, mut object: Value) -> Result<()> {
        object["metadata"]["labels"][LANE_LABEL] = json!("true");

        self.admin.post(path, name, object)?.ok().with_context(|| format!("create {path}/{name}")).map(drop)
    }
}

/// The node port of the gateway's `port`.
pub fn gateway_address(c: &Cluster, admin: &User, port: u16) -> Result<SocketAddr> {
    let admin = admin.within(GATEWAY_NAMESPACE);
    c.wait("the gateway's Service exists", TIMEOUT, || admin.get("services", "gateway").map(|_| true))?;

    let service = admin.get("services", "gateway")?;
    let entry = list_at(&service, "/spec/ports")?.iter().find(|entry| entry["port"] == port);
    let node_port = entry.and_then(|entry| entry["nodePort"].as_u64()).context("the gateway has no node port")?;

    Ok(SocketAddr::new(c.address(NODE)?.parse()?, node_port.try_into()?))
}
