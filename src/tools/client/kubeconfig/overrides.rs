//! Flags that override the kubeconfig's server and credentials.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/cli-runtime/pkg/genericclioptions/config_flags.go`.

use crate::kubeconfig::IgnoredFlags;
use clap::Args;
use kube::config::{AuthInfo, Kubeconfig};

/// Flags that override the kubeconfig.
#[derive(Debug, Clone, Default, Args)]
pub struct Overrides {
    /// URL of a single server to use instead of the kubeconfig's masters
    #[arg(short, long, value_name = "URL", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub server: Option<String>,
    /// Kubeconfig cluster to use
    #[arg(long, value_name = "NAME", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub cluster: Option<String>,
    /// Kubeconfig user to use
    #[arg(long, value_name = "NAME", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub user: Option<String>,
    /// Bearer token to use instead of the user's credentials
    #[arg(
        long = "token",
        id = "bearer-token",
        value_name = "TOKEN",
        help_heading = "Cluster",
        global = true,
        hide_short_help = true
    )]
    pub token: Option<String>,
    /// User to impersonate
    #[arg(long = "as", value_name = "USER", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub impersonate: Option<String>,
    /// Group to impersonate; may be repeated
    #[arg(long = "as-group", value_name = "GROUP", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub impersonate_groups: Vec<String>,
    /// UID to impersonate
    #[arg(long = "as-uid", value_name = "UID", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub impersonate_uid: Option<String>,
    /// Path to the CA certificate for verifying servers
    #[arg(long, value_name = "FILE", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub certificate_authority: Option<String>,
    /// Path to the client certificate
    #[arg(long, value_name = "FILE", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub client_certificate: Option<String>,
    /// Path to the client key
    #[arg(long, value_name = "FILE", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub client_key: Option<String>,
    /// Server name to expect in the servers' certificates
    #[arg(long, value_name = "NAME", help_heading = "Cluster", global = true, hide_short_help = true)]
    pub tls_server_name: Option<String>,
    /// Do not verify the server's certificate (insecure)
    #[arg(long, help_heading = "Cluster", global = true, hide_short_help = true)]
    pub insecure_skip_tls_verify: bool,
    /// Username for basic authentication to a proxy in front of the servers; requires --password and replaces the
    /// user's credentials
    #[arg(
        long,
        value_name = "NAME",
        requires = "password",
        help_heading = "Cluster",
        global = true,
        hide_short_help = true
    )]
    pub username: Option<String>,
    /// Password for --username
    #[arg(
        long,
        value_name = "PASSWORD",
        requires = "username",
        help_heading = "Cluster",
        global = true,
        hide_short_help = true
    )]
    pub password: Option<String>,
    /// Require the server's version to match the client's
    #[arg(long, help_heading = "Cluster", global = true, hide_short_help = true)]
    pub match_server_version: bool,
    /// Exit with an error if the server sent a warning
    #[arg(long, help_heading = "Cluster", global = true, hide_short_help = true)]
    pub warnings_as_errors: bool,
    /// Flags that are accepted and ignored
    #[command(flatten)]
    pub unused: IgnoredFlags,
}

impl Overrides {
    pub(super) fn string_flags(&mut self) -> [&mut Option<String>; 12] {
        [
            &mut self.server,
            &mut self.cluster,
            &mut self.user,
            &mut self.token,
            &mut self.impersonate,
            &mut self.impersonate_uid,
            &mut self.certificate_authority,
            &mut self.client_certificate,
            &mut self.client_key,
            &mut self.tls_server_name,
            &mut self.username,
            &mut self.password,
        ]
    }

    /// Applies the flags to all clusters and users of the kubeconfig.
    pub(super) fn apply_to(&self, kubeconfig: &mut Kubeconfig) {
        for cluster in kubeconfig.clusters.iter_mut().filter_map(|entry| entry.cluster.as_mut()) {
            if self.server.is_some() {
                cluster.server.clone_from(&self.server);
                // Use only this server: drop the list of masters.
                cluster.extensions = None;
            }
            if self.certificate_authority.is_some() {
                cluster.certificate_authority.clone_from(&self.certificate_authority);
                cluster.certificate_authority_data = None;
            }
            if self.tls_server_name.is_some() {
                cluster.tls_server_name.clone_from(&self.tls_server_name);
            }
            if self.insecure_skip_tls_verify {
                cluster.insecure_skip_tls_verify = Some(true);
                cluster.certificate_authority = None;
                cluster.certificate_authority_data = None;
            }
        }

        for user in kubeconfig.auth_infos.iter_mut().filter_map(|entry| entry.auth_info.as_mut()) {
            if let Some(token) = &self.token {
                // Drop the other credentials: a server would prefer a certificate to the token.
                *user = AuthInfo { token: Some(token.clone().into()), ..AuthInfo::default() };
            }
            if let (Some(name), Some(password)) = (&self.username, &self.password) {
                let username = Some(name.clone());
                let password = Some(password.clone().into());
                *user = AuthInfo { username, password, ..AuthInfo::default() };
            }

            if self.client_certificate.is_some() {
                user.client_certificate.clone_from(&self.client_certificate);
                user.client_certificate_data = None;
            }
            if self.client_key.is_some() {
                user.client_key.clone_from(&self.client_key);
                user.client_key_data = None;
            }

            if self.impersonate.is_some() {
                user.impersonate.clone_from(&self.impersonate);
            }
            if self.impersonate_uid.is_some() {
                user.impersonate_uid.clone_from(&self.impersonate_uid);
            }
            if !self.impersonate_groups.is_empty() {
                user.impersonate_groups = Some(self.impersonate_groups.clone());
            }
        }
    }
}
