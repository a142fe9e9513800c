//! Stands in for the `kube-apiserver` and `etcd` that controller-runtime's envtest starts. `raftsman envtest` links
//! those names to this binary.

use super::api_only::{network_with, print_export, serve};
use super::process::{VERSION, block_on};
use anyhow::{Context as _, bail, ensure};
use clap::{Args, Parser};
use ipnet::IpNet;
use raftsman_master::{Pems, StandaloneConfig};
use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::net::{IpAddr, SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

const API_SERVER: &str = "kube-apiserver";
const ETCD: &str = "etcd";

/// kube-apiserver runs this plugin by default, and raftsman only on request.
const NODE_TAINT_PLUGIN: &str = "TaintNodesByCondition";

/// Flags for etcd, logging and tuning, which do not change a response.
const UNNEEDED_FLAGS: [&str; 15] = [
    "advertise-address",
    "default-watch-cache-size",
    "enable-priority-and-fairness",
    "etcd-prefix",
    "logtostderr",
    "max-mutating-requests-inflight",
    "max-requests-inflight",
    "profiling",
    "service-account-key-file",
    "shutdown-delay-duration",
    "shutdown-watch-termination-grace-period",
    "storage-media-type",
    "v",
    "vmodule",
    "watch-cache",
];

/// Flags that a suite may depend on, but usually does not.
const IGNORED_FLAGS: [&str; 7] = [
    "audit-log-format",
    "audit-log-maxage",
    "audit-log-maxbackup",
    "audit-log-maxsize",
    "audit-log-path",
    "audit-policy-file",
    "runtime-config",
];

const HEALTH_REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_HEALTH_REQUEST_BYTES: u64 = 8192;

#[derive(Args)]
pub struct EnvtestOptions {
    /// Directory for the links to this binary [default: ~/.cache/raftsman/envtest]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

/// Creates the links, and prints the variables that make envtest use them.
pub fn install(options: EnvtestOptions) -> anyhow::Result<ExitCode> {
    let default_dir = || Some(Path::new(&std::env::var_os("HOME")?).join(".cache/raftsman/envtest"));
    let dir = std::path::absolute(options.dir.or_else(default_dir).context("HOME is not set; pass --dir")?)?;
    std::fs::create_dir_all(&dir).with_context(|| format!("cannot create {}", dir.display()))?;

    let binary = std::env::current_exe()?;
    for name in [API_SERVER, ETCD] {
        let link = dir.join(name);
        replace_link(&binary, &link)
            .with_context(|| format!("cannot create {}; choose another --dir", link.display()))?;
    }

    print_export("KUBEBUILDER_ASSETS", &dir)?;
    // These take precedence over KUBEBUILDER_ASSETS, which Kubebuilder's Makefiles set themselves.
    print_export("TEST_ASSET_KUBE_APISERVER", &dir.join(API_SERVER))?;
    print_export("TEST_ASSET_ETCD", &dir.join(ETCD))?;
    print_export("TEST_ASSET_KUBECTL", Path::new("kubectl"))?;

    Ok(ExitCode::SUCCESS)
}

/// Fails if `link` exists and is not a symbolic link.
fn replace_link(target: &Path, link: &Path) -> io::Result<()> {
    match std::fs::read_link(link) {
        Ok(current) if current == target => return Ok(()),
        Ok(_) => std::fs::remove_file(link)?,
        Err(_) => {}
    }
    std::os::unix::fs::symlink(target, link)
}

/// Runs as one of envtest's programs, if the binary was started under its name.
pub fn run_if_linked(args: &[String]) -> Option<anyhow::Result<ExitCode>> {
    match Path::new(args.first()?).file_name()?.to_str()? {
        API_SERVER => Some(block_on(run_api_server(ApiServerFlags::parse_from(args)))),
        ETCD => Some(run_etcd(args)),
        _ => None,
    }
}

/// raftsman in place of envtest's kube-apiserver. Objects are kept in memory.
#[derive(Parser)]
#[command(name = API_SERVER, version = VERSION, args_override_self = true)]
struct ApiServerFlags {
    #[arg(long, default_value = "127.0.0.1")]
    bind_address: IpAddr,
    #[arg(long)]
    secure_port: u16,
    /// Holds apiserver.crt and apiserver.key
    #[arg(long)]
    cert_dir: PathBuf,
    #[arg(long)]
    client_ca_file: Option<PathBuf>,
    #[arg(long, value_delimiter = ',')]
    service_cluster_ip_range: Vec<IpNet>,
    #[arg(long, value_delimiter = ',')]
    disable_admission_plugins: Vec<String>,
    #[arg(long, value_delimiter = ',')]
    enable_admission_plugins: Vec<String>,
    #[arg(long)]
    service_account_issuer: Option<String>,
    #[arg(long)]
    service_account_signing_key_file: Option<PathBuf>,
    /// As for `raftsman up --api-only`
    #[arg(long, env = "RAFTSMAN_CONTROLLERS", value_delimiter = ',', default_value = "none")]
    controllers: Vec<String>,
    #[arg(long, env = "RAFTSMAN_SIMULATED_NODES", default_value_t = 0)]
    simulated_nodes: u32,
    #[arg(long = "authorization-mode", value_delimiter = ',', value_parser = ["RBAC", "Node"])]
    _authorization_mode: Vec<String>,
    #[arg(long = "allow-privileged", num_args = 0..=1, value_parser = ["true"])]
    _allow_privileged: Option<String>,
    /// Not needed
    #[arg(long = "etcd-servers", visible_aliases = UNNEEDED_FLAGS, num_args = 0..=1)]
    _not_needed: Vec<String>,
    /// Ignored with a warning
    #[arg(long = "feature-gates", visible_aliases = IGNORED_FLAGS)]
    ignored: Vec<String>,
}

async fn run_api_server(flags: ApiServerFlags) -> anyhow::Result<ExitCode> {
    super::logging::init();
    for setting in &flags.ignored {
        tracing::warn!(%setting, "ignoring a setting: raftsman's features and APIs are fixed, and it writes no audit log here");
    }

    let read = |path: &Path| std::fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()));
    let tls = Pems {
        ca: flags.client_ca_file.as_deref().map(read).transpose()?.unwrap_or_default(),
        certificate: read(&flags.cert_dir.join("apiserver.crt"))?,
        key: read(&flags.cert_dir.join("apiserver.key"))?,
    };

    let mut enabled_admission_plugins = flags.enable_admission_plugins;
    enabled_admission_plugins.push(NODE_TAINT_PLUGIN.to_owned());

    let config = StandaloneConfig {
        address: SocketAddr::new(flags.bind_address, flags.secure_port),
        network: network_with(&flags.service_cluster_ip_range)?,
        controllers: flags.controllers,
        disabled_admission_plugins: flags.disable_admission_plugins,
        enabled_admission_plugins,
        simulated_nodes: flags.simulated_nodes,
        tls: Some(tls),
        token_key: flags.service_account_signing_key_file,
        token_issuer: flags.service_account_issuer,
    };
    serve(config, None).await
}

