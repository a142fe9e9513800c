//! The chains that there are, whoever made them.

use crate::border::IpFamily;
use crate::nft::{Attrs, Family, Hook, NftError, NftSocket, attribute};
use std::fmt;

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETCHAIN`.
const GET_CHAINS: u16 = (10 << 8) | 4;
/// `NFPROTO_INET`.
const INET: u8 = 1;

/// A chain, as far as it tells what becomes of pods' packets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Chain {
    /// `NFPROTO_*`.
    pub family: u8,
    /// Its table.
    pub table: String,
    /// Its name.
    pub name: String,
    /// Forwarded packets begin here.
    pub forwards: Option<Ruler>,
    /// Packets for this host begin here.
    pub receives: Option<Ruler>,
    /// Rules in it and to it.
    pub uses: u32,
}

/// What a base chain does with what no rule decides on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Ruler {
    /// It goes on.
    Accepts,
    /// It is dropped.
    Drops,
}

impl Chain {
    /// All chains of the tables of IP.
    pub fn all(socket: &mut NftSocket) -> Result<Vec<Self>, NftError> {
        let mut all = Vec::new();
        socket.dump(Family::Any, GET_CHAINS, &Attrs::default(), "list the firewall's chains", |family, body| {
            all.extend(
                Self::read(family, body)
                    .filter(|chain| [INET, Family::Ip as u8, Family::Ip6 as u8].contains(&chain.family)),
            );
        })?;
        Ok(all)
    }

    fn read(family: u8, body: &[u8]) -> Option<Self> {
        let number = |buffer, kind| Some(u32::from_be_bytes(attribute(buffer, kind)?.try_into().ok()?));
        let at = attribute(body, 4).and_then(|hook| number(hook, 1));
        let filters = attribute(body, 7).map(text).as_deref() == Some("filter");
        let ruler = if number(body, 5) == Some(0) { Ruler::Drops } else { Ruler::Accepts };
        Some(Self {
            family,
            table: text(attribute(body, 1)?),
            name: text(attribute(body, 3)?),
            forwards: (at == Some(Hook::Forward as u32) && filters).then_some(ruler),
            receives: (at == Some(Hook::Input as u32) && filters).then_some(ruler),
            uses: number(body, 6).unwrap_or_default(),
        })
    }

    /// It is in the table that iptables keeps for this family.
    pub fn is_of_iptables(&self, family: IpFamily) -> bool {
        self.family == Family::from(family) as u8 && self.table == super::FILTER
    }

    /// By its policy, or by a rule.
    pub fn may_drop(&self) -> bool {
        self.drops_by_policy() || self.uses > 0
    }

    /// Whether it drops what no rule accepts.
    pub fn drops_by_policy(&self) -> bool {
        self.forwards.or(self.receives) == Some(Ruler::Drops)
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

/// A string attribute's text.
pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).trim_end_matches('\0').to_owned()
}
