//! `raftsman up --restore`: creates a new cluster from a backup.

use crate::command::heal::binary_path;
use crate::command::{cluster_dir, contents};
use crate::plan::{Ipv6Ranges, LocalCluster, PlanError, Ranges, choose_ranges, find_overlap};
use anyhow::{Context, bail};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use raftsman_backup::{KeyFile, Manifest, Passphrase};
use raftsman_cli::backup::{PASSPHRASE_ENV, PassphraseOptions, read_keys, unlock, write_keys};
use raftsman_config::{NetworkConfig, Role};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An opened backup to create a cluster from.
pub struct Backup {
    file: PathBuf,
    passphrase: Option<Passphrase>,
    manifest: Manifest,
    keys: Vec<KeyFile>,
}

impl Backup {
    /// Opens a backup, prompting for its passphrase if needed.
    pub fn open(file: &Path, options: &PassphraseOptions) -> anyhow::Result<Self> {
        let context = || format!("--restore {}", file.display());
        let (mut reader, passphrase) = unlock(file, options).with_context(context)?;
        // The restore subprocess opens the backup again and must not prompt.
        if reader.is_encrypted() && !options.is_given() {
            bail!(
                "{}: provide the passphrase with --passphrase-file or the environment variable {PASSPHRASE_ENV}",
                context()
            );
        }
        let keys = read_keys(&mut reader).with_context(context)?;
        Ok(Self { file: file.to_owned(), passphrase, manifest: reader.manifest().clone(), keys })
    }

    /// The backup's pod and Service ranges, which its objects refer to, plus a free range for the hosts. Other local
    /// clusters, including the original, may use the same pod and Service ranges, because those addresses stay inside
    /// the hosts' namespaces.
    pub fn ranges(&self, machine: &[IpNet], others: &[LocalCluster]) -> anyhow::Result<Ranges> {
        let network: NetworkConfig = serde_json::from_str(&self.manifest.network)
            .context("--restore: invalid network settings in the backup")?;

        let pods = network.pod_cidr;
        let services = network.service_cidr;
        let (IpNet::V4(first_pods), IpNet::V4(first_services)) = (pods.first, services.first) else {
            bail!(
                "--restore: the backup has pods in {pods} and Services in {services}, but the primary ranges of a local cluster must be IPv4"
            )
        };
        let second = match (pods.second, services.second) {
            (Some(IpNet::V6(pods)), Some(IpNet::V6(services))) => Some(SecondRanges { pods, services }),
            _ => None,
        };

        Ok(ranges_with_fixed(first_pods, first_services, second, machine, others)?)
    }

    /// Writes the cluster's files, using the backup's CA.
    pub fn write(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        if !self.keys.is_empty() {
            write_keys(&cluster.dir.join("pki"), &self.keys)?;
        }
        cluster_dir::write(cluster)
    }

    /// Restores the first master's data. The other masters start empty and replicate from it.
    pub fn restore(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        let restored = self.restore_first_master(cluster);
        if restored.is_err() {
            contents::abandon(cluster)?;
        }

        restored
    }

    fn restore_first_master(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        let first = cluster.hosts_with_role(Role::Master).next().context("no master is planned")?;
        let mut command = Command::new(binary_path()?);
        command.arg("restore").arg(&self.file).arg("--config").arg(cluster.host_dir(first).join("config.yaml"));
        if let Some(passphrase) = &self.passphrase {
            command.env(PASSPHRASE_ENV, passphrase.reveal());
        }
        let output = command.stdin(Stdio::null()).output().context("restore the first master")?;
        if !output.status.success() {
            bail!("--restore {}: {}", self.file.display(), String::from_utf8_lossy(&output.stderr).trim());
        }
        Ok(())
    }
}

/// The IPv6 ranges of a dual-stack backup.
#[derive(Clone, Copy)]
struct SecondRanges {
    pods: Ipv6Net,
    services: Ipv6Net,
}

