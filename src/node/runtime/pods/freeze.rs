//! Freezes a pod's containers for a few seconds, so that a backup sees its volumes at one instant.
//!
//! A helper process holds each freeze, as it does a fault, and ends it if the agent dies or hangs.

use super::local::Inner;
use super::{PodsConfig, status};
use crate::cgroup::Freezer;
use crate::faults::helper::DEADLINE_GRACE;
use crate::faults::{ActiveEffect, Effect, end_stranded};
use crate::interface::{ContainerPhase, RuntimeError};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a freeze is remembered, which is longer than a probe takes.
const MEMORY: Duration = Duration::from_secs(3600);

/// The current and recent freezes of a host.
pub(crate) struct Freezes {
    journal: PathBuf,
    /// When the last freeze of each pod has ended or will end, by UID.
    ends: Mutex<HashMap<String, Instant>>,
}

impl Freezes {
    /// Ends the freezes of an agent that was killed together with its helpers. Blocks.
    pub(crate) fn open(config: &PodsConfig) -> Self {
        let journal = config.state_dir.join("freezes");
        end_stranded(&journal);

        Self { journal, ends: Mutex::default() }
    }

    pub(crate) fn was_frozen_since(&self, uid: &str, since: Instant) -> bool {
        self.ends.lock().get(uid).is_some_and(|end| *end >= since)
    }

    fn record_end(&self, uid: &str, end: Instant) {
        let mut ends = self.ends.lock();
        ends.retain(|_, end| end.elapsed() < MEMORY);
        ends.insert(uid.to_owned(), end);
    }
}

/// The frozen containers of a pod. Dropping this thaws them, unless fencing has frozen the pod too.
pub struct FrozenPod {
    inner: Arc<Inner>,
    uid: String,
    /// By cgroup.
    containers: Vec<(String, ActiveEffect)>,
}

impl FrozenPod {
    /// Blocks.
    pub(crate) fn freeze(inner: Arc<Inner>, uid: &str, limit: Duration) -> Result<Self, RuntimeError> {
        let containers = status::pod(&inner.config, uid)?.containers;
        inner.freezes.record_end(uid, Instant::now() + limit);
        let mut frozen = Self { inner, uid: uid.to_owned(), containers: Vec::new() };

        for container in containers.iter().filter(|container| matches!(container.phase, ContainerPhase::Running { .. }))
        {
            let group = format!("{}/{}", frozen.inner.config.pod_cgroup(uid), container.id);
            let duration = limit.saturating_sub(DEADLINE_GRACE);
            let effect = ActiveEffect::start(Effect::Freeze, &group, duration, &frozen.inner.freezes.journal);

            let context = format!("failed to freeze container {}", container.name);
            frozen.containers.push((group, effect.map_err(|cause| RuntimeError::Io { context, cause })?));
        }

        Ok(frozen)
    }

    /// Whether nothing has thawed a container meanwhile.
    pub fn is_intact(&self) -> bool {
        self.containers.iter().all(|(group, _)| {
            Freezer::new(&self.inner.hierarchies, group).is_some_and(|freezer| freezer.is_frozen() || !freezer.exists())
        })
    }
}

impl Drop for FrozenPod {
    fn drop(&mut self) {
        self.containers.clear();
        self.inner.freezes.record_end(&self.uid, Instant::now());
    }
}
