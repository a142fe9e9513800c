//! The rules that no NetworkPolicy can change: pods stay off the tunnels' ports, and tenants stay off the hosts'
//! services and within their share of connections and DNS. The table exists only while there is a tunnel or a tenant.

mod limits;
mod render;
mod table;

use crate::interface::{ClusterHosts, IpFamily, NetworkError, PolicyUpdate};
use crate::links::names::host_veth_name;
use crate::nft::NftSocket;
use render::Desired;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use table::GuardTable;

/// Appended to the name of the Service table.
pub const TABLE_SUFFIX: &str = "-guard";

/// Stands for the namespace of a tenant's pod whose object is lost. No namespace can have this name.
const UNKNOWN_TENANT: &str = "_unknown";

/// Tracks the hosts and the tenants' pods, and keeps the table in sync with them. Blocking.
pub struct Guard {
    table: GuardTable,
    pod_prefix: String,
    hosts: Arc<ClusterHosts>,
    /// The namespaces of tenants' pods, by UID. `None` until the first full update: an earlier process's table stays.
    tenants: Option<BTreeMap<String, String>>,
    attached: BTreeMap<String, AttachedPod>,
    /// What the kernel has, if that is known.
    applied: Option<Desired>,
}

#[derive(Default)]
struct AttachedPod {
    ips: Vec<IpAddr>,
    /// Outlives the pod's object, because a force-deleted pod still runs.
    tenant: Option<String>,
}

impl Guard {
    /// Does not touch the kernel yet.
    pub fn new(service_table: &str, pod_prefix: &str, socket: NftSocket) -> Self {
        Self {
            table: GuardTable::new(format!("{service_table}{TABLE_SUFFIX}"), socket),
            pod_prefix: pod_prefix.to_owned(),
            hosts: Arc::default(),
            tenants: None,
            attached: BTreeMap::new(),
            applied: None,
        }
    }

    pub fn set_hosts(&mut self, hosts: Arc<ClusterHosts>) -> Result<(), NetworkError> {
        self.hosts = hosts;
        self.sync()
    }

    pub fn update(&mut self, update: &PolicyUpdate) -> Result<(), NetworkError> {
        if update.is_full {
            if self.tenants.is_none() {
                self.inherit_tenants(update);
            }
            self.tenants = Some(BTreeMap::new());
        }
        let Some(tenants) = &mut self.tenants else { return Ok(()) };

        for (uid, isolation) in &update.pods {
            tenants.remove(uid);
            let Some(isolation) = isolation else { continue };

            tenants.extend(isolation.tenant.clone().map(|tenant| (uid.clone(), tenant)));
            if let Some(pod) = self.attached.get_mut(uid) {
                pod.tenant.clone_from(&isolation.tenant);
            }
        }

        self.sync()
    }

    /// Keeps the restrictions of the pods that an earlier process knew as tenants' pods, and that `update` lacks.
    fn inherit_tenants(&mut self, update: &PolicyUpdate) {
        let is_known = |uid: &str| update.pods.iter().any(|(known, _)| known == uid);

        for (uid, pod) in self.attached.iter_mut().filter(|(uid, _)| !is_known(uid)) {
            let was_tenant = self.table.restricts(&host_veth_name(&self.pod_prefix, uid)).unwrap_or_else(|error| {
                tracing::warn!(uid, %error, "cannot read whether a pod is a tenant's; restricting it as one");
                true
            });
            pod.tenant = was_tenant.then(|| UNKNOWN_TENANT.to_owned());
        }
    }

    pub fn attach(&mut self, uid: &str, ips: &[IpAddr]) -> Result<(), NetworkError> {
        let pod = self.attached.entry(uid.to_owned()).or_default();
        pod.ips = ips.to_vec();
        if let Some(tenant) = self.tenants.as_ref().and_then(|tenants| tenants.get(uid)) {
            pod.tenant = Some(tenant.clone());
        }

        self.sync()
    }

    /// Checks that the kernel enforces every limit on an attached pod that is about to start.
    pub fn require_limits(&mut self, uid: &str) -> Result<(), NetworkError> {
        if self.attached.get(uid).is_none_or(|pod| pod.tenant.is_none()) {
            return Ok(());
        }

        if self.table.probe_limits().map_err(|error| NetworkError::kernel("probe the limits of tenants", error))? {
            self.applied = None;
            self.sync()?;
        }

        Ok(self.table.limits().require()?)
    }

    pub fn detach(&mut self, uid: &str) -> Result<(), NetworkError> {
        self.attached.remove(uid);
        self.sync()
    }

    /// The addresses of tenants' pods, each with its namespace.
    pub fn tenant_addresses(&self) -> Vec<(IpAddr, String)> {
        let pods = self.attached.values().filter_map(|pod| Some((&pod.ips, pod.tenant.as_ref()?)));

        pods.flat_map(|(ips, tenant)| ips.iter().map(move |ip| (*ip, tenant.clone()))).collect()
    }

    /// Rebuilds the table if it `is_modified` by another process, has the wrong number of rules, or failed to build.
    pub fn verify(&mut self, is_modified: bool) -> Result<(), NetworkError> {
        if is_modified || !self.table.is_intact() {
            self.table.invalidate();
            self.applied = None;
        }

        self.sync()
    }

    pub fn teardown(&mut self) -> Result<(), NetworkError> {
        self.tenants = None;
        self.applied = None;
        self.attached.clear();

        IpFamily::BOTH.into_iter().try_for_each(|family| self.table.sync(family, &Desired::default()))
    }

    fn sync(&mut self) -> Result<(), NetworkError> {
        if self.tenants.is_none() {
            return Ok(());
        }

        let mut interfaces: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (uid, pod) in &self.attached {
            if let Some(tenant) = &pod.tenant {
                interfaces.entry(tenant.clone()).or_default().insert(host_veth_name(&self.pod_prefix, uid));
            }
        }

        let desired = Desired { hosts: Arc::clone(&self.hosts), pod_prefix: self.pod_prefix.clone(), interfaces };
        if self.applied.take().as_ref() != Some(&desired) {
            self.table.sync(IpFamily::V4, &desired)?;

            // Pods of an IPv4 cluster may have link-local IPv6 addresses, but its kernels need no IPv6 support.
            match self.table.sync(IpFamily::V6, &desired) {
                Err(error) if !self.hosts.ips.iter().any(IpAddr::is_ipv6) => {
                    tracing::warn!(%error, "link-local IPv6 traffic from pods is not filtered");
                }
                result => result?,
            }
        }
        self.applied = Some(desired);

        Ok(())
    }
}
