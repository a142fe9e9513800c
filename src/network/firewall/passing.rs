//! What is let through.

use crate::border::IpFamily;
use crate::nft::{Expr, MetaKey, Verdict, reg};
use crate::rules::parts::{Rule, destination_in, source_in};
use ipnet::IpNet;

/// Longest name of an interface, its zero counted.
const IFNAMSIZ: usize = 16;

/// Packets that are to pass.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Passing {
    /// From these addresses.
    From(IpNet),
    /// To these addresses.
    To(IpNet),
    /// That come in by this interface.
    In(String),
    /// That leave by this interface.
    Out(String),
    /// From the first range to the second.
    Between(IpNet, IpNet),
}

impl Passing {
    /// Whether there are such packets in this family.
    pub(super) fn is_of(&self, family: IpFamily) -> bool {
        match self {
            Self::From(net) | Self::To(net) | Self::Between(net, _) => IpFamily::of_range(*net) == family,
            Self::In(_) | Self::Out(_) => true,
        }
    }

    pub(super) fn rule(&self) -> Rule {
        let by = |key, name: &str| {
            let mut data = name.as_bytes().to_vec();
            data.resize(IFNAMSIZ, 0);
            vec![Expr::Meta { dreg: reg(0), key }, Expr::Cmp { sreg: reg(0), equal: true, data }]
        };
        let which = match self {
            Self::From(net) => source_in(*net, true),
            Self::To(net) => destination_in(*net, true),
            Self::Between(from, to) => [source_in(*from, true), destination_in(*to, true)].concat(),
            Self::In(name) => by(MetaKey::InName, name),
            Self::Out(name) => by(MetaKey::OutName, name),
        };
        [which, vec![Expr::Counter, Expr::Verdict(Verdict::Accept)]].concat()
    }
}
