//! Pod sandbox lifecycle: create, release and remove.

use crate::cgroup::{self, PodLimits};
use crate::images::{blocking, io_error};
use crate::interface::{MountPropagation, PodSpec, PodStatus, RuntimeError};
use crate::pods::config::PodPaths;
use crate::pods::local::Inner;
use crate::pods::status::{self, PodRecord, ReleaseRecord, SandboxRecord, StoredContainer};
use crate::pods::{client, etc_files, id_ranges, log_paths, monitor, pidfd};
use crate::presence::may_exist;
use crate::supervisor::protocol::{
    BOOT_FILE, BootConfig, CONTAINERS, FENCE_FILE, FencingConfig, MESSAGE_FILE, PROCESS_FILE, Request, STATE_FILE,
};
use crate::supervisor::{record, spill};
use nix::fcntl::OFlag;
use nix::unistd::pipe2;
use raftsman_sys as sys;
use std::fs;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A supervisor that is not stopped exits within this time.
const GRACEFUL_EXIT_TIMEOUT: Duration = Duration::from_secs(3);
/// How long to wait for killed processes to disappear.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);
/// Upper bound on mounts stacked on one mount point.
const MAX_STACKED_MOUNTS: usize = 64;
/// The subdirectory for a pod's network volumes.
const REMOTE_VOLUMES_DIR: &str = "remote";

/// Creates a pod sandbox, or returns the existing one.
pub(crate) async fn create(inner: &Arc<Inner>, spec: &PodSpec) -> Result<PodStatus, RuntimeError> {
    let _lock = inner.lock_pod(&spec.uid).await;
    let paths = inner.config.pod(&spec.uid);
    let is_recorded = may_exist(&paths.record());
    if !is_recorded {
        // Spilled records outlast a state directory that is deleted as a whole, and a static pod returns with the same UID.
        discard_spilled_records(&paths);
    }

    if paths.is_released() {
        return Err(released_error(&spec.uid));
    }

    if !is_recorded {
        let inner = inner.clone();
        let spec = spec.clone();
        let paths = paths.clone();
        blocking(move || prepare(&inner, &spec, &paths)).await?;
    }

    if is_recorded || paths.file(PROCESS_FILE).exists() {
        monitor::watch(inner.clone(), spec.uid.clone()).await?;
    } else {
        monitor::watch_new(inner, spec.uid.clone()).await?;
    }

    let config = inner.config.clone();
    let uid = spec.uid.clone();
    blocking(move || status::pod(&config, &uid)).await
}

fn released_error(uid: &str) -> RuntimeError {
    RuntimeError::Invalid(format!("pod {uid} has ended and was released; it cannot run again"))
}

/// Sets up what a reboot removes: the pod's cgroup and limits, its `/dev/shm`, and its `/etc` files, whose content a
/// power cut may have lost. Idempotent.
pub(crate) fn ensure_resources(inner: &Inner, record: &PodRecord, paths: &PodPaths) -> Result<(), RuntimeError> {
    let spec = &record.spec;
    let context = format!("pod {}/{}", spec.namespace, spec.name);
    let group = inner.config.pod_cgroup(&spec.uid);
    fs::create_dir_all(paths.shm()).map_err(io_error(&context))?;
    inner.hierarchies.create_parent(&group).map_err(io_error(&context))?;
    PodLimits::from(spec).apply(&inner.hierarchies, &group).map_err(io_error(&context))?;
    if !spec.host_ipc && !sys::is_mount_point(&paths.shm()) {
        sys::mount_tmpfs(&paths.shm(), "mode=1777,size=64m").map_err(io_error(&context))?;
    }
    etc_files::write_all(&paths.directory, spec, &record.addresses()).map_err(io_error(&context))
}

/// Limits the huge pages of a pod in which no container runs. A limit below what a running container has mapped would kill
/// it with SIGBUS, and release 0.2.0 did not limit pods that request none.
pub(crate) fn limit_huge_pages(inner: &Inner, spec: &PodSpec) -> Result<(), RuntimeError> {
    let group = inner.config.pod_cgroup(&spec.uid);

    cgroup::limit_huge_pages(&inner.hierarchies, &group, &spec.huge_pages)
        .map_err(io_error(format!("pod {}/{}", spec.namespace, spec.name)))
}

