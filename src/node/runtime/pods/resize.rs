//! In-place resize of a running pod and its containers.

use crate::cgroup::{self, PodLimits};
use crate::images::{blocking, io_error};
use crate::interface::{PodSize, Resize, RuntimeError};
use crate::pods::local::Inner;
use crate::pods::status::{self, CONTAINER_FILE, StoredContainer};
use crate::supervisor::record;
use std::sync::Arc;

/// Applies the new limits. Changes nothing if memory usage exceeds any new limit.
pub(crate) async fn resize(inner: &Arc<Inner>, uid: &str, desired: &Resize) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    let worker = inner.clone();
    let uid = uid.to_owned();
    let desired = desired.clone();
    blocking(move || apply(&worker, &uid, &desired)).await
}

fn apply(inner: &Inner, uid: &str, desired: &Resize) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let mut pod = status::read_record(&paths, uid)?;
    let context = format!("pod {}/{}", pod.spec.namespace, pod.spec.name);
    let group = inner.config.pod_cgroup(uid);
    let before = pod.spec.size();

    let (running, exited): (Vec<_>, Vec<_>) =
        status::containers(&paths)?.into_iter().partition(StoredContainer::is_running);

    let mut changes = Vec::new();
    let mut violations = check_memory_limit(inner, &group, "pod", before.memory, desired.pod.memory);
    for container in running {
        let Some(limits) = desired.containers.get(&container.record.spec.name) else { continue };
        let subject = format!("container {:?}", container.record.spec.name);
        violations.extend(check_memory_limit(
            inner,
            &container.record.cgroup,
            &subject,
            container.record.spec.limits.memory,
            limits.memory,
        ));
        changes.push((container, limits));
    }

    if !violations.is_empty() {
        return Err(RuntimeError::Transient(format!("cannot decrease memory limits: {}", violations.join(", "))));
    }

    let set_pod_size = |set_pod_size: PodSize| PodLimits::from(set_pod_size).apply(&inner.hierarchies, &group);
    set_pod_size(before.envelope(desired.pod)).map_err(io_error(&context))?;
    for (mut container, limits) in changes {
        PodLimits::from(limits).apply(&inner.hierarchies, &container.record.cgroup).map_err(io_error(&context))?;
        container.record.spec.limits.clone_from(limits);
        record::write(&container.directory.join(CONTAINER_FILE), &container.record).map_err(io_error(&context))?;
    }

    // An exited container keeps its cgroup, and cgroup v1 rejects a CPU quota below that of a child.
    let cpu_quota = desired.pod.cpu_quota;
    for container in exited.iter().filter(|container| container.record.spec.limits.cpu_quota > cpu_quota) {
        let lowered = PodLimits::from(PodSize { cpu_shares: None, cpu_quota, memory: None });
        lowered.apply(&inner.hierarchies, &container.record.cgroup).map_err(io_error(&context))?;
    }

    set_pod_size(desired.pod).map_err(io_error(&context))?;
    let PodSize { cpu_shares, cpu_quota, memory } = desired.pod;
    pod.spec.cpu_shares = cpu_shares;
    pod.spec.cpu_quota = cpu_quota;
    pod.spec.memory = memory;
    record::write(&paths.record(), &pod).map_err(io_error(&context))
}

/// Reports a decreased limit that is not above current usage, which would cause an OOM kill.
fn check_memory_limit(
    inner: &Inner,
    group: &str,
    subject: &str,
    before: Option<i64>,
    limit: Option<i64>,
) -> Vec<String> {
    let Some(limit) = limit.filter(|limit| before.is_none_or(|before| *limit < before)) else { return Vec::new() };

    let used = cgroup::memory_usage(&inner.hierarchies, group).and_then(|used| i64::try_from(used).ok());
    let used = used.filter(|used| *used >= limit);
    used.map(|used| format!("attempting to set {subject} memory limit ({limit}) below current usage ({used})"))
        .into_iter()
        .collect()
}
