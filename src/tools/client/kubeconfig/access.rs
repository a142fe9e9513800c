//! Resolves flags and kubeconfig files to a list of masters and credentials.

use crate::kubeconfig::{AccessError, InvalidKubeconfig, KubeconfigFiles, SelectedCluster, Target};
use kube::config::{KubeConfigOptions, Kubeconfig};
use raftsman_util::proxy::Proxies;
use std::time::Duration;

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
        let invalid = |source: InvalidKubeconfig| AccessError::Invalid { file: file.to_owned(), source };
        check_named_entries(&kubeconfig, target).map_err(invalid)?;

        target.overrides.apply_to(&mut kubeconfig);
        let selected = SelectedCluster::from_kubeconfig(
            &kubeconfig,
            target.context.as_deref(),
            target.overrides.cluster.as_deref(),
        );
        let cluster = selected.as_ref().map(|selected| selected.cluster.clone()).unwrap_or_default();
        let masters = selected.map(|selected| selected.masters).unwrap_or_default();
        let discovery_enabled = !masters.is_empty();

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
        let mut config =
            kube::Config::from_custom_kubeconfig(kubeconfig, &options).await.map_err(|error| invalid(error.into()))?;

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

        let servers = failover_order(masters, &config.cluster_url)?;
        let request_timeout = target.request_timeout.filter(|request_timeout| !request_timeout.is_zero());

        Ok(Self { cluster, config, servers, discovery_enabled, proxies, namespace, request_timeout })
    }
}

/// Checks that the kubeconfig has the context, cluster and user that the flags name.
fn check_named_entries(kubeconfig: &Kubeconfig, target: &Target) -> Result<(), InvalidKubeconfig> {
    let overrides = &target.overrides;

    check_entry("context", target.context.as_deref(), kubeconfig.contexts.iter().map(|entry| &entry.name))?;
    check_entry("cluster", overrides.cluster.as_deref(), kubeconfig.clusters.iter().map(|entry| &entry.name))?;
    check_entry("user", overrides.user.as_deref(), kubeconfig.auth_infos.iter().map(|entry| &entry.name))
}

fn check_entry<'a>(
    kind: &'static str,
    name: Option<&str>,
    known: impl Iterator<Item = &'a String> + Clone,
) -> Result<(), InvalidKubeconfig> {
    match name {
        Some(name) if !known.clone().any(|known| known == name) => {
            Err(InvalidKubeconfig::UnknownEntry { kind, name: name.to_owned(), known: known.cloned().collect() })
        }
        _ => Ok(()),
    }
}

/// The masters without duplicates, followed by the context's server.
fn failover_order(masters: Vec<String>, context_server: &http::Uri) -> Result<Vec<http::Uri>, AccessError> {
    let mut servers: Vec<http::Uri> = Vec::new();
    let mut add = |url: http::Uri| {
        if !servers.iter().any(|known| known.authority() == url.authority()) {
            servers.push(url);
        }
    };

    for server in masters {
        add(server.parse().map_err(|source| AccessError::InvalidServer { server, source })?);
    }

    // Try the virtual IP last: while it moves, a live master responds sooner.
    add(context_server.clone());

    Ok(servers)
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
