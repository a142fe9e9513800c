//! Stub resolver redirection: DNS for a network namespace that shares the host's `/etc/resolv.conf` but not its
//! loopback interface.
//!
//! With systemd-resolved that file names 127.0.0.53, where nothing listens in another namespace. nftables redirects
//! queries for that address to the stub's upstream server, so every resolver library works unchanged and no mount
//! namespace is needed.

use crate::interface::{IpFamily, KernelError, NetworkError};
use crate::links::sysctl;
use crate::nft::{BaseChain, Expr, Family, Header, Hook, MetaKey, NftSocket, Op, Verdict, reg};
use crate::rules::parts::{
    Rule, accept_established, destination_in, destination_is, destination_not_in, differs_from, equals, loopback,
    source_in,
};
use std::net::{IpAddr, Ipv4Addr};

const TABLE: &str = "raftsman-stub-resolver";
const DNS_PORT: [u8; 2] = 53_u16.to_be_bytes();

/// Redirects the calling thread's network namespace from the loopback server of `resolv_conf` to the first IPv4 server of
/// `upstream_conf` (both in the format of resolv.conf). Does nothing if `resolv_conf` does not begin with a loopback server.
///
/// # Errors
/// `upstream_conf` names no usable server, or the kernel refuses.
pub fn redirect_stub_resolver(resolv_conf: &str, upstream_conf: &str) -> Result<(), NetworkError> {
    let Some(stub) = nameservers(resolv_conf).next().filter(Ipv4Addr::is_loopback) else { return Ok(()) };
    let mut servers = nameservers(resolv_conf).chain(nameservers(upstream_conf));
    let upstream = servers.find(|server| !server.is_loopback()).ok_or(NetworkError::NoUpstreamDns { stub })?;

    let failed = |error: KernelError| NetworkError::kernel(format!("redirect DNS from {stub} to {upstream}"), error);
    let mut socket = NftSocket::open().map_err(|error| failed(error.into()))?;
    socket.commit(Family::Ip, TABLE, &table(stub, upstream)).map_err(|error| failed(error.into()))?;

    // Queries have a loopback source until they are masqueraded, which is after routing.
    sysctl::set("net/ipv4/conf/all/route_localnet", "1")
}

fn nameservers(text: &str) -> impl Iterator<Item = Ipv4Addr> {
    text.lines()
        .filter_map(|line| line.trim_start().strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok())
}

fn table(stub: Ipv4Addr, upstream: Ipv4Addr) -> Vec<Op> {
    let redirect = |protocol: i32| -> Rule {
        let rest = vec![
            Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto },
            equals(vec![protocol as u8]),
            Expr::Payload { dreg: reg(0), header: Header::Transport, offset: 2, len: 2 },
            equals(DNS_PORT.to_vec()),
            Expr::Immediate { dreg: reg(0), data: upstream.octets().to_vec() },
            Expr::Immediate { dreg: reg(1), data: DNS_PORT.to_vec() },
            Expr::Dnat { family: Family::Ip, addr: reg(0), port: reg(1) },
        ];
        [destination_is(IpAddr::V4(stub)), rest].concat()
    };

    let local = loopback(IpFamily::V4);
    let masquerade = [source_in(local), destination_not_in(local), vec![Expr::Masquerade]].concat();

    // `route_localnet` would otherwise open loopback-only services to neighbours and pods.
    let drop_remote = |address: Rule| {
        let remote = vec![Expr::Meta { dreg: reg(0), key: MetaKey::InName }, differs_from(b"lo\0".to_vec())];
        [address, remote, vec![Expr::Verdict(Verdict::Drop)]].concat()
    };
    let input = vec![accept_established(), drop_remote(destination_in(local)), drop_remote(source_in(local))];

    let chains = [
        ("output", "nat", Hook::Output, -100, vec![redirect(libc::IPPROTO_UDP), redirect(libc::IPPROTO_TCP)]),
        ("postrouting", "nat", Hook::Postrouting, 100, vec![masquerade]),
        ("input", "filter", Hook::Input, 0, input),
    ];

    // Adding first lets the deletion succeed when there is no table.
    let mut ops = vec![Op::AddTable, Op::DeleteTable, Op::AddTable];
    for (name, kind, hook, priority, rules) in chains {
        ops.push(Op::AddChain { name: name.to_owned(), base: Some(BaseChain { kind, hook, priority }) });
        ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: name.to_owned(), exprs }));
    }

    ops
}
