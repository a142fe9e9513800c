//! `raftsman up --restore`: a new cluster that begins with what a backup holds.

use crate::command::heal::raftsman;
use crate::command::members;
use crate::plan::{LocalCluster, PlanError, Ranges, SecondRanges, choose_ranges, overlapped};
use anyhow::{Context, bail};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use raftsman_api::config::{NetworkConfig, Role};
use raftsman_backup::{KeyFile, Manifest, Passphrase};
use raftsman_cli::backup::{PassphraseOptions, VARIABLE, keys, unlock, write_keys};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A backup that a cluster is to begin with.
pub struct Backup {
    file: PathBuf,
    passphrase: Option<Passphrase>,
    manifest: Manifest,
    keys: Vec<KeyFile>,
}

impl Backup {
    /// Opens a backup; asks for its passphrase if it needs one.
    pub fn open(file: &Path, options: &PassphraseOptions) -> anyhow::Result<Self> {
        let about = || format!("--restore {}", file.display());
        let (mut reader, passphrase) = unlock(file, options).with_context(about)?;
        // The process that restores opens it again and is not to ask again.
        if reader.sealed() && !options.is_given() {
            bail!("{}: give its passphrase by --passphrase-file or the variable {VARIABLE}", about());
        }
        let keys = keys(&mut reader).with_context(about)?;
        Ok(Self { file: file.to_owned(), passphrase, manifest: reader.manifest().clone(), keys })
    }

    /// The saved cluster's own ranges of pods and Services, which its objects name, and a free one for the hosts. Other local
    /// clusters may have the same ones, also the one that was saved: pods' addresses stay within the hosts' namespaces.
    pub fn ranges(&self, machine: &[IpNet], others: &[LocalCluster]) -> anyhow::Result<Ranges> {
        let network: NetworkConfig =
            serde_json::from_str(&self.manifest.network).context("--restore: the network settings in the backup")?;
        let (pods, services) = (network.pod_cidr, network.service_cidr);
        let (IpNet::V4(first_pods), IpNet::V4(first_services)) = (pods.first, services.first) else {
            bail!(
                "--restore: the saved cluster has pods in {pods} and Services in {services}: the first addresses of local clusters \
                 are IPv4"
            )
        };
        let second = match (pods.second, services.second) {
            (Some(IpNet::V6(pods)), Some(IpNet::V6(services))) => Some((pods, services)),
            _ => None,
        };
        Ok(keep(first_pods, first_services, second, machine, others)?)
    }

    /// Writes the cluster's files, under the backup's authority.
    pub fn write(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        if !self.keys.is_empty() {
            write_keys(&cluster.dir.join("pki"), &self.keys)?;
        }
        members::write(cluster)
    }

    /// Writes the first master's data. The others start empty and get it from that one.
    pub fn restore(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        let restored = self.first_master(cluster);
        if restored.is_err() {
            // Without its plan there is no cluster, and nothing that starts it without the backup.
            members::forget(cluster)?;
        }
        restored
    }

    fn first_master(&self, cluster: &LocalCluster) -> anyhow::Result<()> {
        let first = cluster.of(Role::Master).next().context("no master is planned")?;
        let mut command = Command::new(raftsman()?);
        command.arg("restore").arg(&self.file).arg("--config").arg(cluster.host_dir(first).join("config.yaml"));
        if let Some(passphrase) = &self.passphrase {
            command.env(VARIABLE, passphrase.reveal());
        }
        let done = command.stdin(Stdio::null()).output().context("restore the first master")?;
        if !done.status.success() {
            bail!("--restore {}: {}", self.file.display(), String::from_utf8_lossy(&done.stderr).trim());
        }
        Ok(())
    }
}

/// These ranges of pods and Services, and a free one for the hosts.
fn keep(
    pods: Ipv4Net,
    services: Ipv4Net,
    second: Option<(Ipv6Net, Ipv6Net)>,
    machine: &[IpNet],
    others: &[LocalCluster],
) -> Result<Ranges, PlanError> {
    let (of_pods, of_services) = second.unzip();
    let kept = [
        ("pods", Some(IpNet::V4(pods))),
        ("Services", Some(IpNet::V4(services))),
        ("pods", of_pods.map(IpNet::V6)),
        ("Services", of_services.map(IpNet::V6)),
    ];
    for (what, range) in kept.into_iter().filter_map(|(what, range)| Some((what, range?))) {
        if let Some(other) = others.iter().find(|other| overlapped(range, &[other.subnet.into()]).is_some()) {
            let remedy = format!(
                "the hosts of cluster {0:?} have it. `raftsman down --name {0}` removes that cluster",
                other.name
            );
            return Err(PlanError::Kept { what, range, other: other.subnet.into(), remedy });
        }
        if let Some(other) = overlapped(range, machine) {
            let remedy = "by this machine (see `ip route`). Free it, or restore on another machine".to_owned();
            return Err(PlanError::Kept { what, range, other, remedy });
        }
    }
    let mut taken = machine.to_vec();
    taken.extend(kept.into_iter().filter_map(|(_, range)| range));
    taken.extend(others.iter().flat_map(LocalCluster::ranges));
    let chosen = choose_ranges(&taken)?;
    let second = match second {
        Some((pods, services)) => chosen.dual(&taken)?.second.map(|free| SecondRanges { pods, services, ..free }),
        None => None,
    };
    Ok(Ranges { pods, services, second, ..chosen })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_cluster_is_restored_beside_the_one_that_was_saved() {
        let ranges = choose_ranges(&[]).unwrap();
        let saved = LocalCluster::plan("local", Path::new("/x"), "c", ranges, 3, 3).unwrap();
        let machine = [saved.subnet.into(), "192.0.2.0/24".parse().unwrap()];
        let restored = keep(ranges.pods, ranges.services, None, &machine, std::slice::from_ref(&saved)).unwrap();
        assert_eq!((restored.pods, restored.services), (ranges.pods, ranges.services), "its objects name them");
        assert_eq!(restored.hosts.to_string(), "10.89.1.0/24");
    }

    #[test]
    fn what_is_in_the_way_is_named_with_what_to_do() {
        let ranges = choose_ranges(&[]).unwrap();
        let other = LocalCluster::plan("other", Path::new("/x"), "c", ranges, 1, 1).unwrap();
        let net = |text: &str| text.parse::<Ipv4Net>().unwrap();
        let error = keep(net("10.89.0.0/16"), ranges.services, None, &[], std::slice::from_ref(&other))
            .unwrap_err()
            .to_string();
        assert!(error.contains("10.89.0.0/16") && error.contains("`raftsman down --name other`"), "{error}");
        let error =
            keep(ranges.pods, ranges.services, None, &[net("10.96.7.0/24").into()], &[]).unwrap_err().to_string();
        assert!(error.contains("Services") && error.contains("10.96.7.0/24") && error.contains("ip route"), "{error}");
    }
}
