//! A pod's root: making it and removing it.

use crate::border::{MountPropagation, PodSpec, PodStatus, RuntimeError};
use crate::cgroup::{self, PodLimits};
use crate::images::{blocking, disk};
use crate::pods::config::PodPaths;
use crate::pods::local::Inner;
use crate::pods::status::{self, Found, PodRecord, Released, RootRecord};
use crate::pods::{adopt, client, files, ids, log_place, pidfd};
use crate::supervisor::protocol::{BOOT_FILE, Boot, Fencing, PROCESS_FILE, Request};
use crate::supervisor::record;
use crate::sys;
use nix::fcntl::OFlag;
use nix::unistd::pipe2;
use std::fs;
use std::io::{self, Read};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// A supervisor that is not stopped itself ends in less.
const POLITELY: Duration = Duration::from_secs(3);
/// Processes that were killed are gone after this at the latest.
const PATIENCE: Duration = Duration::from_secs(10);
/// Nobody mounts as many over each other.
const MOST: usize = 64;
/// The directory of a pod's volumes that other machines have.
const REMOTE: &str = "remote";

/// Makes a pod, or finds it made.
pub(crate) async fn create(inner: &Arc<Inner>, spec: &PodSpec) -> Result<PodStatus, RuntimeError> {
    let _lock = inner.lock_pod(&spec.uid).await;
    let paths = inner.config.pod(&spec.uid);
    if paths.released().exists() {
        return Err(released(&spec.uid));
    }
    if !paths.record().exists() {
        let (inner, spec, paths) = (inner.clone(), spec.clone(), paths.clone());
        blocking(move || prepare(&inner, &spec, &paths)).await?;
    }
    adopt::watch(inner.clone(), spec.uid.clone()).await?;
    let (config, uid) = (inner.config.clone(), spec.uid.clone());
    blocking(move || status::pod(&config, &uid)).await
}

fn released(uid: &str) -> RuntimeError {
    RuntimeError::Invalid(format!("pod {uid} has ended and was released; it cannot run again"))
}

/// What a pod stands on and a start of the machine takes away: its cgroup with the limits, its shared memory, and, if the power
/// went, what its files hold. Again: what is there stays.
pub(crate) fn ground(inner: &Inner, record: &PodRecord, paths: &PodPaths) -> Result<(), RuntimeError> {
    let spec = &record.spec;
    let about = format!("pod {}/{}", spec.namespace, spec.name);
    let group = inner.config.pod_group(&spec.uid);
    fs::create_dir_all(paths.shm()).map_err(disk(&about))?;
    inner.hierarchies.create(&group, true).map_err(disk(&about))?;
    PodLimits::from(spec).apply(&inner.hierarchies, &group).map_err(disk(&about))?;
    if !spec.host_ipc && !sys::is_mount_point(&paths.shm()) {
        sys::mount_tmpfs(&paths.shm(), "mode=1777,size=64m").map_err(disk(&about))?;
    }
    files::provide(&paths.directory, spec, &record.addresses()).map_err(disk(&about))
}

fn prepare(inner: &Inner, spec: &PodSpec, paths: &PodPaths) -> Result<(), RuntimeError> {
    if spec.own_users && (spec.host_network || spec.host_pid || spec.host_ipc) {
        return Err(RuntimeError::Invalid(
            "hostUsers: false does not go with hostNetwork, hostPID or hostIPC".to_owned(),
        ));
    }
    let mut record = PodRecord { spec: spec.clone(), address: None, second_address: None, first_id: None };
    ground(inner, &record, paths)?;
    let _choosing = spec.own_users.then(|| inner.ids.lock());
    record.first_id = spec.own_users.then(|| ids::allocate(&inner.config, &spec.uid)).transpose()?;
    // The record last: a pod without one was never made.
    record::write(&paths.record(), &record).map_err(disk(format!("pod {}/{}", spec.namespace, spec.name)))
}