/// The API server needs no etcd, but envtest waits for its health check.
fn run_etcd(args: &[String]) -> anyhow::Result<ExitCode> {
    if args.iter().any(|arg| arg == "--help") {
        raftsman_client::outln!(
            "raftsman in place of envtest's etcd. It serves only /health, at --listen-client-urls."
        );
        return Ok(ExitCode::SUCCESS);
    }

    let Some(address) = args.iter().find_map(|arg| arg.strip_prefix("--listen-client-urls=http://")) else {
        bail!("pass --listen-client-urls=http://HOST:PORT");
    };
    ensure!(!address.contains(','), "--listen-client-urls takes one URL");

    let listener = TcpListener::bind(address).with_context(|| format!("cannot listen on {address}"))?;
    loop {
        let (stream, _) = listener.accept()?;
        if let Err(error) = respond_to_health_check(&stream) {
            eprintln!("warning: failed to respond to a request: {error}");
        }
    }
}

fn respond_to_health_check(mut stream: &TcpStream) -> io::Result<()> {
    stream.set_read_timeout(Some(HEALTH_REQUEST_TIMEOUT))?;
    let lines = BufReader::new(stream.take(MAX_HEALTH_REQUEST_BYTES)).lines();
    let head: Vec<String> = lines.map_while(Result::ok).take_while(|line| !line.is_empty()).collect();

    let is_health_check = head.first().is_some_and(|line| line.starts_with("GET /health "));
    let status = if is_health_check { "200 OK" } else { "501 Not Implemented" };

    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}
