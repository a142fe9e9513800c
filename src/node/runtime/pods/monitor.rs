//! Monitors pod supervisors and restarts them when they die. Containers keep running throughout.

use crate::images::blocking;
use crate::interface::RuntimeError;
use crate::pods::client::{self, Client};
use crate::pods::config::PodPaths;
use crate::pods::full_disk::{self, ExitWatcher};
use crate::pods::local::Inner;
use crate::pods::{pidfd, pipes, sandbox, status};
use crate::presence::may_exist;
use crate::supervisor::protocol::{InitExit, ProcessId, Reply, Request};
use raftsman_sys as sys;
use raftsman_util::task;
use std::collections::HashSet;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::{Duration, SystemTime};
use tokio::sync::OwnedRwLockWriteGuard;
use tokio::time::sleep;

/// Initial delay between attempts to restart a supervisor.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Attempts to report a container exit to the supervisor, 100 ms apart.
const MAX_REPORT_ATTEMPTS: u32 = 100;
const MAX_RETRY_DELAY: Duration = Duration::from_secs(15);
/// How long to wait for a restart that another task has begun.
const RESTART_TIMEOUT: Duration = Duration::from_secs(30);
/// How often to reap orphans while adopted containers are running.
const REAP_INTERVAL: Duration = Duration::from_secs(1);

/// Ensures that the pod has a supervisor and starts monitoring it.
pub(crate) async fn watch(inner: Arc<Inner>, uid: String) -> Result<(), RuntimeError> {
    if inner.monitors.lock().get(&uid).is_some_and(|monitor| !monitor.is_finished())
        && status::is_supervisor_alive(&inner.config.pod(&uid))?
    {
        return Ok(());
    }
    if let Some(old) = inner.monitors.lock().remove(&uid) {
        old.abort();
    }
    let result = ensure_supervisor(&inner, &uid).await;
    start_monitor(&inner, uid, result.is_ok());
    result
}

/// Starts and monitors the first supervisor of a pod whose resources were just set up. There is nothing to recover.
pub(crate) async fn watch_new(inner: &Arc<Inner>, uid: String) -> Result<(), RuntimeError> {
    let worker = inner.clone();
    let name = uid.clone();
    let result = blocking(move || sandbox::spawn_supervisor(&worker, &name)).await;
    start_monitor(inner, uid, result.is_ok());
    result
}

/// Replaces the pod's monitor. Also called after a supervisor failed to start, so that the monitor retries.
fn start_monitor(inner: &Arc<Inner>, uid: String, has_supervisor: bool) {
    let monitor = task::spawn(monitor(Arc::downgrade(inner), uid.clone(), has_supervisor));
    if let Some(old) = inner.monitors.lock().insert(uid, monitor.abort_handle()) {
        old.abort();
    }
}

/// Starts a supervisor if none is running.
async fn ensure_supervisor(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    // The caller may hold the pod's lock, which its removal needs.
    let lock = tokio::time::timeout(RESTART_TIMEOUT, inner.lock_supervisor(uid)).await.map_err(|_| {
        RuntimeError::Transient(format!("pod {uid}: its new supervisor is not ready after {RESTART_TIMEOUT:?}"))
    })?;

    if !status::is_supervisor_alive(&inner.config.pod(uid))? {
        restart_supervisor(inner, uid, lock).await?;
    } else {
        // If the agent restarted in a new mount namespace, the namespace pins are gone although the namespaces exist.
        let worker = inner.clone();
        let uid = uid.to_owned();

        blocking(move || {
            // As in a restart: the pod's removal must wait for these pins, also when it has aborted the monitor.
            let _lock = lock;

            let paths = worker.config.pod(&uid);
            let record = status::read_record(&paths, &uid)?;
            let Some(processes) = status::processes(&paths)? else {
                return Ok(());
            };
            let pause = processes.pause.map(|pause| pause.pid);
            sandbox::pin_namespaces(&paths, &record.spec, processes.supervisor.pid, pause)
                .map_err(crate::images::io_error(format!("pod {uid}: pin namespaces")))
        })
        .await?;
    }

    Ok(())
}

async fn restart_supervisor(
    inner: &Arc<Inner>,
    uid: &str,
    lock: OwnedRwLockWriteGuard<()>,
) -> Result<(), RuntimeError> {
    pipes::sync(inner, uid).await;
    let paths = inner.config.pod(uid);

    let running: Vec<ProcessId> = status::containers(&paths)?
        .iter()
        .filter(|container| container.is_running())
        .filter_map(|container| container.state.as_ref()?.process)
        .collect();
    let earlier = status::processes(&paths)?;
    let holder = first_alive(&running)?;
    if let Some(holder) = holder {
        let record = status::read_record(&paths, uid)?;
        let pause = earlier.and_then(|processes| processes.pause).map(|pause| pause.pid);
        sandbox::pin_namespaces(&paths, &record.spec, holder.pid, pause)
            .map_err(crate::images::io_error(format!("pod {uid}: pin namespaces")))?;
    }

    // The containers may have been reparented to this process; then only it can collect their exit status.
    for process in running.iter().copied() {
        task::spawn(collect_exit(Arc::downgrade(inner), uid.to_owned(), process));
    }
    if !running.is_empty() {
        task::spawn(reap_strays(running));
    }

    let guard = earlier.and_then(|processes| processes.guard);
    let worker = inner.clone();
    let name = uid.to_owned();
    blocking(move || {
        // This closure runs on when its monitor is aborted, so it owns the lock.
        let _lock = lock;

        // Recreate the cgroups and mounts, which a reboot removes.
        let paths = worker.config.pod(&name);
        let record = status::read_record(&paths, &name)?;
        sandbox::ensure_resources(&worker, &record, &paths)?;
        if holder.is_none() {
            sandbox::limit_huge_pages(&worker, &record.spec)?;
        }
        sandbox::spawn_supervisor(&worker, &name)?;

        // The new supervisor has killed the old one's guard, which was reparented to this process. Reap it.
        if let Some(guard) = guard {
            task::spawn(pidfd::wait_for_exit(guard));
        }
        Ok(())
    })
    .await
}