/// Starts a pod's supervisor and pins its namespaces. Blocks until it is ready.
pub(crate) fn spawn(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    if paths.released().exists() {
        return Err(released(uid));
    }
    let record = status::record_of(&paths, uid)?;
    let spec = &record.spec;
    let about = format!("pod {}/{}: supervisor", spec.namespace, spec.name);
    // Every pod has a host name of its own, so this one is always pinned.
    if !sys::is_mount_point(&paths.pins.join("uts")) {
        record::write_passing(&paths.root(), &RootRecord { since: SystemTime::now() }).map_err(disk(&about))?;
    }
    let boot = Boot {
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
        others: inner.neighbours(),
        cgroup: inner.config.supervisors_group(),
        fencing: spec
            .fenced
            .then(|| Fencing { page: inner.config.promise_page.clone(), group: inner.config.pod_group(uid) }),
        termination_grace: spec.termination_grace,
    };
    record::write_passing(&paths.file(BOOT_FILE), &boot).map_err(disk(&about))?;
    let log =
        fs::OpenOptions::new().create(true).append(true).open(paths.file("supervisor.log")).map_err(disk(&about))?;
    let (told, stdout) = pipe2(OFlag::O_CLOEXEC).map_err(io::Error::from).map_err(disk(&about))?;
    // From here on it is waited for by the pod's monitor, by its pidfd.
    let pid = inner.nursery.bring_up(&inner.config, &paths.directory, &stdout, &log).map_err(disk(&about))?;
    drop(stdout);
    let mut word = String::new();
    fs::File::from(told).read_to_string(&mut word).map_err(disk(&about))?;
    if word != "ready\n" {
        let ended = put_down(pid);
        let why = word.trim().trim_start_matches("error: ");
        let why = if why.is_empty() { ended.as_str() } else { why };
        return Err(RuntimeError::Transient(format!("{about}: {why}")));
    }
    pin(&paths, spec, pid, status::processes(&paths).and_then(|processes| processes.pause).map(|pause| pause.pid))
        .map_err(disk(&about))
}

