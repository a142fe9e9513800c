//! The [`Network`] trait: the node agent's interface to the data plane.

use crate::interface::{
    ClusterHosts, HostPort, NetworkError, NodeNetwork, PeerUpdate, PodInterface, PolicyUpdate, RemoteClusters,
    RemoteHealth, ServiceUpdate,
};
use ipnet::IpNet;
use raftsman_api::backend::{Backend, Reachability};
use std::net::IpAddr;
use tokio::sync::watch;

/// The addresses of an attached pod, in the node's family order.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodAddresses {
    pub uid: String,
    pub ips: Vec<IpAddr>,
}

/// A node's data plane. Each call takes the complete desired state of its part and applies only the difference. After a
/// process restart, the first call of each method adopts the state in the kernel.
#[async_trait::async_trait]
pub trait Network: Send + Sync + 'static {
    /// Sets up forwarding, base chains, masquerading and the DNS address. Call it first, and again when the
    /// configuration changes.
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError>;

    /// Protects the hosts from pods, and their traffic from this node's rules, including those of an earlier process.
    /// Call it before [`Network::configure`], and on every change.
    async fn set_hosts(&self, hosts: &ClusterHosts) -> Result<(), NetworkError>;

    /// Selects the backend for pod traffic between nodes; the default is host-gw. Previous backends stay up until no
    /// node needs them. [`Network::reach`] reports what this host cannot support.
    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError>;

    /// Returns what other nodes need in order to reach this node's pods.
    async fn reach(&self) -> Reachability;

    /// Whether the test passes.
    async fn test_path(&self, test: super::PathTest) -> bool;

    /// Programs the routes to the other nodes' pods. Send a full update first and after any error, incremental updates
    /// otherwise.
    async fn set_peers(&self, peers: PeerUpdate) -> Result<(), NetworkError>;

    /// Programs the tunnel and routes to the other clusters of a federation. Without any, there is no tunnel. Returns a
    /// message for each cluster that is left out, wholly or in part.
    async fn set_remote_clusters(&self, remote: &RemoteClusters) -> Result<Vec<String>, NetworkError>;

    /// Watches which pods of those clusters this node can reach.
    fn remote_health(&self) -> watch::Receiver<RemoteHealth>;

    /// Creates the pod's interface with one address per IP family, and returns the addresses in the node's family
    /// order. Idempotent per UID.
    async fn attach(&self, pod: &PodInterface) -> Result<Vec<IpAddr>, NetworkError>;

    /// Removes the pod's interface and releases its addresses. Succeeds for unknown pods.
    async fn detach(&self, uid: &str) -> Result<(), NetworkError>;

    /// Lists the attached pods, for cleaning up after an earlier process.
    async fn attached(&self) -> Result<Vec<PodAddresses>, NetworkError>;

    /// Programs Service addresses, node ports and DNS records. Send a full update first and after any error,
    /// incremental updates otherwise.
    async fn set_services(&self, services: ServiceUpdate) -> Result<(), NetworkError>;

    /// Rejects new connections to unallocated addresses in `cidrs`, as in the configured service CIDR. The ranges must
    /// contain no pod and no other host. Call it before the first [`Network::set_services`], so that the rules of an
    /// earlier process are not interrupted.
    async fn set_service_cidrs(&self, cidrs: &[IpNet]) -> Result<(), NetworkError>;

    /// Programs host ports. Call it before the first [`Network::set_services`], so that the mappings of an earlier
    /// process are not interrupted.
    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError>;

    /// Programs NetworkPolicies. Send a full update first and after any error, incremental updates otherwise. Until the
    /// first call, the policies of an earlier process stay in force. A pod whose isolation is known when it is attached
    /// is isolated before its first packet.
    async fn set_policies(&self, policies: PolicyUpdate) -> Result<(), NetworkError>;

    /// Compares the kernel's state with the desired state and restores what another process removed. Intact state is
    /// not touched.
    async fn verify(&self) -> Result<(), NetworkError>;

    /// Waits until another process may have damaged raftsman's routes, links, addresses or tables; the caller should
    /// then run [`Network::verify`]. A change made between calls is remembered. Cancel safe.
    async fn changed_externally(&self);

    /// Like [`Network::changed_externally`], for the rules of other programs and [`Network::ensure_forwarding`].
    async fn firewall_changed(&self);

    /// Checks that the host firewall passes pod-to-pod and DNS traffic, and opens it where raftsman is responsible for
    /// that. Cheap while nothing changes.
    ///
    /// # Errors
    /// `Blocked`, naming the firewall that drops the packets and the remedy.
    async fn ensure_forwarding(&self) -> Result<(), NetworkError>;

    /// Returns the DNS resolver's metrics in the Prometheus text format.
    async fn dns_metrics(&self) -> Result<String, NetworkError>;

    /// Removes all of raftsman's network state from this host.
    async fn teardown(&self) -> Result<(), NetworkError>;
}
