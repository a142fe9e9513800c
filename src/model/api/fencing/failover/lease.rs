//! Decides which leases a pod runs on.

use crate::replicated::{claim_names, group_name};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use std::sync::Arc;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LeaseSource {
    /// It has no replicated volume. If it is fenced, then by its node's lease.
    Node,
    /// All its claims are replicated volumes, whose quorums alone keep it running.
    Volumes,
    /// It also has another claim, so it needs its node's lease as well, if that would fence it.
    Both,
}

impl LeaseSource {
    /// `bound_volume` looks up a claim by name.
    pub fn of(pod: &Pod, bound_volume: impl Fn(&str) -> Option<Arc<PersistentVolume>>) -> Self {
        let is_replicated = |claim: &String| bound_volume(claim).is_some_and(|volume| group_name(&volume).is_some());
        let (replicated, others): (Vec<_>, Vec<_>) = claim_names(pod).partition(is_replicated);

        match (replicated.is_empty(), others.is_empty()) {
            (true, _) => Self::Node,
            (false, true) => Self::Volumes,
            (false, false) => Self::Both,
        }
    }
}
