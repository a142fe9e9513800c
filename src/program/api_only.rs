//! `raftsman up --api-only`.

use anyhow::{Context as _, bail};
use clap::Args;
use ipnet::IpNet;
use raftsman_client::kubeconfig::admin_kubeconfig;
use raftsman_config::{NetworkConfig, PerFamily};
use raftsman_local::command::up::{self, UpOptions};
use raftsman_master::{Standalone, StandaloneConfig};
use std::fs::Permissions;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::ExitCode;
use tempfile::NamedTempFile;
use tokio::signal::unix::{SignalKind, signal};

const KUBECONFIG_FILE: &str = "admin.kubeconfig";

#[derive(Args)]
pub struct UpCommand {
    #[command(flatten)]
    cluster: UpOptions,
    /// Run only an API server with its controllers, for tests: in the foreground, in memory and without root
    #[arg(long, conflicts_with_all = cluster_only_flags())]
    api_only: bool,
    /// With --api-only, the controllers to run: `*`, `none`, `NAME` or `-NAME` [default: *]
    #[arg(long, value_name = "LIST", value_delimiter = ',', requires = "api_only")]
    controllers: Option<Vec<String>>,
    /// With --api-only, the admission plugins to switch off
    #[arg(long, value_name = "LIST", value_delimiter = ',', requires = "api_only")]
    disable_admission_plugins: Vec<String>,
    /// With --api-only, the Service CIDR, or one per IP family
    #[arg(long, value_name = "CIDR", value_delimiter = ',', requires = "api_only")]
    service_cluster_ip_range: Vec<IpNet>,
}

/// Leaves out flags that the environment can set, because a variable must not prevent `--api-only`.
fn cluster_only_flags() -> Vec<clap::Id> {
    let command = UpOptions::augment_args(clap::Command::new("up"));
    let flags = command.get_arguments().filter(|flag| flag.get_env().is_none()).map(|flag| flag.get_id().clone());

    flags.filter(|id| !matches!(id.as_str(), "dir" | "simulated_nodes")).collect()
}

pub async fn up(command: UpCommand) -> anyhow::Result<ExitCode> {
    if !command.api_only {
        let has_server_flags = command.controllers.is_some()
            || !command.disable_admission_plugins.is_empty()
            || !command.service_cluster_ip_range.is_empty();
        // clap waives a requirement that conflicts with another given flag.
        anyhow::ensure!(
            !has_server_flags,
            "--controllers, --disable-admission-plugins and --service-cluster-ip-range need --api-only"
        );

        return up::run(&command.cluster).await;
    }

    let config = StandaloneConfig {
        address: SocketAddr::from((Ipv4Addr::LOCALHOST, 0)),
        network: network_with(&command.service_cluster_ip_range)?,
        controllers: command.controllers.unwrap_or_else(|| vec!["*".to_owned()]),
        disabled_admission_plugins: command.disable_admission_plugins,
        enabled_admission_plugins: Vec::new(),
        simulated_nodes: command.cluster.simulated_nodes(),
        tls: None,
        token_key: None,
        token_issuer: None,
    };
    let default_dir = tempfile::Builder::new()
        .prefix("raftsman-")
        .permissions(Permissions::from_mode(0o700))
        .tempdir()
        .context("cannot create a temporary directory")?;
    let dir = std::path::absolute(command.cluster.dir().unwrap_or(default_dir.path()))?;

    super::logging::init();
    serve(config, Some(&dir)).await
}

pub fn network_with(service_ranges: &[IpNet]) -> anyhow::Result<NetworkConfig> {
    let service_cidr = match service_ranges {
        [] => return Ok(NetworkConfig::default()),
        [only] => only.trunc().into(),
        [first, second] if first.addr().is_ipv4() != second.addr().is_ipv4() => {
            PerFamily { first: first.trunc(), second: Some(second.trunc()) }
        }
        _ => bail!("--service-cluster-ip-range takes at most one CIDR per IP family"),
    };

    Ok(NetworkConfig { service_cidr, ..NetworkConfig::default() })
}

/// Serves until SIGTERM or SIGINT.
pub async fn serve(config: StandaloneConfig, kubeconfig_dir: Option<&Path>) -> anyhow::Result<ExitCode> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;

    let mut server = Standalone::start(config).await?;
    let _kubeconfig = kubeconfig_dir.map(|dir| publish_kubeconfig(&server, dir)).transpose()?;
    tracing::info!(address = %server.address, "the API server is ready");

    tokio::select! {
        _ = terminate.recv() => Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => Ok(ExitCode::SUCCESS),
        () = server.failed() => bail!("the API server or its controllers stopped; see the log above"),
    }
}

/// Removes its file when dropped.
struct PublishedFile(std::path::PathBuf);

impl Drop for PublishedFile {
    fn drop(&mut self) {
        // The caller may have removed the directory already.
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Never replaces a file, which could be the kubeconfig of a real cluster.
fn publish_kubeconfig(server: &Standalone, dir: &Path) -> anyhow::Result<PublishedFile> {
    let admin = server.ca.issue_client("admin", &["system:masters"])?;
    let masters = [("m1".to_owned(), format!("https://{}", server.address))];
    let kubeconfig = admin_kubeconfig("api-only", None, &masters, server.ca.certificate(), &admin);

    let path = dir.join(KUBECONFIG_FILE);
    let context = || format!("cannot create {}; choose another --dir", path.display());
    std::fs::create_dir_all(dir).with_context(context)?;

    let file = NamedTempFile::new_in(dir).with_context(context)?;
    serde_yaml::to_writer(&file, &kubeconfig).with_context(context)?;
    file.persist_noclobber(&path).map_err(|failed| failed.error).with_context(context)?;

    print_export("KUBECONFIG", &path)?;
    Ok(PublishedFile(path))
}

pub fn print_export(variable: &str, path: &Path) -> anyhow::Result<()> {
    let path = path.to_string_lossy();
    let quoted = shlex::try_quote(&path)?;

    raftsman_client::outln!("export {variable}={quoted}");
    Ok(())
}
