//! Resolves flags and kubeconfig files to a list of masters and credentials.

use crate::kubeconfig::{KubeconfigFiles, Proxies, SelectedCluster, Target};
use kube::config::{KubeConfigOptions, Kubeconfig, KubeconfigError};
use std::path::PathBuf;
use std::time::Duration;

/// Failure to determine the cluster.
#[derive(Debug, thiserror::Error)]
pub enum AccessError {
    /// No kubeconfig in the default locations.
    #[error("no kubeconfig was found ({tried}); {advice}, or name a file with --kubeconfig or KUBECONFIG")]
    NotFound {
        /// The paths searched.
        tried: String,
        /// How to get a kubeconfig on this machine.
        advice: &'static str,
    },
    /// None of the explicitly named files exists.
    #[error(
        "{origin}: there is no {}; name an existing file, or none to use the default locations. `raftsman up` creates a local cluster's kubeconfig",
        .files.iter().map(|file| file.display().to_string()).collect::<Vec<_>>().join(" and no ")
    )]
    NamedFilesMissing {
        /// The flag or environment variable that named the files.
        origin: &'static str,
        files: Vec<PathBuf>,
    },
    /// A file is unreadable or lacks a required entry.
    #[error("kubeconfig {file}: {reason}")]
    Invalid { file: String, reason: String },
    /// A server's URL is invalid.
    #[error("kubeconfig: server {server:?} is not a URL: {reason}")]
    InvalidServer { server: String, reason: String },
}

/// Servers and credentials for a cluster.
#[derive(Debug, Clone)]
pub struct Access {
    /// The cluster's name in the kubeconfig.
    pub cluster: String,
    /// Credentials and the first server.
    pub config: kube::Config,
    /// The masters, followed by the context's server if it is not one of them.
    pub servers: Vec<http::Uri>,
    /// The context covers the whole cluster rather than one master, so further masters may be discovered.
    pub discovery_enabled: bool,
    pub proxies: Proxies,
    /// From the flag, else the context, else `default`.
    pub namespace: String,
    pub request_timeout: Option<Duration>,
}

impl Access {
    /// Finds and reads the kubeconfig.
    pub async fn find(target: &Target) -> Result<Self, AccessError> {
        if target.overrides.warnings_as_errors {
            crate::output::warnings::treat_as_errors();
        }

        let target = &target.without_empty();
        let server = target.overrides.server.as_deref();
        let files = match KubeconfigFiles::find(target.kubeconfig.as_deref()) {
            // With `--server`, no kubeconfig is required.
            Err(_) if server.is_some() => KubeconfigFiles::default(),
            lookup => lookup?,
        };

        let mut merged = files.read()?;
        if let Some(server) = server
            && merged.current_context.is_none()
        {
            merged = merged.merge(kubeconfig_for_server(server)).unwrap_or_default();
        }

        Self::from_kubeconfig(merged, target, &files.names()).await
    }

