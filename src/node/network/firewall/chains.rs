//! Lists the nftables chains of all tables, including third-party ones.

use crate::interface::IpFamily;
use crate::nft::{Attrs, ChainPolicy, Family, Hook, NftError, NftSocket, attribute};
use std::fmt;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETCHAIN`.
const GET_CHAINS: u16 = (10 << 8) | 4;
/// `NFPROTO_INET`.
const INET: u8 = 1;

/// The properties of a chain that determine whether it can drop pod traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// `NFPROTO_*`.
    pub family: u8,
    pub table: String,
    pub name: String,
    /// Set if this is a filter base chain on the forward hook.
    pub forward_policy: Option<ChainPolicy>,
    /// Set if this is a filter base chain on the input hook.
    pub input_policy: Option<ChainPolicy>,
    /// Number of rules in the chain and of jumps to it.
    pub use_count: u32,
}

impl Chain {
    /// Lists the chains of all `ip`, `ip6` and `inet` tables.
    pub fn list(socket: &mut NftSocket) -> Result<Vec<Self>, NftError> {
        let mut all = Vec::new();
        socket.dump(Family::Any, GET_CHAINS, &Attrs::default(), "list the firewall's chains", |family, body| {
            all.extend(
                Self::parse(family, body)
                    .filter(|chain| [INET, Family::Ip as u8, Family::Ip6 as u8].contains(&chain.family)),
            );
        })?;
        Ok(all)
    }

    fn parse(family: u8, body: &[u8]) -> Option<Self> {
        let number = |buffer, kind| Some(u32::from_be_bytes(attribute(buffer, kind)?.try_into().ok()?));
        let hook_number = attribute(body, 4).and_then(|hook| number(hook, 1));
        let is_filter = attribute(body, 7).map(parse_string).as_deref() == Some("filter");
        let policy = if number(body, 5) == Some(0) { ChainPolicy::Drop } else { ChainPolicy::Accept };

        Some(Self {
            family,
            table: parse_string(attribute(body, 1)?),
            name: parse_string(attribute(body, 3)?),
            forward_policy: (hook_number == Some(Hook::Forward as u32) && is_filter).then_some(policy),
            input_policy: (hook_number == Some(Hook::Input as u32) && is_filter).then_some(policy),
            use_count: number(body, 6).unwrap_or_default(),
        })
    }

    /// Whether the chain is in the iptables filter table of this family.
    pub fn is_iptables_filter(&self, family: IpFamily) -> bool {
        self.family == Family::from(family) as u8 && self.table == super::FILTER
    }

    /// Whether the chain can drop packets, by its policy or by a rule.
    pub fn may_drop(&self) -> bool {
        self.drops_by_policy() || self.use_count > 0
    }

    /// Whether it drops what no rule accepts.
    pub fn drops_by_policy(&self) -> bool {
        self.forward_policy.or(self.input_policy) == Some(ChainPolicy::Drop)
    }
}

impl fmt::Display for Chain {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let family = match self.family {
            INET => "inet",
            10 => "ip6",
            _ => "ip",
        };
        write!(f, "chain {} of table {family} {}", self.name, self.table)?;
        if self.drops_by_policy() { write!(f, " (policy drop)") } else { Ok(()) }
    }
}

/// Parses a NUL-terminated string attribute.
pub fn parse_string(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
