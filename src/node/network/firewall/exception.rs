//! Accept rules that are inserted into the host firewall.

use crate::interface::IpFamily;
use crate::nft::{Expr, MetaKey, Verdict, reg};
use crate::rules::parts::{Rule, destination_in, source_in};
use ipnet::IpNet;

/// Maximum length of an interface name, including the terminating NUL.
const IFNAMSIZ: usize = 16;

/// Traffic that the host firewall must accept.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FirewallException {
    /// From these addresses.
    From(IpNet),
    /// To these addresses.
    To(IpNet),
    /// Entering through this interface.
    In(String),
    /// Leaving through this interface.
    Out(String),
    /// From the first range to the second.
    Between(IpNet, IpNet),
}

impl FirewallException {
    /// Whether the exception applies to this IP family.
    pub(super) fn applies_to(&self, family: IpFamily) -> bool {
        match self {
            Self::From(net) | Self::To(net) | Self::Between(net, _) => IpFamily::of_cidr(*net) == family,
            Self::In(_) | Self::Out(_) => true,
        }
    }

    pub(super) fn rule(&self) -> Rule {
        let match_interface = |key, name: &str| {
            let mut data = name.as_bytes().to_vec();
            data.resize(IFNAMSIZ, 0);
            vec![Expr::Meta { dreg: reg(0), key }, Expr::Cmp { sreg: reg(0), equal: true, data }]
        };

        let matcher = match self {
            Self::From(net) => source_in(*net),
            Self::To(net) => destination_in(*net),
            Self::Between(from, to) => [source_in(*from), destination_in(*to)].concat(),
            Self::In(name) => match_interface(MetaKey::InName, name),
            Self::Out(name) => match_interface(MetaKey::OutName, name),
        };

        [matcher, vec![Expr::Counter, Expr::Verdict(Verdict::Accept)]].concat()
    }
}
