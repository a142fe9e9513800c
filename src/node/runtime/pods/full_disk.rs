//! Ends containers on a full disk when their supervisor cannot.
//!
//! A supervisor [spills](crate::supervisor::spill) an exit that it cannot write. Two cases remain for the agent: a pod has no
//! supervisor, because starting one needs disk space, or its supervisor is of release 0.2.0, which only retries the write.

use crate::images::{blocking, io_error};
use crate::interface::{Exit, RuntimeError};
use crate::pods::config::PodPaths;
use crate::pods::local::Inner;
use crate::pods::pidfd;
use crate::pods::status::{self, StoredContainer};
use crate::supervisor::protocol::{ContainerState, InitExit, ProcessId, STATE_FILE};
use crate::supervisor::{record, spill};
use raftsman_sys::PidFd;
use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The time that a supervisor gets to record an exit. It drains the container's output for up to a second first.
const RECORD_TIMEOUT: Duration = Duration::from_secs(2);

const UNKNOWN_STATUS_MESSAGE: &str = "The container's exit status was lost because the node's disk was full.";

/// Signals a container's init process without its supervisor. Returns false unless the disk is full.
pub(super) fn signal(container: &StoredContainer, signal: i32) -> bool {
    if !spill::is_disk_full(&container.directory) {
        return false;
    }

    let state = container.state.as_ref().filter(|state| state.boot_id == record::boot_id());
    if let Some(process) = state.and_then(|state| state.process)
        && let Ok(Some(handle)) = PidFd::open(process.pid, process.start_time)
    {
        handle.kill(signal);
    }

    true
}

/// Records the exit of a dead init process, if a full disk keeps its supervisor from doing so in time. Without a `status`, the
/// container counts as killed. Returns whether the exit is recorded now, by either.
pub(super) async fn ensure_exit_recorded(
    inner: &Weak<Inner>,
    uid: &str,
    process: ProcessId,
    status: Option<InitExit>,
) -> bool {
    // Of several tasks that wait for a process, only one gets its status. That one goes first.
    sleep(if status.is_some() { RECORD_TIMEOUT } else { 2 * RECORD_TIMEOUT }).await;

    let Some(inner) = inner.upgrade() else { return true };
    let _lock = inner.lock_pod(uid).await;
    let paths = inner.config.pod(uid);
    let recorded = blocking(move || record_exit(&paths, process, status)).await;
    inner.notify(uid);

    recorded
        .inspect_err(|error| tracing::warn!(pod = %uid, %error, "failed to record a container's exit"))
        .unwrap_or(false)
}

fn record_exit(paths: &PodPaths, process: ProcessId, status: Option<InitExit>) -> Result<bool, RuntimeError> {
    let is_unrecorded = |state: &ContainerState| state.process == Some(process) && state.exit.is_none();
    let mut containers = status::containers(paths)?.into_iter();
    let unrecorded =
        containers.find_map(|container| Some((container.state.filter(is_unrecorded)?, container.directory)));

    let Some((mut state, directory)) = unrecorded else { return Ok(true) };
    if !spill::is_disk_full(&directory) {
        return Ok(false);
    }

    let status = state.ended.or(status);
    let message = if status.is_some() { "" } else { UNKNOWN_STATUS_MESSAGE }.to_owned();
    let InitExit { code, signal, at: finished_at } = status.unwrap_or_else(InitExit::killed_now);
    state.exit = Some(Exit { code, signal, oom_killed: false, finished_at, message });
    record::write_or_spill(&directory.join(STATE_FILE), &state).map_err(io_error("record an exit"))?;

    Ok(true)
}

/// Watches the containers of a supervisor that cannot spill, and so sends no notification on a full disk.
#[derive(Default)]
pub(super) struct ExitWatcher {
    /// By container ID.
    watched: BTreeSet<String>,
    tasks: JoinSet<()>,
}

impl ExitWatcher {
    /// Starts watching the pod's new containers, unless its supervisor records their exit by itself.
    pub(super) fn sync(&mut self, inner: &Weak<Inner>, uid: &str, paths: &PodPaths) {
        if !status::processes(paths).is_ok_and(|processes| processes.is_some_and(|processes| processes.revision == 0)) {
            return;
        }
        let Ok(mut running) = status::containers(paths) else { return };
        running.retain(StoredContainer::is_running);

        while self.tasks.try_join_next().is_some() {}
        let watched = std::mem::take(&mut self.watched);
        for container in running {
            let id = container.record.id;
            if let Some(process) = container.state.and_then(|state| state.process).filter(|_| !watched.contains(&id)) {
                self.tasks.spawn(watch(inner.clone(), uid.to_owned(), process));
            }
            self.watched.insert(id);
        }
    }
}

async fn watch(inner: Weak<Inner>, uid: String, process: ProcessId) {
    pidfd::wait_without_reaping(process).await;
    while !ensure_exit_recorded(&inner, &uid, process, None).await {}
}
