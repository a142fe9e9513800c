//! In-place pod resize.

use crate::interface::{Limits, PodSpec};
use std::collections::BTreeMap;

/// Pod-level limits, in kernel units.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PodSize {
    /// As [`PodSpec::cpu_shares`].
    pub cpu_shares: Option<u64>,
    /// As [`PodSpec::cpu_quota`].
    pub cpu_quota: Option<i64>,
    /// As [`PodSpec::memory`].
    pub memory: Option<i64>,
}

impl PodSize {
    /// The smallest size that covers both. Applied during a resize, because no container limit may exceed the pod's
    /// while containers are updated one by one.
    pub fn envelope(self, other: Self) -> Self {
        let larger = |a: Option<i64>, b: Option<i64>| Some(a?.max(b?));
        Self {
            cpu_shares: self.cpu_shares.max(other.cpu_shares),
            cpu_quota: larger(self.cpu_quota, other.cpu_quota),
            memory: larger(self.memory, other.memory),
        }
    }
}

impl PodSpec {
    pub fn size(&self) -> PodSize {
        PodSize { cpu_shares: self.cpu_shares, cpu_quota: self.cpu_quota, memory: self.memory }
    }
}

/// The new limits of a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Resize {
    pub pod: PodSize,
    /// The containers whose limits change, by name.
    pub containers: BTreeMap<String, Limits>,
}
