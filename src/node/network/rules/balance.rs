//! Load balancer chains: each picks one of N endpoints for a connection.

use crate::interface::IpFamily;
use crate::nft::{Expr, MetaKey, Op, Verdict, reg};
use crate::rules::family_config::FamilyConfig;
use crate::rules::layout::{BY_ADDRESS, BY_PORT, Maps};
use crate::rules::model::Balancer;
use crate::rules::parts::{
    Rule, address_registers, load_destination, load_port, load_source, mark_for_masquerade, source_not_in,
};

/// Builds a balancer's chain.
pub fn balancer_ops(balancer: &Balancer, config: &FamilyConfig) -> Vec<Op> {
    let chain = balancer.chain_name();
    let mut rules: Vec<Rule> = Vec::new();
    if balancer.mark {
        rules.push([source_not_in(config.cluster_cidr), mark_for_masquerade()].concat());
    }
    let registers = Registers::new(balancer, config.family);
    if let Some(seconds) = balancer.affinity {
        rules.extend(affinity_rules(balancer, &registers, seconds));
    }
    // Also the fallback when the affinity map is full.
    // The chosen slot may be replaced or removed during the lookup. The first slot exists as long as any does.
    for count in [balancer.count, 1] {
        let choose = registers.choose(&Balancer { count, ..*balancer }, registers.maps.endpoints, registers.endpoint);
        rules.push([registers.load_frontend(), choose, registers.dnat()].concat());
    }

    // A miss must not leave an untranslated connection behind.
    rules.push(vec![Expr::Counter, Expr::Verdict(Verdict::Drop)]);
    let mut ops = vec![Op::AddChain { name: chain.clone(), base: None }];
    ops.extend(rules.into_iter().map(|exprs| Op::AddRule { chain: chain.clone(), exprs }));
    ops
}

/// Register layout of a balancer's rules: the client, the frontend (address, protocol, port) and the endpoint's index
/// or ID are adjacent, so that every map key is contiguous; the endpoint follows. There are 16 registers, and an IPv6
/// address takes four.
struct Registers {
    family: IpFamily,
    maps: Maps,
    client: u32,
    /// First register of the frontend: its address or, for node ports, its protocol.
    frontend: u32,
    protocol: u32,
    index: u32,
    endpoint: u32,
}

impl Registers {
    fn new(balancer: &Balancer, family: IpFamily) -> Self {
        let address = address_registers(family);
        let protocol = 2 * address;
        let endpoint = match family {
            IpFamily::V4 => 6,
            IpFamily::V6 => protocol + 3,
        };
        let (maps, client, frontend) =
            if balancer.node_port { (BY_PORT, address, protocol) } else { (BY_ADDRESS, 0, address) };
        Self { family, maps, client, frontend, protocol, index: protocol + 2, endpoint }
    }

    fn load_frontend(&self) -> Rule {
        let address = (self.frontend < self.protocol).then(|| load_destination(self.family, self.frontend));
        address.into_iter().chain(load_port(self.protocol)).collect()
    }

    fn choose(&self, balancer: &Balancer, map: &str, to: u32) -> Rule {
        vec![
            Expr::Random { dreg: reg(self.index), modulus: balancer.count, offset: balancer.base_index() },
            Expr::MapValue { map: map.to_owned(), sreg: reg(self.frontend), dreg: reg(to) },
        ]
    }

    fn dnat(&self) -> Rule {
        let port = reg(self.endpoint + address_registers(self.family));
        vec![Expr::Dnat { family: self.family.into(), addr: reg(self.endpoint), port }]
    }
}

/// Session affinity: use the client's recorded endpoint if it still exists; otherwise pick another and record it.
fn affinity_rules(balancer: &Balancer, registers: &Registers, seconds: u32) -> [Rule; 2] {
    let maps = &registers.maps;
    let map = maps.affinity.to_owned();
    let key = reg(registers.client);
    let data = reg(registers.index);

    let remember = Expr::MapUpdate { map: map.clone(), key, data, timeout_ms: u64::from(seconds) * 1000 };
    // An update alone would keep the old endpoint.
    let forget = Expr::MapDelete { map: map.clone(), key, data };
    let lookup_pinned = vec![Expr::MapValue { map, sreg: key, dreg: data }];

    // The ID is passed through the packet mark because nft 1.0.6, which users list the table with, crashes on a lookup
    // whose key comes from another lookup. Other programs route and filter by the mark, so it is put back at once.
    // Meanwhile it is kept in the endpoint's register, which the lookup then overwrites.
    let saved_mark = reg(registers.endpoint);
    let endpoint = || {
        vec![
            Expr::Meta { dreg: saved_mark, key: MetaKey::Mark },
            Expr::MetaSet { sreg: data, key: MetaKey::Mark },
            Expr::Meta { dreg: data, key: MetaKey::Mark },
            Expr::MetaSet { sreg: saved_mark, key: MetaKey::Mark },
            Expr::MapValue { map: maps.pins.to_owned(), sreg: reg(registers.frontend), dreg: reg(registers.endpoint) },
        ]
    };

    let frontend = [vec![load_source(registers.family, registers.client)], registers.load_frontend()].concat();
    let choose = registers.choose(balancer, maps.choices, registers.index);
    let end = registers.dnat();

    [
        [frontend.clone(), lookup_pinned, endpoint(), vec![remember.clone()], end.clone()].concat(),
        [frontend, choose, endpoint(), vec![forget, remember], end].concat(),
    ]
}
