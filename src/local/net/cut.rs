//! Temporarily drops all traffic of an interface, with nftables.

use crate::net::netfilter::{CREATE, FAMILY_NETDEV, Message, NEW_CHAIN, NEW_TABLE, commit_in, nested, number, text};
use anyhow::Context;
use nix::ifaddrs::{InterfaceAddress, getifaddrs};
use rtnetlink::sys::Socket;
use std::net::IpAddr;

const TABLE: &str = "raftsman-chaos";
/// `NFT_TABLE_F_OWNER`: the kernel removes the table when its socket is closed.
const OWNED: u32 = 0x2;
/// `NF_NETDEV_INGRESS` and `NF_NETDEV_EGRESS`.
const HOOKS: [(&str, u32); 2] = [("ingress", 0), ("egress", 1)];
/// `NF_DROP` and `NF_ACCEPT`.
const DROP: u32 = 0;
const ACCEPT: u32 = 1;

/// Guard for a disconnected interface. Traffic resumes when it is dropped or its process dies for any reason, so no
/// machine stays disconnected.
pub struct Cut {
    _owner: Socket,
}

impl Cut {
    /// Disconnects the interface that has this address. Its routes and addresses remain, as when a cable is pulled.
    pub fn at(address: IpAddr) -> anyhow::Result<Self> {
        Self::with_policy(address, DROP)
    }

    /// Checks that the interface could be disconnected, without dropping any traffic.
    pub fn check_possible(address: IpAddr) -> anyhow::Result<()> {
        Self::with_policy(address, ACCEPT).map(drop)
    }

    fn with_policy(address: IpAddr, policy: u32) -> anyhow::Result<Self> {
        let interface = interface_of(address)?;
        let message =
            |kind, rest: &[Vec<u8>]| Message { kind, flags: CREATE, body: [text(1, TABLE), rest.concat()].concat() };
        let chains = HOOKS.map(|(name, hook)| {
            let hook = nested(4, &[number(1, hook), number(2, 0), text(3, &interface)]);
            message(NEW_CHAIN, &[text(3, name), hook, number(5, policy), text(7, "filter")])
        });
        let messages = [&[message(NEW_TABLE, &[number(2, OWNED)])][..], &chains].concat();
        let owner = commit_in(FAMILY_NETDEV, &messages).with_context(|| {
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
    let found = getifaddrs().context("list interfaces")?.find(has_address);
    Ok(found.with_context(|| format!("no interface of this machine has the address {address}"))?.interface_name)
}
