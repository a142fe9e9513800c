//! `raftsman pki`: generates the certificate and configuration bundles for the hosts of a cluster file.

use super::revoke::{self, RevokeOptions};
use super::{admin, ca, renew, token_keys};
use anyhow::{Context, bail, ensure};
use clap::{Args, Subcommand};
use raftsman_client::kubeconfig::{SelectedCluster, admin_kubeconfig};
use raftsman_config::ClusterFile;
use raftsman_pki::{CaBundle, CertificateAuthority};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// Generate keys, certificates and configuration files for real machines.
#[derive(Debug, Subcommand)]
pub enum PkiCommand {
    /// Create a cluster CA, the admin kubeconfig, and a bundle for each host of a cluster file
    Init(BundleOptions),
    /// Issue bundles for new or existing hosts with the CA that `pki init` created
    Issue(BundleOptions),
    /// Revoke a node: masters and nodes reject every certificate issued to it so far
    Revoke(Box<RevokeOptions>),
    /// Renew hosts' certificates now; also readmits a node whose certificate has expired or whose address has changed
    Renew(Box<renew::RenewOptions>),
    /// Renew the administrator's certificate in the kubeconfig
    RenewAdmin(Box<admin::RenewAdminOptions>),
    /// List, add or remove the DNS names and IP addresses in the API's certificates
    Names(Box<renew::NamesOptions>),
    /// Add a new CA, and update the kubeconfig; the previous CA stays valid
    RotateCa(Box<ca::RotateOptions>),
    /// Renew all hosts' certificates with the new CA, then reject every certificate of the previous one
    RetireCa(Box<ca::RetireOptions>),
    /// Sign service account tokens with a new key; tokens of previous keys stay valid
    RotateTokenKey(Box<token_keys::RotateOptions>),
    /// Delete the previous service account keys, which invalidates their tokens
    RetireTokenKeys(Box<token_keys::RetireOptions>),
}

/// Input file and output directory.
#[derive(Debug, Args)]
pub struct BundleOptions {
    /// The cluster file (see cluster-configs/)
    #[arg(short = 'f', long = "filename", value_name = "FILE")]
    file: PathBuf,
    /// Output directory for the CA (ca/), the bundles (hosts/NAME/) and admin.kubeconfig
    #[arg(short, long, value_name = "DIR", default_value = "raftsman-pki")]
    out: PathBuf,
    /// Generate bundles only for these hosts
    hosts: Vec<String>,
}

pub async fn run(command: PkiCommand) -> anyhow::Result<ExitCode> {
    match command {
        PkiCommand::Revoke(options) => revoke::run(&options).await,
        PkiCommand::Renew(options) => renew::renew(&options).await,
        PkiCommand::RenewAdmin(options) => admin::run(&options).await,
        PkiCommand::Names(options) => renew::names(&options).await,
        PkiCommand::RotateCa(options) => ca::rotate(&options).await,
        PkiCommand::RetireCa(options) => ca::retire(&options).await,
        PkiCommand::RotateTokenKey(options) => token_keys::rotate(&options).await,
        PkiCommand::RetireTokenKeys(options) => token_keys::retire(&options).await,
        PkiCommand::Init(options) => {
            let ca = options.out.join("ca");
            if ca.join("ca.crt").exists() {
                bail!("{} already contains a CA; use `raftsman pki issue` to issue bundles with it", ca.display());
            }

            let cluster = ClusterFile::read(&options.file)?;
            let problems = cluster.mistakes();
            ensure!(problems.is_empty(), "cluster file {}: {}", options.file.display(), problems.join("; "));
            if let Some(advice) = cluster.advice() {
                eprintln!("Warning: {advice}");
            }

            write_bundles(&options, &cluster)
        }
        PkiCommand::Issue(options) => {
            let ca = options.out.join("ca/ca.crt");
            if !ca.exists() {
                bail!("{} does not exist; run `raftsman pki init` first", ca.display());
            }

            let cluster = ClusterFile::read(&options.file)?;
            // Only warn: the cluster may already run with this file, and needs its certificates.
            cluster.mistakes().iter().for_each(|problem| eprintln!("Warning: {problem}"));

            write_bundles(&options, &cluster)
        }
    }
}

fn write_bundles(options: &BundleOptions, cluster: &ClusterFile) -> anyhow::Result<ExitCode> {
    for host in &options.hosts {
        if !cluster.hosts.iter().any(|known| known.name == *host) {
            bail!("{}: hosts: there is no host {host:?}", options.file.display());
        }
    }

    if let Some(advice) = cluster.manifests_advice() {
        eprintln!("Warning: {advice}");
    }

    let ca = options.out.join("ca");
    let signer = CertificateAuthority::load_or_generate(&ca, &cluster.cluster)?;
    let file = options.out.join("admin.kubeconfig");
    ensure!(
        trusted_by(&file).is_none_or(|trusted| trusted.position() <= signer.bundle().position()),
        "{} predates a rotation of the CA; copy ca.crt and ca.key into it from a master's pki.dir",
        ca.display()
    );

    let id = cluster_id(&ca)?;
    let is_selected = |name: &String| options.hosts.is_empty() || options.hosts.contains(name);
    for host in cluster.hosts.iter().filter(|host| is_selected(&host.name)) {
        let dir = options.out.join("hosts").join(&host.name);
        signer.write_host(&dir.join("pki"), &raftsman_pki::HostProfile::for_host(cluster, host))?;
        let config = serde_yaml::to_string(&cluster.host_config(host, &id)).context("configuration file")?;
        // It may hold registry credentials.
        raftsman_pki::write_private(&dir.join("config.yaml"), &config)?;
        raftsman_client::outln!("{}: {}", host.name, dir.display());
    }

    let signer = signer.signing_with_newest();
    let admin = signer.issue_client("kubernetes-admin", &["system:masters"])?;
    let masters = cluster.master_servers();
    let text = serde_yaml::to_string(&admin_kubeconfig(
        &cluster.cluster,
        cluster.virtual_server().as_deref(),
        &masters,
        signer.certificate(),
        &admin,
    ))?;

    raftsman_pki::write_private(&file, &text)?;
    raftsman_client::outln!("admin: {}", file.display());

    raftsman_client::outln!("\n{}", next_steps(&options.out, &cluster.config_dir));
    Ok(ExitCode::SUCCESS)
}

fn trusted_by(kubeconfig: &Path) -> Option<CaBundle> {
    let kubeconfig = kube::config::Kubeconfig::read_from(kubeconfig).ok()?;
    CaBundle::parse(&SelectedCluster::from_kubeconfig(&kubeconfig, None, None)?.ca_pem?).ok()
}

fn next_steps(out: &Path, config_dir: &Path) -> String {
    let out = out.display();
    let config_dir = config_dir.display();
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

/// Reads the cluster ID from the CA directory, generating it on first use.
fn cluster_id(ca: &Path) -> anyhow::Result<String> {
    let path = ca.join("cluster-id");
    if let Ok(id) = std::fs::read_to_string(&path) {
        return Ok(id.trim().to_owned());
    }
    let id = raftsman_config::new_cluster_id();
    raftsman_pki::write_public(&path, &format!("{id}\n"))?;
    Ok(id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn next_steps_name_the_bundles_and_the_service() {
        let text = next_steps(Path::new("bundles"), Path::new("/etc/raftsman"));
        for expected in ["bundles/hosts/NAME into /etc/raftsman", "systemctl restart raftsman"] {
            assert!(text.contains(expected), "{text}");
        }
    }
}