fn prepare(inner: &Inner, spec: &PodSpec, paths: &PodPaths) -> Result<(), RuntimeError> {
    if spec.own_users && (spec.host_network || spec.host_pid || spec.host_ipc) {
        return Err(RuntimeError::Invalid(
            "hostUsers: false cannot be combined with hostNetwork, hostPID or hostIPC".to_owned(),
        ));
    }
    cgroup::require_huge_page_limits(&inner.hierarchies, cgroup::POOLS_DIR.as_ref())
        .map_err(io_error(format!("pod {}/{}", spec.namespace, spec.name)))?;

    let mut record = PodRecord { spec: spec.clone(), address: None, second_address: None, first_id: None };
    ensure_resources(inner, &record, paths)?;
    limit_huge_pages(inner, spec)?;
    let _allocation_lock = spec.own_users.then(|| inner.id_allocation.lock());
    record.first_id = spec.own_users.then(|| id_ranges::allocate(&inner.config, &spec.uid)).transpose()?;
    // Write the record last: a pod without a record counts as never created.
    record::write(&paths.record(), &record).map_err(io_error(format!("pod {}/{}", spec.namespace, spec.name)))
}

/// Starts a pod's supervisor and pins its namespaces. Blocks until it is ready.
pub(crate) fn spawn_supervisor(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    if paths.is_released() {
        return Err(released_error(uid));
    }

    let record = status::read_record(&paths, uid)?;
    let spec = &record.spec;
    let context = format!("pod {}/{}: supervisor", spec.namespace, spec.name);

    // Every pod has its own UTS namespace, so a missing pin means that the namespaces will be new.
    if !sys::is_mount_point(&paths.pins.join("uts")) {
        let sandbox = SandboxRecord { since: SystemTime::now(), boot_id: record::boot_id() };
        record::write_volatile(&paths.sandbox_record(), &sandbox).map_err(io_error(&context))?;
    }

    let boot = BootConfig {
        hostname: spec.nodename().to_owned(),
        first_id: record.first_id,
        host_network: spec.host_network,
        host_ipc: spec.host_ipc,
        host_pid: spec.host_pid,
        share_pid: spec.share_pid,
        sysctls: spec.sysctls.clone(),
        pins: paths.pins.clone(),
        pods: inner.config.pods(),
        all_pins: inner.config.pins(),
        others: inner.other_agent_mounts(),
        cgroup: inner.config.supervisors_cgroup(),
        fencing: (spec.fenced || spec.has_volume_lease).then(|| FencingConfig {
            page: inner.config.lease_page.clone(),
            group: inner.config.pod_cgroup(uid),
            volume_page: spec.has_volume_lease.then(|| super::VolumeLease::path(&inner.config.volume_lease_dir, uid)),
            ignores_node_lease: !spec.fenced,
        }),
        termination_grace: spec.termination_grace,
    };
    record::write_volatile(&paths.file(BOOT_FILE), &boot).map_err(io_error(&context))?;

    let log = fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(paths.file("supervisor.log"))
        .map_err(io_error(&context))?;
    let (ready_pipe, stdout) = pipe2(OFlag::O_CLOEXEC).map_err(io::Error::from).map_err(io_error(&context))?;
    // From here on, the pod's monitor waits for the process through its pidfd.
    let pid =
        inner.nursery.spawn_supervisor(&inner.config, &paths.directory, &stdout, &log).map_err(io_error(&context))?;
    drop(stdout);

    let mut message = String::new();
    fs::File::from(ready_pipe).read_to_string(&mut message).map_err(io_error(&context))?;
    if message != "ready\n" {
        let exit = reap_failed_supervisor(pid);
        let reason = message.trim().trim_start_matches("error: ");
        let reason = if reason.is_empty() { exit.as_str() } else { reason };
        return Err(RuntimeError::Transient(format!("{context}: {reason}")));
    }

    pin_namespaces(
        &paths,
        spec,
        pid,
        status::processes(&paths)?.and_then(|processes| processes.pause).map(|pause| pause.pid),
    )
    .map_err(io_error(&context))
}

