//! Flags shared by all commands that select the cluster, user and namespace.

use crate::duration_flags::parse_timeout;
use crate::kubeconfig::Overrides;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

/// Flags that all commands share.
#[derive(Debug, Clone, Default, Args)]
pub struct Target {
    /// Path to the kubeconfig [default: KUBECONFIG, then ~/.kube/config, then the local cluster's]
    #[arg(long, value_name = "FILE", help_heading = "Cluster", global = true)]
    pub kubeconfig: Option<PathBuf>,
    /// Kubeconfig context to use
    #[arg(long, value_name = "NAME", help_heading = "Cluster", global = true)]
    pub context: Option<String>,
    /// Namespace to use
    #[arg(short, long, value_name = "NAME", help_heading = "Cluster", global = true)]
    pub namespace: Option<String>,
    /// Timeout for each request, such as 10s or 1m; 0 means none
    #[arg(long, value_name = "DURATION", help_heading = "Cluster", global = true, value_parser = parse_timeout)]
    pub request_timeout: Option<Duration>,
    /// Connect directly whatever the proxy settings, for example to a cluster on this machine.
    #[arg(skip)]
    pub bypass_proxy: bool,
    /// Kubeconfig overrides
    #[command(flatten)]
    pub overrides: Box<Overrides>,
}

impl Target {
    /// The `--namespace` flag. As in kubectl, `-n ''` counts as unset, because scripts pass variables that may be
    /// empty.
    pub fn namespace(&self) -> Option<&str> {
        self.namespace.as_deref().filter(|namespace| !namespace.is_empty())
    }

    /// A copy with empty flags unset.
    pub(super) fn without_empty(&self) -> Self {
        let mut target = self.clone();
        let overrides = target.overrides.string_flags();
        for text in overrides.into_iter().chain([&mut target.context, &mut target.namespace]) {
            if text.as_ref().is_some_and(String::is_empty) {
                *text = None;
            }
        }
        target.kubeconfig = target.kubeconfig.filter(|file| !file.as_os_str().is_empty());
        target
    }
}
