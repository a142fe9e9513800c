//! Fencing leases: the deadline until which a node's fenced pods may run.
//!
//! A node renews its lease with the leader. The deadline uses CLOCK_BOOTTIME, which advances during suspend. All
//! supervisors on the host read it from one shared memory page, so a renewal costs one store regardless of the number
//! of pods. Each supervisor enforces the lease independently, by freezing its pod's cgroup, even if the agent is dead.

use std::path::PathBuf;
use std::time::Duration;

/// The fencing lease of a host.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FencingLease {
    /// Identifies an unbroken sequence of renewals; changes after each lapse. 0 if there has never been a lease.
    pub epoch: u32,
    /// Expiry time on CLOCK_BOOTTIME.
    pub until: Duration,
}

impl FencingLease {
    /// Whether a pod that was admitted in this epoch may run now.
    pub fn admits(&self, epoch: u32, now: Duration) -> bool {
        epoch != 0 && epoch == self.epoch && now < self.until
    }
}

/// The state of a fenced pod with respect to the host's fencing lease.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FenceStatus {
    /// The epoch in which the pod was admitted. 0 if not admitted; the pod then stays frozen.
    pub epoch: u32,
    /// The pod was frozen when a lease expired and has not been readmitted.
    pub frozen: bool,
    /// The pod's fenced volumes have been shut down, or its replicated ones taken from it, so it can never run again.
    #[serde(default)]
    pub volumes_shut_down: bool,
}

/// A file system that is shut down when its pod is frozen. It must hold nothing but one volume.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct FencedVolume {
    pub mount_point: PathBuf,
    /// The block device.
    pub device: PathBuf,
    /// Its `st_rdev`. Nothing is shut down if the mount point shows another device.
    pub device_number: u64,
}
