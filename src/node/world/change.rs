//! What a message of the masters touched.

use std::net::IpAddr;

/// Namespace (empty where there is none) and name.
pub type Name = (String, String);

/// What is touched by one message.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    /// A pod.
    Pod(Name),
    /// A Secret.
    Secret(Name),
    /// A ConfigMap.
    ConfigMap(Name),
    /// A ClusterTrustBundle.
    Trust,
    /// A service or one of its endpoint slices.
    Service(Name),
    /// A claim of devices; or one of a volume, the volume that is bound to it, or how that is attached.
    Claim(Name),
    /// A PersistentVolume, which may carry an order to recycle it or to delete its directory.
    Volume(String),
    /// A driver of volumes or devices has come to this node or has gone, or what it needs is another thing now.
    Driver(String),
    /// A node.
    Node(String),
    /// An address of a load balancer has another carrier.
    Address(IpAddr),
    /// A node's machine does not answer any more, or does again.
    Silence,
    /// How nodes reach each other's pods.
    Backend,
    /// A network policy, or addresses that one is about.
    Policies,
}