/// Ends a supervisor that did not come up, and says how it has ended.
fn put_down(pid: i32) -> String {
    let ended = || {
        let ended = sys::wait_child(pid)?;
        Some(ended.signal.map_or_else(|| format!("ended with {}", ended.code), |signal| format!("signal {signal}")))
    };
    let deadline = Instant::now() + POLITELY;
    loop {
        if let Some(ended) = ended() {
            return ended;
        }
        if Instant::now() > deadline {
            sys::kill_pid(pid, libc::SIGKILL);
        }
        if sys::start_time(pid).is_none() {
            return "it has ended".to_owned();
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Pins a pod's namespaces by bind mounts, so that they and their paths outlive the supervisor.
pub(crate) fn pin(paths: &PodPaths, spec: &PodSpec, pid: i32, pause: Option<i32>) -> io::Result<()> {
    fs::create_dir_all(&paths.pins)?;
    let kinds = [
        ("net", !spec.host_network, Some(pid)),
        ("ipc", !spec.host_ipc, Some(pid)),
        ("uts", true, Some(pid)),
        ("pid", spec.share_pid && !spec.host_pid, pause),
    ];
    for (name, own, holder) in kinds {
        let target = paths.pins.join(name);
        if let (true, Some(holder)) = (own, holder)
            && !sys::is_mount_point(&target)
        {
            sys::bind_file(Path::new(&format!("/proc/{holder}/ns/{name}")), &target)?;
        }
    }
    Ok(())
}

/// Records the pod's addresses.
pub(crate) async fn set_addresses(inner: &Arc<Inner>, uid: &str, addresses: Vec<IpAddr>) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    let (paths, uid) = (inner.config.pod(uid), uid.to_owned());
    blocking(move || {
        let mut record = status::record_of(&paths, &uid)?;
        (record.address, record.second_address) = (addresses.first().copied(), addresses.get(1).copied());
        files::provide(&paths.directory, &record.spec, &record.addresses())
            .and_then(|()| record::write(&paths.record(), &record))
            .map_err(disk(format!("pod {uid}")))
    })
    .await
}

/// Takes away all of a pod that will never run again but its records and logs.
pub(crate) async fn release(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    let paths = inner.config.pod(uid);
    status::record_of(&paths, uid)?;
    if status::containers(&paths).iter().any(Found::is_running) {
        return Err(RuntimeError::Invalid(format!("pod {uid} has a container that runs; stop it first")));
    }
    // The mark first: from here on nobody revives it, whatever becomes of the rest.
    let mark =
        |whole| record::write(&paths.released(), &Released { whole }).map_err(disk(format!("release pod {uid}")));
    mark(false)?;
    end(inner, uid).await?;
    let (worker, name) = (inner.clone(), uid.to_owned());
    blocking(move || clear(&worker, &name)).await?;
    mark(true)?;
    inner.tell(uid);
    Ok(())
}

fn clear(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let about = format!("release pod {uid}");
    unground(inner, uid, &about)?;
    for directory in ["volumes", "subpaths", "shm"] {
        unless_gone(sys::remove_tree(&paths.file(directory)), &about)?;
    }
    unless_gone(fs::remove_file(paths.file(PROCESS_FILE)), &about)
}

/// Removes a pod with everything that is its own. A pod that is not there is removed.
pub(crate) async fn remove(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    let _lock = inner.lock_pod(uid).await;
    end(inner, uid).await?;
    let (worker, name) = (inner.clone(), uid.to_owned());
    blocking(move || sweep(&worker, &name)).await?;
    inner.tell(uid);
    Ok(())
}

/// Ends all processes of a pod, and the watching.
async fn end(inner: &Arc<Inner>, uid: &str) -> Result<(), RuntimeError> {
    if let Some(monitor) = inner.monitors.lock().remove(uid) {
        monitor.abort();
    }
    inner.pipes.release(uid);
    let paths = inner.config.pod(uid);
    if !paths.directory.exists() && !paths.pins.exists() {
        return Ok(());
    }
    let (worker, group) = (inner.clone(), inner.config.pod_group(uid));
    blocking(move || cgroup::kill_all(&worker.hierarchies, &group, PATIENCE).map_err(disk("remove pod"))).await?;
    if let Some(processes) = status::processes(&paths) {
        // Politely first: it reaps what was just killed.
        let _ = tokio::time::timeout(POLITELY, client::ask(&paths.directory, &Request::Shutdown)).await;
        for process in [Some(processes.supervisor), processes.pause, processes.guard].into_iter().flatten() {
            if let Some(handle) = sys::PidFd::open(process.pid, process.start_time) {
                handle.kill(libc::SIGKILL);
            }
            if tokio::time::timeout(PATIENCE, pidfd::ended(process)).await.is_err() {
                return Err(RuntimeError::Transient(format!("pod {uid}: process {} does not end", process.pid)));
            }
        }
    }
    Ok(())
}

/// Unmounts what this agent has mounted for the pod, at the places where it does that: the table of all mounts grows with the
/// machine's pods.
fn unmount(paths: &PodPaths) -> io::Result<()> {
    let below = |directory: &Path| -> Vec<PathBuf> {
        fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
    };
    let volumes = below(&paths.file("volumes")).into_iter();
    for place in volumes.chain(below(&paths.pins)).chain([paths.shm()]) {
        let mut left = MOST;
        while sys::is_mount_point(&place) {
            sys::detach(&place)?;
            left -= 1;
            if left == 0 {
                return Err(io::Error::other(format!("{} is still mounted", place.display())));
            }
        }
    }
    let_go(&paths.directory)
}

/// Unmounts what the pod of this directory has of volumes that outlive it, whole or in parts.
fn let_go(directory: &Path) -> io::Result<()> {
    for container in fs::read_dir(directory.join("subpaths")).into_iter().flatten() {
        vacate(&container?.path())?;
    }
    vacate(&directory.join(REMOTE))
}

/// Unmounts all that is mounted in a directory, and removes the empty places. No server is asked, for it may not answer. Of what is
/// mounted nothing is ever removed, also when it comes only now.
fn vacate(directory: &Path) -> io::Result<()> {
    let gone = |path: &Path| {
        let removed = match fs::remove_dir(path) {
            // The place of a file.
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
        let place = entry?.path();
        let mut left = MOST;
        loop {
            sys::detach(&place)?;
            match gone(&place) {
                Err(error) if error.kind() == io::ErrorKind::ResourceBusy && left > 0 => left -= 1,
                done => {
                    done?;
                    break;
                }
            }
        }
    }
    gone(directory)
}

/// Removes what was a pod's directory.
pub(crate) fn discard(directory: &Path) -> io::Result<()> {
    let_go(directory)?;
    sys::remove_tree(directory)
}

/// Takes away the pod's mounts, namespaces and cgroup.
fn unground(inner: &Inner, uid: &str, about: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let shares = |found: &Found| {
        found.record.spec.mounts.iter().any(|mount| mount.propagation == MountPropagation::Bidirectional)
    };
    // What containers have mounted in the pod's volumes for others may be anywhere there, and is not the pod's to remove.
    if status::containers(&paths).iter().any(shares) {
        sys::unmount_below(&[&paths.file("volumes")]).map_err(disk(about))?;
    }
    unmount(&paths).map_err(disk(about))?;
    cgroup::remove(&inner.hierarchies, &inner.config.pod_group(uid)).map_err(disk(about))?;
    unless_gone(fs::remove_dir_all(&paths.pins), about)
}

fn unless_gone(result: io::Result<()>, about: &str) -> Result<(), RuntimeError> {
    match result {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(disk(about)(error)),
        _ => Ok(()),
    }
}

fn sweep(inner: &Inner, uid: &str) -> Result<(), RuntimeError> {
    let paths = inner.config.pod(uid);
    let about = format!("remove pod {uid}");
    for container in status::containers(&paths) {
        inner.images.release(&container.directory);
    }
    unground(inner, uid, &about)?;
    log_place::forget_pod(&inner.config, uid);
    // Renamed first: a crash in the middle leaves no half of a pod.
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    let trash = inner.config.trash().join(format!("{uid}-{stamp}"));
    unless_gone(fs::rename(&paths.directory, &trash), &about)?;
    unless_gone(discard(&trash), &about)
}
