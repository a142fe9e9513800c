//! Serves port 53 of the DNS address from another port, which leaves 53 free for the host's own name server.
//!
//! A listener on one address excludes a listener on all addresses, such as dnsmasq's or that of a `hostNetwork` pod. The
//! port is therefore rewritten just before a query reaches its socket, and again as soon as the response leaves it.
//! Destination NAT would show the other port to the host's firewall, which admits only 53, and its conntrack entries would
//! keep clients with long-lived sockets on a closed port after an upgrade or a rollback.
//!
//! The table is [owned](crate::policy::OwnedTables), so it outlasts a reload of the firewall and a stop of the agent.
//! It would also outlast the start of 0.2.0, which listens on port 53, so agents use it only once no rollback is possible.

use crate::dns::resolver::PORT;
use crate::interface::{IpFamily, Protocol, octets};
use crate::nft::{BaseChain, Checksum, Expr, Header, Hook, MetaKey, Op, reg};
use crate::rules::parts::{Rule, destination_is, equals, load_source};
use crate::rules::protocol_number;
use std::net::IpAddr;

/// The port of the DNS address on which the resolver listens.
pub const LISTEN_PORT: u16 = 10053;

/// Offsets in a TCP or UDP header.
const SOURCE_PORT: u32 = 0;
const DESTINATION_PORT: u32 = 2;

/// After all firewalls. Only conntrack's confirmation follows, which uses the ports that it saw earlier.
const INPUT_PRIORITY: i32 = i32::MAX - 1;
/// Before connection tracking and all firewalls.
const OUTPUT_PRIORITY: i32 = -500;

/// The transaction that replaces the table.
pub fn table(address: IpAddr) -> Vec<Op> {
    let source_is = vec![load_source(IpFamily::of(address), 0), equals(octets(address))];
    let chains = [
        ("input", Hook::Input, INPUT_PRIORITY, rewrite(&destination_is(address), DESTINATION_PORT, PORT, LISTEN_PORT)),
        ("output", Hook::Output, OUTPUT_PRIORITY, rewrite(&source_is, SOURCE_PORT, LISTEN_PORT, PORT)),
    ];

    // Adding first lets the deletion succeed when there is no table.
    let mut ops = vec![Op::AddTable, Op::DeleteTable, Op::AddTable];
    for (name, hook, priority, rules) in chains {
        ops.push(Op::AddChain { name: name.to_owned(), base: Some(BaseChain { kind: "filter", hook, priority }) });
        ops.extend(rules.map(|exprs| Op::AddRule { chain: name.to_owned(), exprs }));
    }

    ops
}

fn rewrite(address_matches: &[Expr], offset: u32, from: u16, to: u16) -> [Rule; 2] {
    [(Protocol::Udp, Checksum::Udp), (Protocol::Tcp, Checksum::Tcp)].map(|(protocol, checksum)| {
        let mut rule = address_matches.to_vec();
        rule.extend([
            Expr::Meta { dreg: reg(0), key: MetaKey::L4Proto },
            equals(vec![protocol_number(protocol)]),
            Expr::Payload { dreg: reg(0), header: Header::Transport, offset, len: 2 },
            equals(from.to_be_bytes().to_vec()),
            Expr::Immediate { dreg: reg(0), data: to.to_be_bytes().to_vec() },
            Expr::PortSet { sreg: reg(0), offset, checksum },
        ]);
        rule
    })
}
