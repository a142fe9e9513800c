//! Combines the leases that a pod runs on.

use crate::interface::FencingLease;
use crate::pods::{LeasePage, VolumeLease};
use crate::supervisor::protocol::FencingConfig;
use std::io;
use std::time::Duration;

/// The node's lease, that of the pod's replicated volumes, or both.
#[derive(Debug)]
pub(crate) struct PodLease {
    node: Option<LeasePage>,
    volumes: Option<VolumeLease>,
}

impl PodLease {
    pub(crate) fn open(config: &FencingConfig) -> io::Result<Self> {
        let volumes = config.volume_page.as_deref().map(VolumeLease::open_at).transpose()?;
        let needs_node = volumes.is_none() || !config.ignores_node_lease;

        Ok(Self { node: needs_node.then(|| LeasePage::open(&config.page)).transpose()?, volumes })
    }

    /// The earlier expiry, in the node's epoch if the pod needs the node's lease.
    pub(crate) fn read(&self) -> FencingLease {
        let unlimited = FencingLease { epoch: VolumeLease::EPOCH, until: Duration::MAX };
        let node = self.node.as_ref().map_or(unlimited, LeasePage::read);

        FencingLease {
            until: self.volumes.as_ref().map_or(node.until, |volumes| volumes.expiry().min(node.until)),
            ..node
        }
    }

    pub(crate) fn has_volumes(&self) -> bool {
        self.volumes.is_some()
    }

    /// Whether a replicated volume was taken from the pod, so that it must never run again.
    pub(crate) fn has_ended(&self) -> bool {
        self.volumes.as_ref().is_some_and(VolumeLease::has_ended)
    }

    /// The epoch in which the pod may run again without a new grant. `granted` is that of its last one, or 0.
    ///
    /// A lapse of the node's lease changes its epoch, so this only ever undoes a lapse of the volumes' lease.
    pub(crate) fn resumable_epoch(&self, granted: u32) -> u32 {
        match (&self.node, &self.volumes) {
            (_, None) => 0,
            (None, Some(_)) => VolumeLease::EPOCH,
            (Some(_), Some(_)) => granted,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_runs_only_while_all_its_leases_are_valid() {
        let directory = tempfile::tempdir().unwrap();
        let at = Duration::from_secs;
        let page = directory.path().join("node");
        let node = LeasePage::open(&page).unwrap();
        let volumes = VolumeLease::open(directory.path(), "a").unwrap();

        let volume_page = Some(VolumeLease::path(directory.path(), "a"));
        let config = FencingConfig { page, volume_page, ..FencingConfig::default() };
        let both = PodLease::open(&config).unwrap();
        let only_volumes = PodLease::open(&FencingConfig { ignores_node_lease: true, ..config }).unwrap();
        let resumes = |lease: &PodLease, now| lease.read().admits(lease.resumable_epoch(7), at(now));

        node.write(FencingLease { epoch: 7, until: at(30) });
        assert!(!resumes(&both, 0) && !resumes(&only_volumes, 0), "never renewed");

        volumes.set_expiry(at(40));
        assert!(resumes(&both, 29) && !resumes(&both, 30));
        assert!(resumes(&only_volumes, 39) && !resumes(&only_volumes, 40));

        node.write(FencingLease { epoch: 8, until: at(60) });
        assert!(!resumes(&both, 31), "a new epoch needs a new grant");

        volumes.end();
        volumes.set_expiry(at(50));
        assert!(only_volumes.has_ended() && !resumes(&only_volumes, 0));
    }
}
