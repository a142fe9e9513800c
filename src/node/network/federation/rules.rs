//! The nftables table that confines the tunnel to other clusters. It exists only while the tunnel does.

use super::{DEVICE, PROBE_PORT};
use crate::interface::{IpFamily, NetworkError, Protocol, octets};
use crate::nft::{BaseChain, DataType, Expr, Hook, NftError, NftSocket, Op, Set, SetKind, Verdict, reg};
use crate::policy::{block_ranges, interval_elements, merge};
use crate::rules::parts::{
    RTN_LOCAL, Rule, accept_established, arrives_on, destination_not_in, does_not_leave_on, leaves_on,
    load_destination, load_destination_type, load_port, load_source, number_is, number_is_not, source_in,
};
use crate::rules::{FamilyConfig, protocol_number};
use ipnet::IpNet;
use std::collections::{BTreeMap, BTreeSet};

/// Appended to the name of the Service table.
pub const TABLE_SUFFIX: &str = "-federation-tunnel";
/// The set of the other clusters' pod CIDRs.
const REMOTE_PODS: &str = "remote-pods";
/// The chain for packets that arrive through the tunnel.
const INBOUND: &str = "inbound";
/// After connection tracking and before destination NAT.
const PREROUTING_PRIORITY: i32 = -150;
/// Before the Service table's masquerading: the first source NAT of a connection is final.
const SOURCE_NAT_PRIORITY: i32 = 99;
/// `IPS_DST_NAT`.
const CT_STATUS_DNAT: u32 = 1 << 5;

/// The tables of both IP families. Blocking.
pub struct TunnelRules {
    name: String,
    /// Name prefix of pod interfaces.
    pod_prefix: String,
    socket: NftSocket,
    /// The transactions that built the kernel's tables.
    installed: BTreeMap<IpFamily, Vec<Op>>,
}

impl TunnelRules {
    /// Does not touch the kernel yet.
    pub fn new(service_table: &str, pod_prefix: &str, socket: NftSocket) -> Self {
        let name = format!("{service_table}{TABLE_SUFFIX}");
        Self { name, pod_prefix: pod_prefix.to_owned(), socket, installed: BTreeMap::new() }
    }

    /// Makes the next [`Self::sync`] rebuild the tables.
    pub fn invalidate(&mut self) {
        self.installed.clear();
    }

    /// Installs or repairs the tables of `families`, and deletes those of the others.
    pub fn sync(&mut self, families: &[FamilyConfig], remote_cidrs: &BTreeSet<IpNet>) -> Result<(), NetworkError> {
        for family in IpFamily::BOTH {
            let result = match families.iter().find(|config| config.family == family) {
                Some(config) => self.install(family, table_ops(config, &self.pod_prefix, remote_cidrs)),
                None => self.delete(family),
            };
            result.map_err(|error| NetworkError::kernel(format!("nf_tables table {}", self.name), error))?;
        }
        Ok(())
    }

    fn install(&mut self, family: IpFamily, ops: Vec<Op>) -> Result<(), NftError> {
        let rule_count = ops.iter().filter(|op| matches!(op, Op::AddRule { .. })).count();
        let is_intact = self.installed.remove(&family).as_ref() == Some(&ops)
            && self.socket.count_rules(family.into(), &self.name)? == rule_count;
        if !is_intact {
            self.socket.commit(family.into(), &self.name, &ops)?;
        }
        self.installed.insert(family, ops);
        Ok(())
    }

    fn delete(&mut self, family: IpFamily) -> Result<(), NftError> {
        self.installed.remove(&family);
        // The lookup fails on a kernel without this family, which has no such table either.
        match self.socket.has_table(family.into(), &self.name) {
            Ok(true) => self.socket.commit(family.into(), &self.name, &[Op::DeleteTable]),
            Ok(false) | Err(_) => Ok(()),
        }
    }
}

