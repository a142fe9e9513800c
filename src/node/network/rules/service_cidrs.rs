//! Rejects packets for unallocated addresses of additional ServiceCIDRs, which would otherwise take the default route.
//!
//! The rules run after DNAT, so they do not match a packet that a Service has translated.

use crate::interface::IpFamily;
use crate::nft::{BaseChain, Expr, Hook, Op, Verdict};
use crate::rules::family_config::FamilyConfig;
use crate::rules::parts::{
    CT_STATE_INVALID, CT_STATE_NEW, RTN_LOCAL, Rule, ct_state, destination_in, destination_not_in,
    load_destination_type, number_is_not,
};
use ipnet::IpNet;

/// The chains for those of `cidrs` that are of the table's family. Without any, there are no chains.
pub fn ops(config: &FamilyConfig, cidrs: &[IpNet]) -> Vec<Op> {
    let of_family = cidrs.iter().filter(|cidr| IpFamily::of_cidr(**cidr) == config.family);
    let rules: Vec<Rule> = of_family.map(|cidr| reject_unallocated(config, *cidr)).collect();
    if rules.is_empty() {
        return Vec::new();
    }

    let mut ops = Vec::new();
    for (chain, hook) in [("service-cidrs-forward", Hook::Forward), ("service-cidrs-output", Hook::Output)] {
        let base = BaseChain { kind: "filter", hook, priority: 0 };
        ops.push(Op::AddChain { name: chain.to_owned(), base: Some(base) });
        ops.extend(rules.iter().map(|rule| Op::AddRule { chain: chain.to_owned(), exprs: rule.clone() }));
    }

    ops
}

fn reject_unallocated(config: &FamilyConfig, cidr: IpNet) -> Rule {
    [
        // Replies pass, and so does neighbour discovery, which is untracked.
        ct_state(CT_STATE_NEW | CT_STATE_INVALID),
        destination_in(cidr),
        // The configured range has its own rules, which exempt the DNS address.
        destination_not_in(config.service_cidr),
        vec![load_destination_type(), number_is_not(RTN_LOCAL)],
        vec![Expr::Verdict(Verdict::Goto("reject".to_owned()))],
    ]
    .concat()
}
