//! Errors of the node's data plane.
//!
//! Every message is complete. A cause is also a `source` only if the message ends with it: commands append each source
//! that the text so far does not end with, so advice after a source would make them print it twice.

mod blockage;
mod kernel;
mod peer;
mod resolver;

pub use blockage::{Blockage, DroppedTraffic};
pub use kernel::{KernelError, MissingFeature};
pub use peer::{BackendError, PathError, UnreachableNode};
pub use resolver::{ControlError, ResolverError};

use crate::interface::IpFamily;
use ipnet::IpNet;
use raftsman_config::BackendName;
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;

const SET_NODE_ADDRESS: &str = "set the node's address to one of this host's";

/// An error of the data plane. Every message names the interface, address, service or pod it is about.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    #[error(transparent)]
    Unsupported(#[from] MissingFeature),
    #[error("{operation}: {source}")]
    Kernel {
        /// The operation and its object.
        operation: String,
        source: KernelError,
    },
    #[error(transparent)]
    Resolver(#[from] ResolverError),
    #[error(transparent)]
    Blocked(Blockage),
    /// The errors of an operation that continues after each of them.
    #[error("{operation}: {}", join(.errors, "; "))]
    Several { operation: &'static str, errors: Vec<NetworkError> },

    /// The validation message for an inconsistent configuration.
    #[error("{0}")]
    Invalid(String),
    #[error("this version has no backend {0}: upgrade raftsman")]
    UnknownBackend(BackendName),
    #[error("the node has no address")]
    NoNodeAddress,

    #[error("the node's network is not configured yet")]
    NotConfigured,
    #[error("a Service update arrived before the node's network was configured")]
    ServicesBeforeConfiguration,
    #[error("an incremental Service update arrived before the first full one")]
    NoFullServiceUpdate,
    #[error("an incremental network policy update arrived before the first full one")]
    NoFullPolicyUpdate,

    #[error("this host has no interface lo; {}", SET_NODE_ADDRESS)]
    NoLoopback,
    #[error("this host has no address; {}", SET_NODE_ADDRESS)]
    NoUplink,
    #[error("this host has no interface with the node's address {0}; {advice}", advice = SET_NODE_ADDRESS)]
    NodeAddressNotAssigned(IpAddr),
    #[error("load or create this node's network key in {}: {source}", .path.display())]
    KeyFile { path: PathBuf, source: io::Error },
    #[error("interface {name}: it disappeared during creation")]
    InterfaceVanished { name: String },
    #[error(transparent)]
    UnreachableNode(UnreachableNode),
    /// The kernel rejected a route of the host-gw backend.
    #[error("{0}; host-gw needs the nodes on one link")]
    HostGwRoute(Box<NetworkError>),
    #[error("the DNS server {stub} is on this machine's loopback interface, and no IPv4 server behind it is known")]
    NoUpstreamDns { stub: Ipv4Addr },

    /// No address is left in the node's pod CIDR.
    #[error("no free address in {0}")]
    Exhausted(IpNet),
    #[error("pod {uid}: {} is the host's own network namespace", .path.display())]
    HostNamespace { uid: String, path: PathBuf },
    #[error("interface {name} of pod {uid}: it disappeared during creation; has the pod exited?")]
    PodInterfaceVanished { name: String, uid: String },
    #[error("the pod has no interface {0}")]
    NoPodInterface(&'static str),
    #[error("the pod has its own route to {0}: choose other peers")]
    PodRouteExists(IpNet),

    #[error("address {vip}: this host has no {family} address, so there is no interface to add it to")]
    NoAddressInFamily { vip: IpAddr, family: IpFamily },
    #[error("address {vip}: no interface has this host's address {host_ip}")]
    HostAddressNotAssigned { vip: IpAddr, host_ip: IpAddr },
}

impl NetworkError {
    pub(crate) fn kernel(operation: impl Into<String>, source: impl Into<KernelError>) -> Self {
        Self::Kernel { operation: operation.into(), source: source.into() }
    }

    /// Combines errors into one; `Ok` if there are none.
    pub(crate) fn combine(operation: &'static str, errors: Vec<Self>) -> Result<(), Self> {
        if errors.is_empty() { Ok(()) } else { Err(Self::Several { operation, errors }) }
    }
}

fn join<T: Display>(items: &[T], separator: &str) -> String {
    items.iter().map(T::to_string).collect::<Vec<_>>().join(separator)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nft::NftError;
    use raftsman_util::error::causes;

    #[test]
    fn message_ends_with_every_source() {
        let refused = || io::Error::from_raw_os_error(libc::EINVAL);
        let rejected = || NftError::Rejected { op: "add".to_owned(), errno: refused(), detail: Some("why".to_owned()) };

        for error in [
            NetworkError::kernel("commit", rejected()),
            NetworkError::kernel("open", KernelError::Tunnel(refused())),
            MissingFeature::Nftables(rejected()).into(),
            ResolverError::Listen { address: ([10, 96, 0, 10], 53).into(), cause: refused() }.into(),
            NetworkError::HostGwRoute(Box::new(NetworkError::kernel("add route", refused()))),
        ] {
            let message = error.to_string();

            assert!(message.contains(&refused().to_string()), "{message}");
            assert!(causes(&error).all(|cause| message.ends_with(&cause.to_string())), "{message}");
        }
    }

    #[test]
    fn combined_errors_keep_their_order() {
        let errors = vec![NetworkError::NoNodeAddress, NetworkError::NoPodInterface("eth0")];
        let combined = NetworkError::combine("teardown", errors).unwrap_err();

        assert_eq!(combined.to_string(), "teardown: the node has no address; the pod has no interface eth0");
        assert!(NetworkError::combine("teardown", Vec::new()).is_ok());
    }
}
