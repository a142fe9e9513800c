//! Coexistence with the host firewall (Docker, ufw, firewalld, the administrator's rules). If it drops forwarded
//! packets, pods have no network.
//!
//! In netfilter a drop is final: an accept in raftsman's own table does not override it. Container runtimes
//! conventionally add their exceptions to the iptables `filter` table, so raftsman does too. Native nftables tables are
//! never modified; they are reported to the administrator.

mod chains;
mod exception;

pub use crate::nft::ChainPolicy;
pub use chains::Chain;
pub use exception::FirewallException;

use crate::interface::{IpFamily, NetworkError};
use crate::nft::{Attrs, NftError, NftSocket, Op, attribute, parse_comment};

/// `NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_GETRULE`.
const GET_RULES: u16 = (10 << 8) | 7;
/// The iptables filter table.
const FILTER: &str = "filter";
const FORWARD: &str = "FORWARD";
/// The chain for packets addressed to this host.
const INPUT: &str = "INPUT";
/// Docker reserves this chain for user rules, and evaluates it first.
const DOCKER_USER: &str = "DOCKER-USER";

/// The firewall of the network namespace in which this was opened. Blocking.
pub struct Firewall(NftSocket);

impl Firewall {
    /// Opens a netfilter socket in the calling thread's network namespace.
    ///
    /// # Errors
    /// The kernel does not support netfilter.
    pub fn open() -> Result<Self, NetworkError> {
        NftSocket::open().map(Self).map_err(|error| firewall_error(error.into()))
    }

    /// Lists the forward base chains of third-party tables. `is_own_table` recognizes raftsman's tables.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub fn forward_chains(&mut self, is_own_table: impl Fn(&str) -> bool) -> Result<Vec<Chain>, NetworkError> {
        self.all_chains(is_own_table)
            .map(|all| all.into_iter().filter(|chain| chain.forward_policy.is_some()).collect())
    }

    /// Lists all chains of third-party tables, base chain or not. `is_own_table` recognizes raftsman's tables.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub fn all_chains(&mut self, is_own_table: impl Fn(&str) -> bool) -> Result<Vec<Chain>, NetworkError> {
        let mut all = Chain::list(&mut self.0).map_err(firewall_error)?;
        all.retain(|chain| !is_own_table(&chain.table));
        Ok(all)
    }

    /// Inserts accept rules into the iptables filter table, with `tag` as their comment so that they can be found
    /// again. Returns the chain used, or `None` if there is no such table or nothing in it can drop.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub fn allow(&mut self, tag: &str, exceptions: &[FirewallException]) -> Result<Option<String>, NetworkError> {
        self.allow_in(FORWARD, tag, exceptions)
    }

    /// Like [`Firewall::allow`], for packets addressed to this host. Needs a tag of its own.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn allow_input(&mut self, tag: &str, exceptions: &[FirewallException]) -> Result<Option<String>, NetworkError> {
        self.allow_in(INPUT, tag, exceptions)
    }

    fn allow_in(
        &mut self,
        base: &str,
        tag: &str,
        exceptions: &[FirewallException],
    ) -> Result<Option<String>, NetworkError> {
        let mut allowed = None;
        for family in IpFamily::BOTH {
            let exceptions: Vec<&FirewallException> =
                exceptions.iter().filter(|exception| exception.applies_to(family)).collect();
            if !exceptions.is_empty() {
                allowed = self.try_allow(family, base, tag, &exceptions).map_err(firewall_error)?.or(allowed);
            }
        }

        Ok(allowed)
    }

    /// Whether [`Firewall::allow`] has inserted rules with this tag.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub fn has_rules(&mut self, tag: &str) -> Result<bool, NetworkError> {
        self.tagged_rules(IpFamily::V4, tag).map(|rules| !rules.is_empty()).map_err(firewall_error)
    }

    /// Removes the rules that [`Firewall::allow`] inserted.
    ///
    /// # Errors
    /// The kernel rejects the request.
    pub fn revoke(&mut self, tag: &str) -> Result<(), NetworkError> {
        for family in IpFamily::BOTH {
            let old = self.tagged_rules(family, tag).map_err(firewall_error)?;
            self.0.commit(family.into(), FILTER, &deletions(old)).map_err(firewall_error)?;
        }
        Ok(())
    }

    fn try_allow(
        &mut self,
        family: IpFamily,
        base: &str,
        tag: &str,
        exceptions: &[&FirewallException],
    ) -> Result<Option<String>, NftError> {
        let all = Chain::list(&mut self.0)?;
        let iptables_chain =
            |name: &str| all.iter().find(|chain| chain.is_iptables_filter(family) && chain.name == name);
        if !iptables_chain(base).is_some_and(Chain::may_drop) {
            return Ok(None);
        }

        let chain = if base == FORWARD && iptables_chain(DOCKER_USER).is_some() { DOCKER_USER } else { base };
        let old = self.tagged_rules(family, tag)?;
        if old.len() != exceptions.len() || old.iter().any(|(rule_chain, _)| rule_chain != chain) {
            let mut ops = deletions(old);
            ops.extend(exceptions.iter().map(|exception| Op::InsertRule {
                chain: chain.to_owned(),
                exprs: exception.rule(),
                comment: tag.to_owned(),
            }));
            self.0.commit(family.into(), FILTER, &ops)?;
        }

        Ok(Some(chain.to_owned()))
    }

    /// Returns the chain and handle of each rule with this tag in the iptables filter table.
    fn tagged_rules(&mut self, family: IpFamily, tag: &str) -> Result<Vec<(String, u64)>, NftError> {
        let mut attrs = Attrs::default();
        attrs.text(1, FILTER);

        let mut rules = Vec::new();
        let result = self.0.dump(family.into(), GET_RULES, &attrs, "list the firewall's rules", |_, rule| {
            let number = |kind| Some(u64::from_be_bytes(attribute(rule, kind)?.try_into().ok()?));
            if attribute(rule, 7).and_then(parse_comment).as_deref() == Some(tag)
                && let (Some(chain), Some(handle)) = (attribute(rule, 2).map(chains::parse_string), number(3))
            {
                rules.push((chain, handle));
            }
        });

        match result {
            Err(error) if error.errno() != Some(libc::ENOENT) => Err(error),
            _ => Ok(rules),
        }
    }
}

fn deletions(rules: Vec<(String, u64)>) -> Vec<Op> {
    rules.into_iter().map(|(chain, handle)| Op::DeleteRule { chain, handle }).collect()
}

fn firewall_error(error: NftError) -> NetworkError {
    NetworkError::kernel("inspect the host firewall", error)
}