/// Waits for a supervisor that failed to start, killing it if necessary, and describes its exit.
fn reap_failed_supervisor(pid: i32) -> String {
    let exit = || {
        let exit = sys::wait_child(pid)?;
        Some(exit.signal.map_or_else(|| format!("exited with code {}", exit.code), |signal| format!("signal {signal}")))
    };

    let deadline = Instant::now() + GRACEFUL_EXIT_TIMEOUT;
    loop {
        if let Some(exit) = exit() {
            return exit;
        }
        if Instant::now() > deadline {
            sys::kill_pid(pid, libc::SIGKILL);
        }
        if sys::start_time(pid).is_none() {
            return "exited".to_owned();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Pins a pod's namespaces with bind mounts, so that they and their paths outlive the supervisor.
pub(crate) fn pin_namespaces(paths: &PodPaths, spec: &PodSpec, pid: i32, pause: Option<i32>) -> io::Result<()> {
    fs::create_dir_all(&paths.pins)?;

    let kinds = [
        ("net", !spec.host_network, Some(pid)),
        ("ipc", !spec.host_ipc, Some(pid)),
        ("uts", true, Some(pid)),
        ("pid", spec.share_pid && !spec.host_pid, pause),
    ];
    for (name, is_private, holder) in kinds {
        let target = paths.pins.join(name);
        if let (true, Some(holder)) = (is_private, holder)
            && !sys::is_mount_point(&target)
        {
            sys::bind_file(Path::new(&format!("/proc/{holder}/ns/{name}")), &target)?;
        }
    }

    Ok(())
}

pub(crate) async fn set_addresses(inner: &Arc<Inner>, uid: &str, addresses: Vec<IpAddr>) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    let paths = inner.config.pod(uid);
    let uid = uid.to_owned();

    blocking(move || {
        let mut record = status::read_record(&paths, &uid)?;
        record.address = addresses.first().copied();
        record.second_address = addresses.get(1).copied();
        etc_files::write_all(&paths.directory, &record.spec, &record.addresses())
            .and_then(|()| record::write(&paths.record(), &record))
            .map_err(io_error(format!("pod {uid}")))
    })
    .await
}

fn ensure_stopped(paths: &PodPaths, uid: &str) -> Result<(), RuntimeError> {
    if status::containers(paths)?.iter().any(StoredContainer::is_running) {
        return Err(RuntimeError::Invalid(format!("pod {uid} has a running container; stop it first")));
    }
    Ok(())
}

pub(crate) async fn stop_supervisor(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    ensure_stopped(&inner.config.pod(uid), uid)?;
    kill_processes(inner, uid).await
}

/// Frees everything of a terminated pod except its records and logs.
pub(crate) async fn release(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    let paths = inner.config.pod(uid);
    status::read_record(&paths, uid)?;
    ensure_stopped(&paths, uid)?;

    // Write the marker first, so that the pod is never restarted even if the rest fails.
    let mark = |marker: ReleaseRecord| {
        record::write_or_spill(&paths.released(), &marker).map_err(io_error(format!("release pod {uid}")))
    };
    mark(ReleaseRecord { whole: false })?;
    kill_processes(inner, uid).await?;

    let worker = inner.clone();
    let name = uid.to_owned();
    blocking(move || remove_runtime_files(&worker, &name)).await?;
    mark(ReleaseRecord { whole: true })?;

    inner.notify(uid);
    Ok(())
}

fn remove_runtime_files(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let context = format!("release pod {uid}");
    remove_resources(inner, uid, &context)?;
    for directory in ["volumes", "subpaths", "shm"] {
        ignore_not_found(sys::remove_tree(&paths.file(directory)), &context)?;
    }

    // An eviction must free all that the pod's containers have written.
    for file in ["hosts", "hostname", "resolv.conf"] {
        ignore_not_found(fs::remove_file(paths.file(file)), &context)?;
    }
    for container in status::containers(&paths)? {
        for name in ["upper", super::rootfs::EMPTY_VOLUMES, MESSAGE_FILE] {
            ignore_not_found(sys::remove_tree(&container.directory.join(name)), &context)?;
        }
    }

    // There may be room now for the exits that the supervisor had to spill.
    container_state_files(&paths).iter().for_each(|file| spill::write_back(file));

    ignore_not_found(fs::remove_file(paths.file(PROCESS_FILE)), &context)
}

fn container_state_files(paths: &PodPaths) -> Vec<PathBuf> {
    let containers = fs::read_dir(paths.file(CONTAINERS)).into_iter().flatten().flatten();

    containers.map(|container| container.path().join(STATE_FILE)).collect()
}

pub(super) fn discard_spilled_records(paths: &PodPaths) {
    for file in spillable_records(paths) {
        spill::discard(&file);
    }
}

/// The records of a pod that may have been spilled.
fn spillable_records(paths: &PodPaths) -> Vec<PathBuf> {
    [container_state_files(paths), vec![paths.released(), paths.file(FENCE_FILE)]].concat()
}

/// Removes a pod and all its state. Succeeds if the pod does not exist.
pub(crate) async fn remove(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    kill_processes(inner, uid).await?;
    let worker = inner.clone();
    let name = uid.to_owned();
    blocking(move || delete_pod_state(&worker, &name)).await?;
    inner.pipes.release(uid);
    inner.notify(uid);
    Ok(())
}

/// Stops monitoring the pod and kills all its processes.
async fn kill_processes(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    if let Some(monitor) = inner.monitors.lock().remove(uid) {
        monitor.abort();
    }

    // Let a restart in progress record its supervisor. If it hangs, go on with the processes that are recorded.
    let _lock = tokio::time::timeout(KILL_TIMEOUT, inner.lock_supervisor(uid)).await;
    inner.pipes.release(uid);

    let paths = inner.config.pod(uid);
    if !may_exist(&paths.directory) && !may_exist(&paths.pins) {
        return Ok(());
    }

    let worker = inner.clone();
    let group = inner.config.pod_cgroup(uid);
    blocking(move || cgroup::kill_all(&worker.hierarchies, &group, KILL_TIMEOUT).map_err(io_error("remove pod")))
        .await?;

    if let Some(processes) = status::processes(&paths)? {
        // Ask first, so that the supervisor reaps the processes just killed.
        let _ = tokio::time::timeout(GRACEFUL_EXIT_TIMEOUT, client::call(&paths.directory, &Request::Shutdown)).await;
        for process in [Some(processes.supervisor), processes.pause, processes.guard].into_iter().flatten() {
            if let Ok(Some(handle)) = sys::PidFd::open(process.pid, process.start_time) {
                handle.kill(libc::SIGKILL);
            }

            let exit = async {
                match processes.pause == Some(process) {
                    true => pidfd::wait_for_namespace_init(process).await,
                    false => pidfd::wait_for_exit(process).await,
                }
            };
            if tokio::time::timeout(KILL_TIMEOUT, exit).await.is_err() {
                return Err(RuntimeError::Transient(format!("pod {uid}: process {} did not exit", process.pid)));
            }
        }
    }

    Ok(())
}

/// Unmounts the pod's mounts at their known locations. This avoids reading the mount table, which grows with the number
/// of pods.
fn unmount(paths: &PodPaths) -> io::Result<()> {
    let entries = |directory: &Path| -> Vec<PathBuf> {
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };

    let volumes = entries(&paths.file("volumes")).into_iter();
    for mount_point in volumes.chain(entries(&paths.pins)).chain([paths.shm(), super::spec_files::mount_point(paths)]) {
        let mut left = MAX_STACKED_MOUNTS;
        while sys::is_mount_point(&mount_point) {
            sys::detach(&mount_point)?;
            left -= 1;
            if left == 0 {
                return Err(io::Error::other(format!("{} is still mounted", mount_point.display())));
            }
        }
    }

    unmount_external_volumes(&paths.directory)
}

/// Unmounts the subpaths and network volumes in a pod directory. Their data outlives the pod.
fn unmount_external_volumes(directory: &Path) -> io::Result<()> {
    let fault_disks = directory.join(crate::faults::disk::POD_DIRECTORY);
    if fault_disks.exists() {
        sys::unmount_below(&[&fault_disks])?;
    }

    for container in fs::read_dir(directory.join("subpaths")).into_iter().flatten() {
        unmount_entries(&container?.path())?;
    }
    unmount_entries(&directory.join(REMOTE_VOLUMES_DIR))
}

/// Detaches every mount in a directory and removes the empty mount points. Never contacts a file server, which may be
/// unresponsive. Never deletes mounted data, even if a mount appears concurrently.
fn unmount_entries(directory: &Path) -> io::Result<()> {
    let remove_empty = |path: &Path| {
        let removed = match fs::remove_dir(path) {
            // The mount point of a file.
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => fs::remove_file(path),
            removed => removed,
        };
        match removed {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                Err(io::Error::new(error.kind(), format!("{}: {error}", path.display())))
            }
            _ => Ok(()),
        }
    };

    for entry in fs::read_dir(directory).into_iter().flatten() {
        let mount_point = entry?.path();
        let mut left = MAX_STACKED_MOUNTS;
        loop {
            sys::detach(&mount_point)?;
            match remove_empty(&mount_point) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && left > 0 => left -= 1,
                done => {
                    done?;
                    break;
                }
            }
        }
    }

    remove_empty(directory)
}

