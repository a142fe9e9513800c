//! Change notifications from the object cache.

use std::net::IpAddr;

/// Namespace (empty if cluster-scoped) and name.
pub type Name = (String, String);

/// The cached data that one message from the masters affected.
#[derive(Debug, Clone, PartialEq)]
pub enum Change {
    Pod(Name),
    Secret(Name),
    ConfigMap(Name),
    TrustBundle,
    /// A Service or one of its EndpointSlices.
    Service(Name),
    ServiceCidrs,
    /// A ResourceClaim; or a PersistentVolumeClaim, its bound volume, or that volume's attachment.
    Claim(Name),
    /// A PersistentVolume, which may carry an order to recycle it or to delete its directory.
    Volume(String),
    /// A CSI or device driver registered or deregistered, or its CSIDriver object changed.
    Driver(String),
    Node(String),
    /// The announcer of a load balancer address changed.
    Address(IpAddr),
    /// A node became unresponsive or recovered.
    Responsiveness(String),
    /// The pod network backend, a master's addresses, or the pod network of another cluster of the federation.
    Backend,
    /// A network policy, or an address set that one refers to.
    Policies,
}
