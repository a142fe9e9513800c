//! The host's own firewall, which others keep: Docker, ufw, firewalld, the administrator. Where it drops what is forwarded, pods
//! have no network.
//!
//! With netfilter, whoever drops a packet has the last word: an accept in a table of ours changes nothing about it. iptables' own
//! table `filter` is where container programs say what must pass, so we do it there. In tables that somebody wrote for nft we
//! change nothing; they are named to the administrator.

mod chains;
mod passing;

pub use chains::{Chain, Ruler};
pub use passing::Passing;

use crate::border::{IpFamily, NetworkError};
use crate::nft::{Attrs, NftError, NftSocket, Op, attribute, comment};

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE`.
const GET_RULES: u16 = (10 << 8) | 7;
/// iptables' table and its chain for forwarded packets.
const FILTER: &str = "filter";
const FORWARD: &str = "FORWARD";
/// Its chain for packets addressed to this host.
const INPUT: &str = "INPUT";
/// Docker keeps this chain for others' rules, and goes through it first.
const DOCKER_USER: &str = "DOCKER-USER";

/// The firewall of the network namespace in which this was opened. Blocking.
pub struct Firewall(NftSocket);

impl Firewall {
    /// Opens the netfilter socket of the calling thread's network namespace.
    ///
    /// # Errors
    /// The kernel has none.
    pub fn open() -> Result<Self, NetworkError> {
        NftSocket::open().map(Self).map_err(|error| failed(&error.into()))
    }

    /// Others' chains that forwarded packets go through. `own` tells our tables' names.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn chains(&mut self, own: impl Fn(&str) -> bool) -> Result<Vec<Chain>, NetworkError> {
        self.all_chains(own).map(|all| all.into_iter().filter(|chain| chain.forwards.is_some()).collect())
    }

    /// Every chain of others' tables, base chain or not. `own` recognizes our tables' names.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn all_chains(&mut self, own: impl Fn(&str) -> bool) -> Result<Vec<Chain>, NetworkError> {
        let mut all = Chain::all(&mut self.0).map_err(|error| failed(&error))?;
        all.retain(|chain| !own(&chain.table));
        Ok(all)
    }

    /// Lets this pass in iptables' tables, under a comment by which it is found again. Gives the chain; none if there is no such
    /// table, or nothing in it that could drop.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn allow(&mut self, tag: &str, what: &[Passing]) -> Result<Option<String>, NetworkError> {
        self.allow_in(FORWARD, tag, what)
    }

    /// Like [`Firewall::allow`], for packets addressed to this host. Needs a tag of its own.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn allow_input(&mut self, tag: &str, what: &[Passing]) -> Result<Option<String>, NetworkError> {
        self.allow_in(INPUT, tag, what)
    }

    fn allow_in(&mut self, base: &str, tag: &str, what: &[Passing]) -> Result<Option<String>, NetworkError> {
        let mut allowed = None;
        for family in IpFamily::BOTH {
            let what: Vec<&Passing> = what.iter().filter(|passing| passing.is_of(family)).collect();
            if !what.is_empty() {
                allowed = self.try_allow(family, base, tag, &what).map_err(|error| failed(&error))?.or(allowed);
            }
        }
        Ok(allowed)
    }

    /// Whether [`Firewall::allow`] has rules under this comment.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn allowed(&mut self, tag: &str) -> Result<bool, NetworkError> {
        self.tagged(IpFamily::V4, tag).map(|rules| !rules.is_empty()).map_err(|error| failed(&error))
    }

    /// Takes back what [`Firewall::allow`] did.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn revoke(&mut self, tag: &str) -> Result<(), NetworkError> {
        for family in IpFamily::BOTH {
            let old = self.tagged(family, tag).map_err(|error| failed(&error))?;
            self.0.commit(family.into(), FILTER, &deletions(old)).map_err(|error| failed(&error))?;
        }
        Ok(())
    }

    fn try_allow(
        &mut self,
        family: IpFamily,
        base: &str,
        tag: &str,
        what: &[&Passing],
    ) -> Result<Option<String>, NftError> {
        let all = Chain::all(&mut self.0)?;
        let of_iptables = |name: &str| all.iter().find(|chain| chain.is_of_iptables(family) && chain.name == name);
        if !of_iptables(base).is_some_and(Chain::may_drop) {
            return Ok(None);
        }
        let chain = if base == FORWARD && of_iptables(DOCKER_USER).is_some() { DOCKER_USER } else { base };
        let old = self.tagged(family, tag)?;
        if old.len() != what.len() || old.iter().any(|(at, _)| at != chain) {
            let mut ops = deletions(old);
            ops.extend(what.iter().map(|passing| Op::InsertRule {
                chain: chain.to_owned(),
                exprs: passing.rule(),
                comment: tag.to_owned(),
            }));
            self.0.commit(family.into(), FILTER, &ops)?;
        }
        Ok(Some(chain.to_owned()))
    }

    /// Our rules in iptables' table: chain and handle.
    fn tagged(&mut self, family: IpFamily, tag: &str) -> Result<Vec<(String, u64)>, NftError> {
        let mut attrs = Attrs::default();
        attrs.text(1, FILTER);
        let mut found = Vec::new();
        let read = self.0.dump(family.into(), GET_RULES, &attrs, "list the firewall's rules", |_, rule| {
            let number = |kind| Some(u64::from_be_bytes(attribute(rule, kind)?.try_into().ok()?));
            if attribute(rule, 7).and_then(comment).as_deref() == Some(tag)
                && let (Some(chain), Some(handle)) = (attribute(rule, 2).map(chains::text), number(3))
            {
                found.push((chain, handle));
            }
        });
        match read {
            Err(error) if error.errno() != Some(libc::ENOENT) => Err(error),
            _ => Ok(found),
        }
    }
}

fn deletions(rules: Vec<(String, u64)>) -> Vec<Op> {
    rules.into_iter().map(|(chain, handle)| Op::DeleteRule { chain, handle }).collect()
}

fn failed(error: &NftError) -> NetworkError {
    NetworkError::Kernel { what: "look at this host's firewall".to_owned(), reason: error.to_string() }
}
