//! Joins the cluster and writes the host's certificates and configuration.

use crate::join::client::{JoinError, MasterClient};
use crate::join::token::JoinToken;
use anyhow::{Context, bail};
use clap::Args;
use http::Method;
use raftsman_api::release::{self, OutsideWindow};
use raftsman_config::{CaResponse, HostConfig, JoinRequest, JoinResponse, Pki, Role};
use raftsman_pki::{HostKey, pin, write_private, write_public};
use raftsman_util::error::error_chain;
use serde::Deserialize;
use serde_json::json;
use std::collections::BTreeMap;
use std::net::{IpAddr, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// How long to retry while the cluster cannot accept a host.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Flags for joining a cluster.
#[derive(Debug, Clone, Args)]
pub struct JoinOptions {
    /// Join the cluster through the master's API at HOST:PORT; ignored once the host has joined
    #[arg(long, value_name = "HOST:PORT", requires = "token")]
    pub join: Option<String>,
    /// Join token, as printed by `raftsman members token create`
    #[arg(long, value_name = "TOKEN", env = "RAFTSMAN_TOKEN", hide_env_values = true)]
    pub token: Option<String>,
    /// This host's name in the cluster [default: its host name]
    #[arg(long, value_name = "NAME", requires = "join")]
    pub name: Option<String>,
    /// This host's IP address, reachable from all other hosts [default: the source address towards the master]
    #[arg(long, value_name = "IP", requires = "join")]
    pub address: Option<IpAddr>,
    /// This host's address of the other IP family, in a dual-stack cluster
    #[arg(long, value_name = "IP", requires = "join")]
    pub second_address: Option<IpAddr>,
    /// Directory for state, keys and configuration
    #[arg(long, value_name = "DIR", default_value = "/var/lib/raftsman")]
    pub data_dir: PathBuf,
    /// Join as a node, not as a master
    #[arg(long, requires = "join")]
    pub node: bool,
    /// Join as a non-voting learner, until `raftsman members promote`
    #[arg(long, requires = "join", conflicts_with = "node")]
    pub learner: bool,
    /// Join as a tiebreaker: a master that votes and stores, but by preference neither leads nor serves
    #[arg(long, requires = "join", conflicts_with = "node")]
    pub tiebreaker: bool,
}

impl JoinOptions {
    fn role(&self) -> Role {
        if self.node { Role::Node } else { Role::Master }
    }
}

/// Joins unless the host has already joined. Returns the path of its configuration file, which `config` overrides.
///
/// # Errors
/// A one-line message on what was wrong with the token, name, clock or connection, and what to do.
pub async fn prepare(options: &JoinOptions, server: &str, config: Option<&Path>) -> anyhow::Result<PathBuf> {
    let file = config.map_or_else(|| options.data_dir.join("config.yaml"), Path::to_owned);
    if file.exists() {
        return Ok(file);
    }

    let token = JoinToken::parse(options.token.as_deref().unwrap_or_default())?;
    let name = match &options.name {
        Some(name) => name.clone(),
        None => host_name()?,
    };
    let address = match options.address {
        Some(address) => address,
        None => local_address_for(server)?,
    };

    let ca_pem = fetch_ca(server, &token).await?;
    let client = MasterClient::with_ca(server, &ca_pem)?;
    check_release(&client, server).await?;

    let pki = options.data_dir.join("pki");
    let key = host_key(&pki, &name)?;

    let request = JoinRequest {
        name: name.clone(),
        address,
        second_address: options.second_address,
        role: options.role(),
        learner: options.learner,
        request: key.request.clone(),
        time: jiff::Timestamp::now().as_second(),
    };
    let joined: JoinResponse =
        with_retries(|| client.request_json(Method::POST, "/raftsman/v1/join", Some(&token.bearer), &request)).await?;

    // The pinned CA has authenticated the response.
    write_public(&pki.join("ca.crt"), &joined.trusted_cas)?;
    write_public(&pki.join("host.crt"), &joined.certificate)?;

    let text = serde_yaml::to_string(&host_config(options, &name, address, pki, joined))
        .context("failed to serialize the configuration")?;
    // Written last: its presence marks the host as joined.
    write_public(&file, &text)?;

    eprintln!(
        "joined as {} {name:?} at {address}; configuration: {}",
        if options.node { "node" } else { "master" },
        file.display()
    );
    Ok(file)
}

/// Loads or generates the host's key. Reusing the key of an earlier attempt keeps the token valid.
fn host_key(pki: &Path, name: &str) -> anyhow::Result<HostKey> {
    let path = pki.join("host.key");
    match std::fs::read_to_string(&path) {
        Ok(key) => HostKey::with_key(name, &key).with_context(|| path.display().to_string()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let generated = HostKey::generate(name)?;
            write_private(&path, &generated.key)?;
            Ok(generated)
        }
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

/// Fetches the cluster's CA certificate (PEM) and checks it against the token's hash.
async fn fetch_ca(server: &str, token: &JoinToken) -> anyhow::Result<String> {
    let client = MasterClient::unverified(server)?;
    let response: CaResponse =
        with_retries(|| client.request_json(Method::GET, "/raftsman/v1/ca", None, &json!(null))).await?;

    let actual_pin = pin(&response.certificate).with_context(|| format!("invalid CA certificate from {server}"))?;
    if actual_pin != token.pin {
        bail!(
            "{server} belongs to another cluster than the token, or the connection is being intercepted: its CA has the hash {actual_pin}, but the token expects {}",
            token.pin
        );
    }

    // The hash covers only the first certificate, and the response is not authenticated.
    if raftsman_util::tls::parse_certificates(response.certificate.as_bytes())?.len() != 1 {
        bail!("{server} sent CA certificates that the token does not cover; the connection may be being intercepted");
    }

    Ok(response.certificate)
}

/// Refuses a master that is too old. It would add this host as a member, and use up the token.
async fn check_release(client: &MasterClient, server: &str) -> anyhow::Result<()> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Version {
        git_version: String,
    }

    let version: Version = with_retries(|| client.request_json(Method::GET, "/version", None, &())).await?;
    if release::is_too_old(&version.git_version) {
        bail!(OutsideWindow::HostTooOld { host: format!("the master at {server}") });
    }
    Ok(())
}

/// Retries transient errors until [`JOIN_TIMEOUT`].
async fn with_retries<T, F: Future<Output = Result<T, JoinError>>>(
    mut attempt: impl FnMut() -> F,
) -> anyhow::Result<T> {
    let start = Instant::now();
    let mut last_message = String::new();
    loop {
        match attempt().await {
            Ok(response) => return Ok(response),
            Err(JoinError::Retryable(reason)) if start.elapsed() > JOIN_TIMEOUT => return Err(reason),
            Err(JoinError::Retryable(reason)) => {
                let message = error_chain(reason.as_ref());
                if message != last_message {
                    eprintln!("waiting: {message}");
                    last_message = message;
                }
            }
            Err(permanent) => return Err(permanent.into()),
        }

        tokio::time::sleep(RETRY_DELAY).await;
    }
}

fn host_config(options: &JoinOptions, name: &str, address: IpAddr, pki: PathBuf, joined: JoinResponse) -> HostConfig {
    HostConfig {
        cluster: joined.cluster,
        cluster_id: joined.cluster_id,
        name: name.to_owned(),
        roles: vec![options.role()],
        tiebreaker: options.tiebreaker,
        address,
        second_address: options.second_address,
        data_dir: options.data_dir.clone(),
        pki: Pki { dir: pki },
        masters: joined.masters,
        joined: true,
        vip: joined.vip,
        ports: joined.ports,
        network: joined.network,
        timing: joined.timing,
        authentication: joined.authentication.filter(|_| options.role() == Role::Master),
        audit: joined.audit.filter(|_| options.role() == Role::Master),
        scheduler: joined.scheduler.filter(|_| options.role() == Role::Master),
        backup: joined.backup.filter(|_| options.role() == Role::Master),
        encryption: if options.role() == Role::Master { joined.encryption } else { Default::default() },
        image_dir: None,
        log_dir: None,
        kubelet_dir: None,
        insecure_registries: Vec::new(),
        registries: Default::default(),
        cgroup_parent: None,
        pod_pids_limit: None,
        kubelet: raftsman_config::KubeletConfig::for_new_host(),
        static_pod_path: None,
        static_pod_url: None,
        level_at_most: None,
        logs: joined.logs,
        alerts: if options.role() == Role::Master { joined.alerts } else { Vec::new() },
        tenants_by_default: joined.tenants_by_default && options.role() == Role::Master,
        store_quota: joined.store_quota.filter(|_| options.role() == Role::Master),
        node_labels: BTreeMap::new(),
        taints: Vec::new(),
        provider_id: None,
    }
}

fn host_name() -> anyhow::Result<String> {
    let name = nix::unistd::gethostname().context("failed to get the host name")?.to_string_lossy().into_owned();
    // Use the first label; the rest is the domain.
    let label = name.split('.').next().unwrap_or_default().to_lowercase();
    if raftsman_config::is_dns_label(&label) {
        Ok(label)
    } else {
        bail!("the host name {name:?} is not a DNS label: set one with --name")
    }
}

/// The source address for reaching `server`. Sends no packet.
fn local_address_for(server: &str) -> anyhow::Result<IpAddr> {
    let context = || format!("failed to find this host's address towards {server}; set it with --address");
    let server = if server.contains(':') { server.to_owned() } else { format!("{server}:6443") };
    let any = if server.starts_with('[') { "[::]:0" } else { "0.0.0.0:0" };
    let socket = UdpSocket::bind(any).with_context(context)?;
    socket.connect(&server).with_context(context)?;
    Ok(socket.local_addr().with_context(context)?.ip())
}
