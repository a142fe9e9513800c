//! Kubeconfig files: generates the admin's, and finds and reads the user's.
//!
//! A generated file has one context per master (`NAME-m1`, …) and one named after the cluster. The latter's cluster
//! entry lists all masters' URLs in the extension [`MASTERS_EXTENSION`], which raftsman's commands use for failover.
//! Other clients ignore it and use the entry's server.

mod access;
mod admin;
mod error;
mod files;
mod ignored_flags;
mod merge;
mod options;
mod overrides;
mod selected;
#[cfg(test)]
mod tests;
mod token;

pub use access::Access;
pub use admin::admin_kubeconfig;
pub use error::{AccessError, InvalidKubeconfig};
pub use files::KubeconfigFiles;
pub use ignored_flags::IgnoredFlags;
pub use merge::merged;
pub use options::Target;
pub use overrides::Overrides;
pub use selected::SelectedCluster;
pub use token::token_kubeconfig;

/// Name of the kubeconfig extension on a cluster entry that lists all masters: `{"servers": ["https://…", …]}`.
pub const MASTERS_EXTENSION: &str = "raftsman.io/masters";