/// One transaction that replaces the table.
fn table_ops(config: &FamilyConfig, pod_prefix: &str, remote_cidrs: &BTreeSet<IpNet>) -> Vec<Op> {
    let family = config.family;
    let ranges = merge(remote_cidrs.iter().flat_map(|cidr| block_ranges(*cidr, &[], family)).collect());
    let elements = interval_elements(&ranges, usize::from(family.bits()) / 8);
    let set = Set { name: REMOTE_PODS.into(), key: vec![DataType::address(family)], kind: SetKind::Intervals };

    let mut ops = vec![Op::AddTable, Op::DeleteTable, Op::AddTable, Op::AddSet(set)];
    ops.extend((!elements.is_empty()).then(|| Op::AddElements { set: REMOTE_PODS.into(), elements }));

    let base = |kind, hook, priority| Some(BaseChain { kind, hook, priority });
    for (name, base, rules) in [
        (INBOUND, None, inbound(config)),
        ("filter-prerouting", base("filter", Hook::Prerouting, PREROUTING_PRIORITY), prerouting(family)),
        ("filter-forward", base("filter", Hook::Forward, 0), forward(config, pod_prefix)),
        ("filter-postrouting", base("filter", Hook::Postrouting, 0), vec![drop_unencrypted(family)]),
        ("nat-postrouting", base("nat", Hook::Postrouting, SOURCE_NAT_PRIORITY), source_nat(config)),
    ] {
        ops.push(Op::AddChain { name: name.to_owned(), base });
        ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: name.to_owned(), exprs }));
    }

    ops
}

fn prerouting(family: IpFamily) -> Vec<Rule> {
    vec![
        [arrives_on(DEVICE), vec![Expr::Verdict(Verdict::Goto(INBOUND.to_owned()))]].concat(),
        // NetworkPolicies trust a remote pod's address, so it must not arrive unauthenticated.
        [is_remote(load_source(family, 0)), deny()].concat(),
    ]
}

/// Other clusters reach this node's pods and its prober: no other server of the host, node port or network.
fn inbound(config: &FamilyConfig) -> Vec<Rule> {
    let is_probe = vec![
        Expr::Cmp { sreg: reg(0), equal: true, data: vec![protocol_number(Protocol::Udp)] },
        Expr::Cmp { sreg: reg(1), equal: true, data: PROBE_PORT.to_be_bytes().to_vec() },
    ];
    vec![
        [destination_not_in(config.pod_cidr), deny()].concat(),
        accept_established(),
        [load_port(0), is_probe, accept()].concat(),
        [vec![load_destination_type(), number_is(RTN_LOCAL)], deny()].concat(),
    ]
}

fn forward(config: &FamilyConfig, pod_prefix: &str) -> Vec<Rule> {
    let from_tunnel = || arrives_on(DEVICE);
    let to_tunnel = || leaves_on(DEVICE);

    vec![
        accept_established(),
        // An unused pod address would follow the host's default route.
        [from_tunnel(), does_not_leave_on(pod_prefix), deny()].concat(),
        // Masquerading for a Service or host port would hide the source from NetworkPolicies.
        [from_tunnel(), is_translated(), deny()].concat(),
        [to_tunnel(), arrives_on(pod_prefix), accept()].concat(),
        // Other hosts enter the tunnel only as clients of a Service, and never with the address of a pod.
        [to_tunnel(), source_in(config.pod_cidr), deny()].concat(),
        [to_tunnel(), is_translated(), accept()].concat(),
        [to_tunnel(), deny()].concat(),
    ]
}

/// Applies while a route is missing, or the tunnel cannot be opened.
fn drop_unencrypted(family: IpFamily) -> Rule {
    [is_remote(load_destination(family, 0)), does_not_leave_on(DEVICE), deny()].concat()
}

/// Other clusters accept only this node's pod CIDR as a source. Pods keep their addresses.
fn source_nat(config: &FamilyConfig) -> Vec<Rule> {
    let family = config.family.into();
    let keep_source = vec![load_source(config.family, 0), Expr::SnatKeepingPort { family, addr: reg(0) }];
    let tunnel_address = Expr::Immediate { dreg: reg(0), data: octets(config.pod_cidr.network()) };
    vec![
        [leaves_on(DEVICE), source_in(config.pod_cidr), keep_source].concat(),
        [leaves_on(DEVICE), vec![tunnel_address, Expr::Snat { family, addr: reg(0) }]].concat(),
    ]
}

fn is_remote(load_address: Expr) -> Rule {
    vec![load_address, Expr::InSet { set: REMOTE_PODS.to_owned(), sreg: reg(0) }]
}

/// Matches if the connection's destination was rewritten. A packet that is not tracked does not match.
fn is_translated() -> Rule {
    let mask = CT_STATUS_DNAT.to_ne_bytes().to_vec();
    vec![
        Expr::CtStatus { dreg: reg(0) },
        Expr::Bitwise { sreg: reg(0), dreg: reg(0), mask, xor: vec![0; 4] },
        number_is_not(0),
    ]
}

fn accept() -> Rule {
    vec![Expr::Verdict(Verdict::Accept)]
}

fn deny() -> Rule {
    vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]
}
