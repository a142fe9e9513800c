//! Files and proxy settings that `raftsman deploy` carries to the hosts.

use crate::Role;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// An entry of `files`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct HostFile {
    /// A text file, relative to the cluster file.
    pub source: PathBuf,
    /// The absolute path on the hosts.
    pub path: PathBuf,
    /// Hosts with any of these roles get the file. There is no default, because files often hold masters' secrets.
    pub roles: Vec<Role>,
}

/// `proxy`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ProxyConfig {
    /// The proxy for both HTTP and HTTPS.
    pub url: String,
    /// Names and ranges that are reached directly, besides the cluster's own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub no_proxy: Vec<String>,
}
