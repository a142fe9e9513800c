//! `raftsman pki`: bundles for the hosts of a cluster file.

use super::revoke::{self, RevokeOptions};
use crate::cluster::ClusterFile;
use crate::kubeconfig::admin_kubeconfig;
use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use raftsman_pki::Authority;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Keys, certificates and configuration files for real machines.
#[derive(Debug, Subcommand)]
pub enum PkiCommand {
    /// Make a cluster's authority, the admin kubeconfig, and a bundle for each host of a cluster file
    Init(Bundle),
    /// Make bundles for further hosts, or new ones for some, with the authority that `pki init` made
    Issue(Bundle),
    /// Lock a node out: masters and nodes refuse every certificate that it was issued so far
    Revoke(Box<RevokeOptions>),
}

/// Where from and where to.
#[derive(Debug, Args)]
pub struct Bundle {
    /// The cluster file (see cluster-configs/)
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// The directory of the authority (ca/), the bundles (hosts/NAME/) and admin.kubeconfig
    #[arg(short, long, value_name = "DIR", default_value = "raftsman-pki")]
    out: PathBuf,
    /// Only for these hosts
    hosts: Vec<String>,
}

/// Runs it.
pub async fn run(command: PkiCommand) -> anyhow::Result<ExitCode> {
    match command {
        PkiCommand::Revoke(options) => revoke::run(&options).await,
        PkiCommand::Init(bundle) => {
            let ca = bundle.out.join("ca");
            if ca.join("ca.crt").exists() {
                bail!("{} has an authority already; use `raftsman pki issue` to make bundles with it", ca.display());
            }
            let cluster = ClusterFile::read(&bundle.file)?;
            let mistakes = cluster.mistakes();
            ensure!(mistakes.is_empty(), "cluster file {}: {}", bundle.file.display(), mistakes.join("; "));
            if let Some(advice) = cluster.advice() {
                eprintln!("Warning: {advice}");
            }
            write(&bundle, &cluster)
        }
        PkiCommand::Issue(bundle) => {
            let ca = bundle.out.join("ca/ca.crt");
            if !ca.exists() {
                bail!("{} is not there; run `raftsman pki init` first", ca.display());
            }
            let cluster = ClusterFile::read(&bundle.file)?;
            // The cluster may run so, and needs its certificates.
            cluster.mistakes().iter().for_each(|mistake| eprintln!("Warning: {mistake}"));
            write(&bundle, &cluster)
        }
    }
}

fn write(bundle: &Bundle, cluster: &ClusterFile) -> anyhow::Result<ExitCode> {
    for host in &bundle.hosts {
        if !cluster.hosts.iter().any(|known| known.name == *host) {
            bail!("{}: hosts: there is no host {host:?}", bundle.file.display());
        }
    }
    let ca = bundle.out.join("ca");
    let authority = Authority::open(&ca, &cluster.cluster)?;
    let id = cluster_id(&ca)?;
    let wanted = |name: &String| bundle.hosts.is_empty() || bundle.hosts.contains(name);
    for host in cluster.hosts.iter().filter(|host| wanted(&host.name)) {
        let dir = bundle.out.join("hosts").join(&host.name);
        authority.write_host(&dir.join("pki"), &cluster.profile(host))?;
        let config = serde_yaml::to_string(&cluster.host_config(host, &id)).context("configuration file")?;
        raftsman_pki::write_public(&dir.join("config.yaml"), &config)?;
        crate::outln!("{}: {}", host.name, dir.display());
    }
    let admin = authority.issue_client("kubernetes-admin", &["system:masters"])?;
    let file = bundle.out.join("admin.kubeconfig");
    let masters = cluster.master_servers();
    let text = serde_yaml::to_string(&admin_kubeconfig(
        &cluster.cluster,
        cluster.virtual_server().as_deref(),
        &masters,
        authority.certificate(),
        &admin,
    ))?;
    raftsman_pki::write_private(&file, &text)?;
    crate::outln!("admin: {}", file.display());
    crate::outln!("\n{}", next_steps(&bundle.out, &cluster.config_dir));
    Ok(ExitCode::SUCCESS)
}

fn next_steps(out: &Path, config_dir: &Path) -> String {
    let (out, config_dir) = (out.display(), config_dir.display());
    format!(
        "Next, for each host:\n  \
         1. Copy the contents of {out}/hosts/NAME into {config_dir} on its machine.\n  \
         2. Install raftsman there and run `systemctl restart raftsman`\n     \
         (without systemd: `raftsman serve --config {config_dir}/config.yaml`).\n\
         Then, from here:\n  \
         export KUBECONFIG={out}/admin.kubeconfig\n  \
         raftsman get nodes\n\
         Keep {out}/ca private: its key signs for the whole cluster."
    )
}

/// The cluster's id, made once beside the authority.
fn cluster_id(ca: &Path) -> anyhow::Result<String> {
    let path = ca.join("cluster-id");
    if let Ok(id) = std::fs::read_to_string(&path) {
        return Ok(id.trim().to_owned());
    }
    let id = crate::cluster::new_cluster_id();
    raftsman_pki::write_public(&path, &format!("{id}\n"))?;
    Ok(id)
}
