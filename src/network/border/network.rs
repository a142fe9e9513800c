//! The trait that the agent plans against.

use crate::border::{HostPort, NetworkError, NodeNetwork, PeerNode, PodInterface, Policies, Services};
use raftsman_api::backend::{Backend, Reach};
use std::net::IpAddr;

/// One machine's network. A call takes the whole desired value of its part and changes only what differs; after a restart of
/// the process the first call of each adopts what is in the kernel.
#[async_trait::async_trait]
pub trait Network: Send + Sync + 'static {
    /// Forwarding, base chains, masquerade, the resolver's address. Before everything else; again when it changed.
    async fn configure(&self, node: &NodeNetwork) -> Result<(), NetworkError>;

    /// By which backend nodes are to reach each other's pods; host-gw until this is said. Others that were in use go on until no
    /// node needs them. What a machine cannot do is in its [`Network::reach`].
    async fn set_backend(&self, backend: &Backend) -> Result<(), NetworkError>;

    /// What the other nodes must know of this one.
    async fn reach(&self) -> Reach;

    /// Ways to the other nodes' pods.
    async fn set_peers(&self, peers: &[PeerNode]) -> Result<(), NetworkError>;

    /// Gives the pod its interface and an address of each of the node's families, and returns them in the node's order. Idempotent
    /// by uid.
    async fn attach(&self, pod: &PodInterface) -> Result<Vec<IpAddr>, NetworkError>;

    /// Takes the interface and the addresses back. Unknown pods are fine.
    async fn detach(&self, uid: &str) -> Result<(), NetworkError>;

    /// The uids whose interfaces exist, for cleaning what an earlier run left.
    async fn attached(&self) -> Result<Vec<(String, Vec<IpAddr>)>, NetworkError>;

    /// Service addresses, node ports and DNS records: all of them first, then what changes. After an error, all again.
    async fn set_services(&self, services: Services) -> Result<(), NetworkError>;

    /// Ports of this machine that lead to its pods. Before the first [`Network::set_services`], so that those which an
    /// earlier process left are not lost for a moment.
    async fn set_host_ports(&self, ports: &[HostPort]) -> Result<(), NetworkError>;

    /// What network policies ask of this machine's pods: all of it first, then what changes. After an error, all again. Before
    /// the first time, what an earlier process was told stays in force. A pod whose isolation is known when it is attached is
    /// isolated before its first packet.
    async fn set_policies(&self, policies: Policies) -> Result<(), NetworkError>;

    /// Looks at what the kernel has of all that, and puts back what somebody else took away. What is whole stays untouched.
    async fn verify(&self) -> Result<(), NetworkError>;

    /// Waits until another program may have changed routes, links, addresses or firewall rules: [`Network::verify`] and
    /// [`Network::forwards`] are then due. A change made while nobody waits is remembered. Cancel safe.
    async fn changed_externally(&self);

    /// Whether packets get through this host from pod to pod and to the resolver; has them let through where that is for us to do. Not for every
    /// packet: costs little while nothing changes.
    ///
    /// # Errors
    /// `Blocked`, with who drops them and what to do.
    async fn forwards(&self) -> Result<(), NetworkError>;

    /// What this machine's resolver has counted, as Prometheus reads it.
    async fn name_figures(&self) -> Result<String, NetworkError>;

    /// Takes everything of ours off this machine's network.
    async fn teardown(&self) -> Result<(), NetworkError>;
}
