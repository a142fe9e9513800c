//! Temporarily drops all traffic of an interface, with nftables.

use anyhow::Context;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use raftsman_network::nft::{ChainPolicy, Family, FilterHook, NftSocket, Op};
use std::net::IpAddr;

const TABLE: &str = "raftsman-chaos";

/// Guard for a disconnected interface. Traffic resumes when it is dropped or its process dies for any reason, so no
/// machine stays disconnected.
pub struct Cut {
    _owner: NftSocket,
}

impl Cut {
    /// Disconnects the interface that has this address. Its routes and addresses remain, as when a cable is pulled.
    pub fn at(address: IpAddr) -> anyhow::Result<Self> {
        Self::with_policy(address, ChainPolicy::Drop)
    }

    /// Checks that the interface could be disconnected, without dropping any traffic.
    pub fn check_possible(address: IpAddr) -> anyhow::Result<()> {
        Self::with_policy(address, ChainPolicy::Accept).map(drop)
    }

    fn with_policy(address: IpAddr, policy: ChainPolicy) -> anyhow::Result<Self> {
        let interface = interface_of(address)?;
        let chain = |name: &str, hook| Op::AddFilterChain { name: name.to_owned(), hook, policy };
        let ops = [
            Op::AddOwnedTable,
            chain("ingress", FilterHook::Ingress(interface.clone())),
            chain("egress", FilterHook::Egress(interface.clone())),
        ];

        let mut owner = NftSocket::open().context("open a netfilter socket")?;
        owner.commit(Family::Netdev, TABLE, &ops).with_context(|| {
            format!("failed to disconnect interface {interface}: this requires root, Linux 5.16 or newer, and no other fault in progress")
        })?;

        Ok(Self { _owner: owner })
    }
}

fn interface_of(address: IpAddr) -> anyhow::Result<String> {
    let has_address = |interface: &InterfaceAddress| {
        let Some(own) = interface.address else { return false };
        let v4 = own.as_sockaddr_in().map(|own| IpAddr::V4(own.ip()));
        v4.or_else(|| own.as_sockaddr_in6().map(|own| IpAddr::V6(own.ip()))) == Some(address)
    };

    let owner = getifaddrs().context("list interfaces")?.find(has_address);
    Ok(owner.with_context(|| format!("no interface of this machine has the address {address}"))?.interface_name)
}
