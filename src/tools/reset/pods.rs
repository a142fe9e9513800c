//! The cgroups of a node's pods, their supervisors, the DNS resolver and the volume process.

use crate::host::Host;
use raftsman_cli::machine::Cgroups;
use std::collections::BTreeSet;
use std::fs::{self, File};
use std::sync::mpsc;
use std::time::Duration;

const SUPERVISORS: &str = "supervisors";
/// The shortest UID that raftsman generates: that of a static pod.
const MIN_UID_LENGTH: usize = 32;
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// The parent cgroup is not killed as a whole: local clusters are below the default one.
#[derive(Default)]
pub struct PodCgroups {
    groups: Vec<Cgroups>,
    /// raftsman created the parent, and removes it once it is empty.
    owns_parent: bool,
}

impl PodCgroups {
    pub fn find(host: &Host) -> anyhow::Result<Self> {
        if !host.is_node() {
            return Ok(Self::default());
        }
        let path = host.config.pods_cgroup().trim_matches('/');
        // Without any hierarchy, no pod has ever started.
        let Ok(parent) = Cgroups::at(path) else { return Ok(Self::default()) };
        let uids = host.pod_uids();
        let owns_parent = path.split('/').next() == Some("raftsman");
        let names = parent.children().into_iter().filter(|name| is_own(name, &uids, owns_parent));
        let groups = names.map(|name| Cgroups::at(format!("{path}/{name}").trim_start_matches('/')));

        // Killing these fails the I/O of replicated volumes, so no pod and no unmount can wait for a quorum.
        let volumes = Cgroups::at(host.config.volumes_cgroup().trim_start_matches('/'))?;
        let volumes = host.node_dir().join(raftsman_api::replicated::PROCESS_DIR).exists().then_some(Ok(volumes));

        Ok(Self { groups: volumes.into_iter().chain(groups).collect::<Result<_, _>>()?, owns_parent })
    }

    pub fn count(&self) -> usize {
        self.groups.len()
    }

    pub fn pids(&self) -> BTreeSet<i32> {
        self.groups.iter().flat_map(Cgroups::pids).collect()
    }

    /// Kills the processes and removes the cgroups. Continues after errors and returns them.
    pub fn remove(&self) -> Vec<anyhow::Error> {
        // Pods come before the supervisors, whose cgroup also holds their processes on a hybrid host.
        let mut errors: Vec<_> = self.groups.iter().filter_map(|group| group.kill().err()).collect();
        errors.extend(self.groups.iter().flat_map(Cgroups::remove));

        if let Some(group) = self.groups.last().filter(|_| self.owns_parent) {
            group.remove_empty_parents();
        }

        errors
    }
}

/// Replicated volumes live on without this host, so they get what it has cached. Killing the volume process afterwards ends the
/// flushes that still wait for a quorum.
pub fn flush_replicated_volumes(host: &Host) {
    let mounts = fs::read_dir(host.node_dir().join(raftsman_api::replicated::MOUNTS_DIR));
    let (sender, results) = mpsc::channel();

    for mount in mounts.into_iter().flatten().flatten() {
        let sender = sender.clone();
        std::thread::spawn(move || {
            let _ = File::open(mount.path().join("mount")).and_then(|root| raftsman_sys::sync_file_system(&root));
            drop(sender);
        });
    }
    drop(sender);

    if results.recv_timeout(FLUSH_TIMEOUT) == Err::<(), _>(mpsc::RecvTimeoutError::Timeout) {
        eprintln!("Warning: a replicated volume was not flushed in time, and loses the writes that were not synced.");
    }
}

/// A pod's cgroup without a record counts only below raftsman's own parent: a kubelet names its cgroups alike.
fn is_own(name: &str, recorded: &[String], owns_parent: bool) -> bool {
    let is_uid = |uid: &str| uid.len() >= MIN_UID_LENGTH && uid.chars().all(|c| c == '-' || c.is_ascii_hexdigit());
    let is_pod = |uid: &str| recorded.iter().any(|known| known == uid) || (owns_parent && is_uid(uid));
    name == SUPERVISORS || name.strip_prefix("pod").is_some_and(is_pod)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn local_clusters_and_pods_of_a_kubelet_are_not_matched() {
        let unrecorded = "pod2f1b0e0c-5a53-4b0e-9f0e-0d4f6a3f5b11";
        for (name, owns_parent, expected) in [
            ("supervisors", false, true),
            ("podstatic", false, true),
            (unrecorded, true, true),
            (unrecorded, false, false),
            ("local", true, false),
            ("pod-a", true, false),
        ] {
            assert_eq!(is_own(name, &["static".to_owned()], owns_parent), expected, "{name}");
        }
    }
}
