//! Why a local cluster cannot be as it was asked for.

use ipnet::IpNet;

/// What cannot be planned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    /// A cluster's name.
    #[error("--name {0:?}: use 1 to 10 characters of a-z, 0-9 and -, beginning and ending with a letter or digit")]
    Name(String),
    /// A number of hosts.
    #[error("--{what} {given}: {rule}")]
    Number {
        /// Of which.
        what: &'static str,
        /// What was asked.
        given: u8,
        /// What is possible.
        rule: String,
    },
    /// The addresses of a cluster that was down are somebody else's by now.
    #[error(
        "cluster {name:?} has its hosts in {subnet}, and this machine uses {other} by now: free that (see `ip route`), or remove \
         the cluster with `raftsman down` and begin anew"
    )]
    Taken {
        /// Whose.
        name: String,
        /// Its hosts' range.
        subnet: IpNet,
        /// What it overlaps.
        other: IpNet,
    },
    /// Hosts would have addresses of pods or Services.
    #[error(
        "cluster {name:?} has its hosts in {subnet}, and {what} in {range}: they must not overlap. Remove it with `raftsman down` \
         and begin anew"
    )]
    Overlap {
        /// Whose.
        name: String,
        /// Its hosts' range.
        subnet: IpNet,
        /// Pods or Services.
        what: &'static str,
        /// Theirs.
        range: IpNet,
    },
    /// What a backup holds has addresses that are somebody else's here.
    #[error("the backup's {what} have addresses of {range}, and {other} is in use: {remedy}")]
    Kept {
        /// Pods or Services.
        what: &'static str,
        /// Theirs.
        range: IpNet,
        /// What overlaps it.
        other: IpNet,
        /// By whom, and what to do.
        remedy: String,
    },
    /// No addresses.
    #[error("no free address range: {what} is all in use on this machine; see `ip route`")]
    Ranges {
        /// Which.
        what: String,
    },
}
