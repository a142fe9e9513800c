//! Failed requests to the kernel, and features that it lacks.

use crate::interface::IpFamily;
use crate::links::names::POD_INTERFACE;
use crate::nft::NftError;
use genetlink::GenetlinkError;
use netlink_packet_core::DecodeError;
use nix::errno::Errno;
use std::io;
use std::net::SocketAddr;
use tokio::task::JoinError;

/// Why an operation on the kernel's network state failed.
#[derive(Debug, thiserror::Error)]
pub enum KernelError {
    /// Also a netlink request that the kernel rejected.
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{}", .0.desc())]
    Errno(Errno),
    #[error(transparent)]
    Nftables(#[from] NftError),
    #[error("{0}")]
    RouteNetlink(Box<rtnetlink::Error>),
    #[error("{0}")]
    GenericNetlink(Box<GenetlinkError>),
    #[error("{0}")]
    NetlinkResponse(DecodeError),

    #[error("not permitted; run as root, or with CAP_NET_ADMIN")]
    NotPermitted,
    #[error("{0}; run as root, or with CAP_NET_ADMIN")]
    Subscription(io::Error),
    #[error("{0}; the kernel needs CONFIG_TUN, and the port must be free")]
    Tunnel(io::Error),
    #[error("bind {address} for probes: {source}")]
    ProbeSocket { address: SocketAddr, source: io::Error },
    #[error("an interface of that name, or {} in the pod's network namespace, exists already", POD_INTERFACE)]
    InterfaceExists,
    #[error("the interface disappeared")]
    InterfaceVanished,
    #[error("no address")]
    NoAddress,

    /// The blocking task that made the request panicked or was cancelled.
    #[error(transparent)]
    Task(#[from] JoinError),
    /// The same for a thread in another network namespace.
    #[error("the thread ended early")]
    ThreadEnded,
}

impl From<rtnetlink::Error> for KernelError {
    fn from(error: rtnetlink::Error) -> Self {
        match error {
            rtnetlink::Error::NetlinkError(message) => Self::Io(message.to_io()),
            other => Self::RouteNetlink(Box::new(other)),
        }
    }
}

const USE_TUNNEL: &str = "set network.backend to tunnel, which does not need it";

/// The kernel lacks a required feature. The message says how to get it.
#[derive(Debug, thiserror::Error)]
pub enum MissingFeature {
    #[error("this kernel has no netfilter netlink: boot a kernel with CONFIG_NETFILTER_NETLINK, and run as root ({0})")]
    NetfilterNetlink(io::Error),
    #[error("this kernel has no nf_tables: {}", load_modules("nf_tables and nfnetlink", .0))]
    Nftables(NftError),
    /// An expression that the Service rules use.
    #[error("this kernel has no complete nf_tables: {}", load_modules(expression_modules(*.family), .cause))]
    NftablesExpression { family: IpFamily, cause: NftError },
    #[error(
        "this kernel cannot limit a tenant's connections: install {modules}, or boot a kernel that has these modules"
    )]
    TenantLimits { modules: String },
    #[error("this kernel has no veth interfaces: load the module veth, or boot a kernel with CONFIG_VETH")]
    Veth,
    #[error("this kernel has no VXLAN: load the module vxlan, or {}", USE_TUNNEL)]
    Vxlan,
    #[error("this kernel has no WireGuard: load the module wireguard, or {}", USE_TUNNEL)]
    Wireguard,
    #[error("this kernel has no usable TUN device: delay and bandwidth faults need /dev/net/tun ({0})")]
    FaultDevice(io::Error),
}

fn load_modules(modules: &str, cause: &NftError) -> String {
    format!("load the kernel modules {modules}, or boot a kernel that has them ({cause})")
}

fn expression_modules(family: IpFamily) -> &'static str {
    match family {
        IpFamily::V4 => "nft_nat, nft_masq, nft_fib_ipv4, nft_numgen, nft_reject_ipv4 and nft_ct",
        IpFamily::V6 => "nft_nat, nft_masq, nft_fib_ipv6, nft_numgen, nft_reject_ipv6 and nft_ct",
    }
}