/// Keeps the given pod and Service ranges, and chooses a free range for the hosts.
fn ranges_with_fixed(
    pods: Ipv4Net,
    services: Ipv4Net,
    ipv6: Option<SecondRanges>,
    machine: &[IpNet],
    others: &[LocalCluster],
) -> Result<Ranges, PlanError> {
    let pods_v6 = ipv6.map(|ranges| ranges.pods);
    let services_v6 = ipv6.map(|ranges| ranges.services);
    let fixed = [
        ("pods", Some(IpNet::V4(pods))),
        ("Services", Some(IpNet::V4(services))),
        ("pods", pods_v6.map(IpNet::V6)),
        ("Services", services_v6.map(IpNet::V6)),
    ];

    for (purpose, range) in fixed.into_iter().filter_map(|(purpose, range)| Some((purpose, range?))) {
        if let Some(other) = others.iter().find(|other| find_overlap(range, &[other.subnet.into()]).is_some()) {
            let remedy = format!(
                "the hosts of cluster {0:?} have it. `raftsman down --name {0}` removes that cluster",
                other.name
            );
            return Err(PlanError::BackupRangeInUse { what: purpose, range, other: other.subnet.into(), remedy });
        }
        if let Some(other) = find_overlap(range, machine) {
            let remedy = "by this machine (see `ip route`). Free it, or restore on another machine".to_owned();
            return Err(PlanError::BackupRangeInUse { what: purpose, range, other, remedy });
        }
    }

    let mut taken = machine.to_vec();
    taken.extend(fixed.into_iter().filter_map(|(_, range)| range));
    taken.extend(others.iter().flat_map(LocalCluster::ranges));
    let chosen = choose_ranges(&taken)?;
    let ipv6 = match ipv6 {
        Some(SecondRanges { pods, services }) => {
            chosen.with_ipv6(&taken)?.ipv6.map(|free| Ipv6Ranges { pods, services, ..free })
        }
        None => None,
    };

    Ok(Ranges { pods, services, ipv6, ..chosen })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::heal;
    use crate::net::Namespaces;

    #[test]
    fn no_host_starts_after_an_interrupted_restore() {
        let dir = tempfile::tempdir().unwrap();
        let mut planned = LocalCluster::plan("copy", dir.path(), "c", choose_ranges(&[]).unwrap(), 1, 0).unwrap();
        planned.restoring = true;
        cluster_dir::write(&planned).unwrap();

        let cluster = cluster_dir::read(dir.path()).unwrap().unwrap();
        let error = heal::ensure_process(&cluster, &cluster.hosts[0], &Namespaces::default()).unwrap_err();

        assert!(error.to_string().contains("run `raftsman up --restore` again"), "{error}");
    }

    #[test]
    fn restores_next_to_original_cluster() {
        let ranges = choose_ranges(&[]).unwrap();
        let saved = LocalCluster::plan("local", Path::new("/x"), "c", ranges, 3, 3).unwrap();
        let machine = [saved.subnet.into(), "192.0.2.0/24".parse().unwrap()];
        let restored =
            ranges_with_fixed(ranges.pods, ranges.services, None, &machine, std::slice::from_ref(&saved)).unwrap();
        assert_eq!(
            (restored.pods, restored.services),
            (ranges.pods, ranges.services),
            "the restored objects refer to these ranges"
        );
        assert_eq!(restored.hosts.to_string(), "10.89.1.0/24");
    }

    #[test]
    fn range_conflict_names_cause_and_remedy() {
        let ranges = choose_ranges(&[]).unwrap();
        let other = LocalCluster::plan("other", Path::new("/x"), "c", ranges, 1, 1).unwrap();
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let error = ranges_with_fixed(net("10.89.0.0/16"), ranges.services, None, &[], std::slice::from_ref(&other))
            .unwrap_err()
            .to_string();
        assert!(error.contains("10.89.0.0/16") && error.contains("`raftsman down --name other`"), "{error}");
        let error = ranges_with_fixed(ranges.pods, ranges.services, None, &[net("10.96.7.0/24").into()], &[])
            .unwrap_err()
            .to_string();
        assert!(error.contains("Services") && error.contains("10.96.7.0/24") && error.contains("ip route"), "{error}");
    }
}