    /// Uses an already loaded kubeconfig. `file` is its name in errors.
    pub async fn from_kubeconfig(mut kubeconfig: Kubeconfig, target: &Target, file: &str) -> Result<Self, AccessError> {
        let target = &target.without_empty();
        let invalid = |reason: String| AccessError::Invalid { file: file.to_owned(), reason };

        if let Some(name) = &target.context
            && !kubeconfig.contexts.iter().any(|context| context.name == *name)
        {
            let known: Vec<&str> = kubeconfig.contexts.iter().map(|context| context.name.as_str()).collect();
            return Err(invalid(format!("there is no context {name:?}; it has: {}", known.join(", "))));
        }

        if let Some(name) = &target.overrides.cluster
            && !kubeconfig.clusters.iter().any(|entry| entry.name == *name)
        {
            let known: Vec<&str> = kubeconfig.clusters.iter().map(|entry| entry.name.as_str()).collect();
            return Err(invalid(format!("there is no cluster {name:?}; it has: {}", known.join(", "))));
        }

        if let Some(name) = &target.overrides.user
            && !kubeconfig.auth_infos.iter().any(|entry| entry.name == *name)
        {
            let known: Vec<&str> = kubeconfig.auth_infos.iter().map(|entry| entry.name.as_str()).collect();
            return Err(invalid(format!("there is no user {name:?}; it has: {}", known.join(", "))));
        }

        target.overrides.apply_to(&mut kubeconfig);
        let selected = SelectedCluster::from_kubeconfig(
            &kubeconfig,
            target.context.as_deref(),
            target.overrides.cluster.as_deref(),
        );
        let cluster = selected.as_ref().map(|selected| selected.cluster.clone()).unwrap_or_default();
        let servers = selected.map(|selected| selected.masters).unwrap_or_default();
        let discovery_enabled = !servers.is_empty();

        let entry = kubeconfig.clusters.iter_mut().find(|entry| entry.name == cluster);
        // The placeholder keeps kube from parsing the proxy URL, and failing on one that is not needed.
        let proxy_url = entry.and_then(|entry| entry.cluster.as_mut()?.proxy_url.replace("http://unused".to_owned()));
        let proxies = if target.bypass_proxy {
            Proxies::default()
        } else {
            Proxies::new(proxy_url.clone(), |name| std::env::var(name).ok())
        };

        let options = KubeConfigOptions {
            context: target.context.clone(),
            cluster: target.overrides.cluster.clone(),
            user: target.overrides.user.clone(),
        };
        let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &options)
            .await
            .map_err(|error| invalid(error_chain(&error)))?;

        config.connect_timeout = Some(Duration::from_secs(2));
        config.read_timeout = None;
        // kube would use one proxy for all servers, whatever NO_PROXY says.
        config.proxy_url = None;
        // A credential plugin must not be given the placeholder.
        if let Some(cluster_info) = config.auth_info.exec.as_mut().and_then(|exec| exec.cluster.as_mut()) {
            cluster_info.proxy_url = proxy_url;
        }
        config.default_retry = false;

        let namespace = target.namespace.clone().unwrap_or_else(|| config.default_namespace.clone());
        config.default_namespace.clone_from(&namespace);

        let mut all: Vec<http::Uri> = Vec::new();
        for server in servers {
            let url: http::Uri = server
                .parse()
                .map_err(|e: http::uri::InvalidUri| AccessError::InvalidServer { server, reason: e.to_string() })?;
            if !all.iter().any(|known| known.authority() == url.authority()) {
                all.push(url);
            }
        }

        // Try the virtual IP last: while it moves, a live master responds sooner.
        if !all.iter().any(|known| known.authority() == config.cluster_url.authority()) {
            all.push(config.cluster_url.clone());
        }

        let request_timeout = target.request_timeout.filter(|request_timeout| !request_timeout.is_zero());
        Ok(Self { cluster, config, servers: all, discovery_enabled, proxies, namespace, request_timeout })
    }
}

/// A minimal kubeconfig with only a server; flags supply the rest.
fn kubeconfig_for_server(server: &str) -> Kubeconfig {
    const NAME: &str = "flags";
    let value = serde_json::json!({
        "current-context": NAME,
        "clusters": [{"name": NAME, "cluster": {"server": server}}],
        "contexts": [{"name": NAME, "context": {"cluster": NAME, "user": NAME}}],
        "users": [{"name": NAME, "user": {}}],
    });
    serde_json::from_value(value).unwrap_or_default()
}

/// Joins an error and its sources, skipping repeated text.
pub(super) fn error_chain(error: &KubeconfigError) -> String {
    let mut text = error.to_string();
    let mut source = std::error::Error::source(error);
    while let Some(inner) = source {
        let inner_text = inner.to_string();
        if !text.contains(&inner_text) {
            text = format!("{text}: {inner_text}");
        }
        source = inner.source();
    }
    text
}