pub(crate) fn remove_pod_dir(directory: &Path) -> io::Result<()> {
    unmount_external_volumes(directory)?;
    sys::remove_tree(directory)
}

/// Removes the pod's mounts, namespaces and cgroup.
fn remove_resources(inner: &Inner, uid: &str, context: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let has_bidirectional_mount = |container: &StoredContainer| {
        container.record.spec.mounts.iter().any(|mount| mount.propagation == MountPropagation::Bidirectional)
    };

    // With bidirectional propagation, containers may have mounted foreign data anywhere in the volumes. It must not be
    // deleted.
    if status::containers(&paths)?.iter().any(has_bidirectional_mount) {
        sys::unmount_below(&[&paths.file("volumes")]).map_err(io_error(context))?;
    }

    unmount(&paths).map_err(io_error(context))?;
    cgroup::remove(&inner.hierarchies, &inner.config.pod_cgroup(uid)).map_err(io_error(context))?;
    ignore_not_found(fs::remove_dir_all(&paths.pins), context)
}

fn ignore_not_found(result: io::Result<()>, context: &str) -> Result<(), RuntimeError> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(io_error(context)(error)),
        _ => Ok(()),
    }
}

fn delete_pod_state(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let context = format!("remove pod {uid}");

    for container in status::containers(&paths)? {
        inner.images.release_lease(&container.directory);
    }
    remove_resources(inner, uid, &context)?;
    log_paths::remove_pod_logs(&inner.config, uid);

    // Rename first, so that a crash leaves no half-deleted pod.
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    let trash = inner.config.trash().join(format!("{uid}-{stamp}"));
    let spillable = spillable_records(&paths);
    match fs::rename(&paths.directory, &trash) {
        // Even a rename can need space. The pod's record then outlasts its data, so that a crash leaks none of that.
        Err(error) if spill::is_out_of_space(&error) => {
            for directory in ["volumes", CONTAINERS] {
                ignore_not_found(sys::remove_tree(&paths.file(directory)), &context)?;
            }
            ignore_not_found(remove_pod_dir(&paths.directory), &context)?;
        }
        renamed => ignore_not_found(renamed, &context)?,
    }

    spillable.iter().for_each(|file| spill::discard(file));
    ignore_not_found(remove_pod_dir(&trash), &context)
}
