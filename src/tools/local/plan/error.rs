//! Errors from planning a local cluster.

use ipnet::IpNet;

/// Why a local cluster cannot be planned as requested.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PlanError {
    #[error("--name {0:?}: use 1 to 10 characters of a-z, 0-9 and -, beginning and ending with a letter or digit")]
    InvalidName(String),
    #[error("--{what} {given}: {rule}")]
    InvalidCount {
        /// `masters` or `nodes`.
        what: &'static str,
        given: u8,
        /// The allowed values.
        rule: String,
    },
    /// The host range of a stopped cluster has since been taken.
    #[error(
        "cluster {name:?} has its hosts in {subnet}, but this machine now uses {other}: free that range (see `ip route`), or remove the cluster with `raftsman down` and recreate it"
    )]
    SubnetInUse {
        name: String,
        /// The host range.
        subnet: IpNet,
        /// The range that overlaps it.
        other: IpNet,
    },
    /// The host range overlaps the pod or Service range.
    #[error(
        "cluster {name:?} has its hosts in {subnet}, and {what} in {range}: they must not overlap. Remove it with `raftsman down` and recreate it"
    )]
    Overlap {
        name: String,
        /// The host range.
        subnet: IpNet,
        /// Pods or Services.
        what: &'static str,
        /// The pod or Service range.
        range: IpNet,
    },
    /// A range of the backup is already in use on this machine.
    #[error("the backup's {what} use {range}, but {other} is in use: {remedy}")]
    BackupRangeInUse {
        /// Pods or Services.
        what: &'static str,
        /// The backup's range.
        range: IpNet,
        /// The range that overlaps it.
        other: IpNet,
        /// The owner of that range, and what to do.
        remedy: String,
    },
    #[error("no free address range on this machine: cannot allocate {what}; see `ip route`")]
    NoFreeRange {
        /// The ranges that were searched.
        what: String,
    },
}
