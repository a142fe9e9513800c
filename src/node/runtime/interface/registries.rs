//! Registry configuration: mirrors, TLS settings and credentials.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::time::Duration;

/// One of a pod's `imagePullSecrets`.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct PullSecret {
    /// Namespace and name.
    pub name: String,
    /// Distinguishes Secrets that reuse a name.
    pub uid: String,
    /// Docker config JSON, with credentials by registry under `auths`.
    pub config: Vec<u8>,
}

impl fmt::Debug for PullSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PullSecret").field("name", &self.name).field("uid", &self.uid).finish_non_exhaustive()
    }
}

/// The registry configuration of a host.
#[derive(Debug, Clone, Default)]
pub struct Registries {
    /// Mirrors by registry name (`docker.io`). `*` applies to all registries not listed.
    pub mirrors: BTreeMap<String, Mirror>,
    /// Connection settings by host name, including the port if it is not the default. `*` applies to all hosts not
    /// listed.
    pub hosts: BTreeMap<String, RegistryHost>,
    /// Hosts, with or without a port, that use plain HTTP. Localhost always does.
    pub plain_http: Vec<String>,
    /// Docker config files with credentials for all pods on this host. The first file that exists is used.
    pub credential_files: Vec<PathBuf>,
    pub providers: Vec<CredentialProvider>,
}

/// The mirrors of one registry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Mirror {
    /// Tried in order, before the registry itself.
    pub endpoints: Vec<String>,
    /// Repository name rewrites as (regular expression, replacement). The first match wins.
    pub rewrite: Vec<(String, String)>,
}

/// Credentials and TLS settings for one registry host.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RegistryHost {
    /// Used for all pods on this host.
    pub username: String,
    pub password: String,
    /// Alternative to a password; exchanged for access tokens.
    pub identity_token: String,
    /// CA certificates to trust in addition to the system roots (PEM).
    pub ca_file: Option<PathBuf>,
    /// Client certificate (PEM).
    pub cert_file: Option<PathBuf>,
    /// Client key (PEM).
    pub key_file: Option<PathBuf>,
    /// Disables verification of the server certificate.
    pub skip_verify: bool,
}

impl fmt::Debug for RegistryHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { username, ca_file, cert_file, skip_verify, .. } = self;
        let mut debug = f.debug_struct("RegistryHost");
        debug.field("username", username).field("ca_file", ca_file).field("cert_file", cert_file);
        debug.field("skip_verify", skip_verify).finish_non_exhaustive()
    }
}

/// A kubelet credential provider plugin (`credentialprovider.kubelet.k8s.io`).
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CredentialProvider {
    pub program: PathBuf,
    /// Registry and repository patterns that the plugin handles, as in a Docker config.
    pub match_images: Vec<String>,
    /// How long to cache a response that specifies no duration.
    pub default_cache_ttl: Duration,
    /// API version of the requests.
    pub api_version: String,
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
}