fn first_alive(processes: &[ProcessId]) -> Result<Option<ProcessId>, RuntimeError> {
    for process in processes.iter().copied() {
        if pidfd::is_alive(process)? {
            return Ok(Some(process));
        }
    }
    Ok(None)
}

/// Waits for a container that has lost its supervisor, and sees to it that its exit is recorded.
async fn collect_exit(inner: Weak<Inner>, uid: String, process: ProcessId) {
    let exit = pidfd::wait_for_exit(process).await;
    let status = exit.map(|exit| InitExit { code: exit.code, signal: exit.signal, at: SystemTime::now() });

    tokio::join!(
        report_exit(&inner, &uid, process, status),
        full_disk::ensure_exit_recorded(&inner, &uid, process, status),
    );
}

/// Reports the exit status of an adopted container to the new supervisor.
async fn report_exit(inner: &Weak<Inner>, uid: &str, process: ProcessId, status: Option<InitExit>) {
    let Some(exit) = status else { return };

    let request = Request::Reaped { process, code: exit.code, signal: exit.signal };
    for _ in 0..MAX_REPORT_ATTEMPTS {
        let Some(paths) = inner.upgrade().map(|inner| inner.config.pod(uid)) else {
            return;
        };
        if client::call(&paths.directory, &request).await.is_ok() {
            return;
        }
        sleep(Duration::from_millis(100)).await;
    }
}

/// Reaps unrecorded orphans of a dead supervisor, such as exec processes. As zombies they would keep the init process
/// of their PID namespace from exiting. Container processes are recognized by being in another session.
async fn reap_strays(adopted: Vec<ProcessId>) {
    let own_session = sys::session_of(std::process::id() as i32);
    let adopted_pids: HashSet<i32> = adopted.iter().map(|process| process.pid).collect();

    loop {
        // Check before reaping, so that one more pass runs after the last container has exited.
        let last = !adopted.iter().any(|process| sys::start_time(process.pid) == Some(process.start_time));
        for child in sys::children() {
            let stray = !adopted_pids.contains(&child)
                && sys::state_of(child) == Some('Z')
                && sys::session_of(child) != own_session;
            if stray {
                sys::wait_child(child);
            }
        }

        if last {
            return;
        }
        sleep(REAP_INTERVAL).await;
    }
}

async fn monitor(inner: Weak<Inner>, uid: String, mut has_supervisor: bool) {
    let mut delay = RETRY_DELAY;
    loop {
        let Some(strong) = inner.upgrade() else {
            return;
        };
        let paths = strong.config.pod(&uid);
        if !may_exist(&paths.record()) || paths.is_released() {
            return;
        }

        if !std::mem::take(&mut has_supervisor)
            && let Err(error) = ensure_supervisor(&strong, &uid).await
        {
            tracing::warn!(pod = %uid, %error, "failed to start pod supervisor");
            // The old supervisor's last events may be lost.
            strong.notify(&uid);
            drop(strong);
            sleep(delay).await;
            delay = (delay * 2).min(MAX_RETRY_DELAY);
            continue;
        }

        delay = RETRY_DELAY;
        pipes::sync(&strong, &uid).await;
        // Events from before the subscription are lost.
        strong.notify(&uid);
        let supervisor = status::processes(&paths).ok().flatten().map(|processes| processes.supervisor);
        drop(strong);

        let events = forward_events(&inner, &uid, &paths);
        let Some(supervisor) = supervisor else {
            events.await;
            continue;
        };

        // The connection can outlive the supervisor: a child that has not reached execve shares it.
        let mut exit = pin!(pidfd::wait_for_exit(supervisor));
        tokio::select! {
            _ = &mut exit => {}
            // The connection is closed: reap the supervisor once it has exited.
            () = events => {
                let _ = tokio::time::timeout(RETRY_DELAY, exit).await;
            }
        }
    }
}

/// Passes on the supervisor's change notifications until its connection closes or the runtime is dropped.
async fn forward_events(inner: &Weak<Inner>, uid: &str, paths: &PodPaths) {
    let mut exits = ExitWatcher::default();
    exits.sync(inner, uid, paths);

    let Ok(mut connection) = Client::connect(&paths.directory) else { return };
    let Some(socket) = inner.upgrade().map(|inner| inner.config.held_socket.clone()) else { return };
    if connection.send(&Request::Subscribe, socket.as_deref().map(OwnedFd::as_raw_fd).as_slice()).await.is_err() {
        return;
    }
    while let Ok(Some(reply)) = connection.receive().await {
        exits.sync(inner, uid, paths);
        let Some(inner) = inner.upgrade() else { return };
        if matches!(reply, Reply::Changed | Reply::Done) {
            pipes::sync(&inner, uid).await;
            inner.notify(uid);
        }
    }
}
