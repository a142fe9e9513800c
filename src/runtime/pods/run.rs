//! Starting a container, and forgetting one.

use crate::border::{ContainerSpec, Mount, MountPropagation, MountSource, PodSpec, ResolvedImage, RuntimeError};
use crate::images::{blocking, disk};
use crate::pods::client::{self, Refused};
use crate::pods::config::is_plain;
use crate::pods::local::Inner;
use crate::pods::mount_guard::{self, MountGuard};
use crate::pods::plan::{self, HostDevice, Inputs, PidNamespace};
use crate::pods::status::{self, CONTAINER_FILE, ContainerRecord, Found, PodRecord};
use crate::pods::users::{self, Accounts};
use crate::pods::{app_armor, ids, log_place, pipes, rootfs, seccomp, staging};
use crate::supervisor::protocol::{MESSAGE_FILE, Reply, Request, STATE_FILE, StartContainer};
use crate::supervisor::{log_older, record, stage};
use crate::sys;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

fn about(name: &str, uid: &str) -> String {
    format!("container \"{name}\" of pod {uid}")
}

/// Makes and starts one run of a container, or finds it made.
pub(crate) async fn start(inner: &Arc<Inner>, uid: &str, spec: &ContainerSpec) -> Result<String, RuntimeError> {
    if !is_plain(&spec.name) {
        return Err(RuntimeError::Invalid(format!("container name \"{}\" is not a plain word", spec.name)));
    }
    let _lock = inner.lock_container(uid, &spec.name).await;
    let paths = inner.config.pod(uid);
    let about = about(&spec.name, uid);
    if let Some(found) = find(inner, uid, &spec.name, spec.attempt) {
        if found.state.is_some() {
            return Ok(found.record.id);
        }
        // Its start was interrupted before anything ran.
        forget(inner, uid, &found).await?;
    }
    let (worker, owned, wanted) = (inner.clone(), uid.to_owned(), spec.clone());
    let request = blocking(move || prepare(&worker, &owned, &wanted)).await?;
    let id = request.id.clone();
    match client::ask(&paths.directory, &Request::Start(Box::new(request))).await {
        Ok(Reply::Started { .. }) => {
            pipes::hold(inner, uid).await;
            Ok(id)
        }
        Ok(Reply::Unfit { message }) => {
            if let Some(found) = find(inner, uid, &spec.name, spec.attempt) {
                forget(inner, uid, &found).await?;
            }
            Err(RuntimeError::Transient(format!("{about}: {message}")))
        }
        Ok(other) => Err(RuntimeError::Transient(format!("{about}: the supervisor answered {other:?}"))),
        Err(Refused::Failed { message, code }) => {
            let message = mount_guard::explain(&paths.container(&id), message);
            let state = status::never_started(code, message.clone());
            record::write(&paths.container(&id).join(STATE_FILE), &state).map_err(disk(&about))?;
            inner.tell(uid);
            Err(RuntimeError::Invalid(format!("{about} failed to start: {message}")))
        }
        Err(gone) => Err(gone.about(&about)),
    }
}

fn find(inner: &Inner, uid: &str, name: &str, attempt: u32) -> Option<Found> {
    let found = status::containers(&inner.config.pod(uid));
    found.into_iter().find(|it| it.record.spec.name == name && it.record.spec.attempt == attempt)
}

fn prepare(inner: &Inner, uid: &str, spec: &ContainerSpec) -> Result<StartContainer, RuntimeError> {
    let about = about(&spec.name, uid);
    let paths = inner.config.pod(uid);
    let pod = status::record_of(&paths, uid)?;
    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    let id = crate::hex::sha256(format!("{uid}/{}/{}/{stamp}", spec.name, spec.attempt).as_bytes());
    let directory = paths.container(&id);
    fs::create_dir_all(&directory).map_err(disk(&about))?;
    let request = inner.images.hold(&spec.image_id, &directory).and_then(|image| match image {
        Some(image) => describe(inner, &pod, spec, &id, &image),
        None => Err(RuntimeError::ImageAbsent(format!("{about}: its image {} is gone", spec.image_id))),
    });
    if request.is_err() {
        let _ = fs::remove_dir_all(&directory);
        inner.images.release(&directory);
    }
    request
}

/// Writes down what the container is, and gives what its supervisor is to do.
fn describe(
    inner: &Inner,
    PodRecord { spec: pod, first_id, .. }: &PodRecord,
    spec: &ContainerSpec,
    id: &str,
    image: &ResolvedImage,
) -> Result<StartContainer, RuntimeError> {
    let about = about(&spec.name, &pod.uid);
    let paths = inner.config.pod(&pod.uid);
    let directory = paths.container(id);
    let layers = inner.images.layers(&image.id)?;
    let in_container = |error: RuntimeError| match error {
        RuntimeError::Transient(why) => RuntimeError::Transient(format!("{about}: {why}")),
        error => RuntimeError::Invalid(format!("{about}: {error}")),
    };
    let accounts = Accounts::read(&layers).map_err(disk(&about))?;
    let user = users::resolve(&spec.security, &image.config.user, &accounts).map_err(in_container)?;
    if let Some(first) = first_id {
        ids::on_host(&user, *first).map_err(in_container)?;
    }
    let app_armor = app_armor::profile(&spec.security)?;
    if let Some(name) = spec.security.seccomp_profile.as_ref().filter(|_| !spec.security.privileged) {
        if !status::processes(&paths).is_some_and(|processes| processes.own_seccomp) {
            let why = "its pod was begun by a version without seccomp profiles of type Localhost: make the pod again";
            return Err(RuntimeError::Transient(format!("{about}: {why}")));
        }
        seccomp::provide(&inner.config.seccomp_dir, name, &directory)?;
    }
    let cgroup = format!("{}/{id}", inner.config.pod_group(&pod.uid));
    let message = directory.join(MESSAGE_FILE);
    let devices = if spec.security.privileged { devices(Path::new("/dev"), pod.own_users) } else { Vec::new() };
    let pids = pid_namespace(inner, pod, spec)?;
    // A privileged container has the host anyway, and its mounts may propagate there.
    let needs_guard = rootfs::check(&layers, &spec.mounts).map_err(disk(&about))? && !spec.security.privileged;
    let guard = needs_guard.then(|| MountGuard::create(&directory)).transpose().map_err(disk(&about))?;
    rootfs::make_nested_mount_points(&spec.mounts, &paths.file("volumes")).map_err(disk(&about))?;
    let root = if pod.own_users { stage::root() } else { directory.join("rootfs") };
    let image_volumes = match spec.security.read_only_root {
        true => rootfs::image_volumes(&image.config, &layers, &root, &directory).map_err(disk(&about))?,
        false => Vec::new(),
    };
    let mut config = plan::plan(&Inputs {
        pod,
        container: spec,
        image: &image.config,
        user: &user,
        directory: &paths.directory,
        pids: &pids,
        message: &message,
        cgroup: &cgroup,
        unified: inner.hierarchies.unified(),
        oom_group: inner.hierarchies.oom_groups(),
        v1: &inner.hierarchies.v1_mounts(),
        devices: &devices,
        image_volumes: &image_volumes,
        mount_guard: guard.as_ref(),
        masked: &thermal_throttle_paths(),
        app_armor: app_armor.as_deref(),
    })?;
    let staged = if pod.own_users { staging::restage(&mut config, &paths.directory) } else { Vec::new() };
    let log = log_place::of_run(&inner.config.log_dir, pod, &spec.name, spec.attempt);
    let container = ContainerRecord {
        id: id.to_owned(),
        spec: spec.clone(),
        user: (&user).into(),
        env: plan::environment(pod, spec, &image.config, &user),
        cwd: plan::working_dir(spec, &image.config),
        privileges: plan::privileges(&spec.security),
        app_armor,
        cgroup: cgroup.clone(),
        stop_signal: image.config.stop_signal.clone(),
        log: Some(log.clone()),
        created_at: SystemTime::now(),
    };
    let written = fs::write(&message, b"")
        .and_then(|()| fs::set_permissions(&message, fs::Permissions::from_mode(0o666)))
        .and_then(|()| log_place::link(&inner.config.log_dir, pod, &spec.name, spec.attempt, id))
        .and_then(|()| record::write_passing(&directory.join("config.json"), &config))
        .and_then(|()| record::write(&directory.join(CONTAINER_FILE), &container));
    written.map_err(disk(&about))?;
    Ok(StartContainer {
        id: id.to_owned(),
        cgroup,
        layers_root: inner.images.layout().directory("layers"),
        layers,
        log,
        privileges: container.privileges,
        uid: user.uid,
        gid: user.gid,
        cwd: container.cwd,
        tty: spec.tty,
        stdin: spec.stdin,
        stdin_once: spec.stdin_once,
        oom_score_adj: spec.limits.oom_score_adj,
        kill_rest: pids != PidNamespace::Own,
        message_from_log: spec.termination_message_from_log,
        shared: spec.mounts.iter().filter_map(shared).collect(),
        staged,
    })
}

/// That of the container's target, where each container of the pod has one of its own.
fn pid_namespace(inner: &Inner, pod: &PodSpec, spec: &ContainerSpec) -> Result<PidNamespace, RuntimeError> {
    let paths = inner.config.pod(&pod.uid);
    let usual = PidNamespace::of(pod, &paths.directory);
    let (PidNamespace::Own, Some(target)) = (&usual, &spec.target) else { return Ok(usual) };
    let runs = status::containers(&paths).into_iter().filter(|run| run.record.spec.name == *target && run.is_running());
    let mut processes = runs.filter_map(|run| run.state?.process);
    match processes.find(|process| sys::start_time(process.pid) == Some(process.start_time)) {
        Some(process) => Ok(PidNamespace::Joined(format!("/proc/{}/ns/pid", process.pid).into())),
        None => {
            let about = about(&spec.name, &pod.uid);
            Err(RuntimeError::Transient(format!("{about}: its target, container \"{target}\", does not run")))
        }
    }
}

/// The place of the host that a mount shares.
fn shared(mount: &Mount) -> Option<PathBuf> {
    match &mount.source {
        MountSource::Bind(source) if mount.propagation == MountPropagation::Bidirectional => Some(source.clone()),
        _ => None,
    }
}

/// The host's device nodes, for a privileged container. `public`: only those that every user of the host may use.
fn devices(directory: &Path, public: bool) -> Vec<HostDevice> {
    let skipped = ["pts", "shm", "fd", "mqueue", "console", ".udev", "ptmx"];
    let mut found = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = fs::symlink_metadata(entry.path()) else {
            continue;
        };
        if entry.file_name().to_str().is_none_or(|name| skipped.contains(&name)) {
            continue;
        }
        let kind = metadata.file_type();
        if public && metadata.mode() & if kind.is_dir() { 0o001 } else { 0o006 } == 0 {
            continue;
        }
        if kind.is_dir() {
            found.extend(devices(&entry.path(), public));
        } else if kind.is_char_device() || kind.is_block_device() {
            let letter = if kind.is_char_device() { 'c' } else { 'b' };
            let device = metadata.rdev();
            let (major, minor) = (nix::sys::stat::major(device), nix::sys::stat::minor(device));
            let (mode, uid, gid) = (metadata.mode() & 0o777, metadata.uid(), metadata.gid());
            found.push(HostDevice { path: entry.path(), kind: letter, major, minor, mode, uid, gid });
        }
    }
    found.sort();
    found
}

/// Forgets an ended run.
pub(crate) async fn remove(inner: &Arc<Inner>, uid: &str, name: &str, attempt: u32) -> Result<(), RuntimeError> {
    let _lock = inner.lock_container(uid, name).await;
    let Some(found) = find(inner, uid, name, attempt) else {
        return Ok(());
    };
    if found.is_running() {
        return Err(RuntimeError::Invalid(format!("{} is running; stop it first", about(name, uid))));
    }
    forget(inner, uid, &found).await?;
    let log = found.log(&inner.config.pod(uid));
    for path in std::iter::once(log.clone()).chain((1..8).map(|n| log_older(&log, n))) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(disk(path.display())(error));
            }
            _ => {}
        }
    }
    Ok(())
}

async fn forget(inner: &Arc<Inner>, uid: &str, found: &Found) -> Result<(), RuntimeError> {
    let about = about(&found.record.spec.name, uid);
    let paths = inner.config.pod(uid);
    let request = Request::Remove { id: found.record.id.clone(), cgroup: found.record.cgroup.clone() };
    client::ask(&paths.directory, &request).await.map_err(|error| error.about(&about))?;
    let (worker, directory) = (inner.clone(), found.directory.clone());
    let (uid, run) = (uid.to_owned(), found.record.clone());
    blocking(move || {
        let pod = status::record_of(&paths, &uid)?.spec;
        log_place::unlink(&worker.config.log_dir, &pod, &run.spec.name, &run.id);
        sys::remove_tree(&directory).map_err(disk(&about))?;
        worker.images.release(&directory);
        Ok(())
    })
    .await
}

/// The per-CPU throttling counters that this host has. They are a side channel between containers, so the kubelet masks them.
fn thermal_throttle_paths() -> Vec<String> {
    let entries = std::fs::read_dir("/sys/devices/system/cpu").into_iter().flatten().flatten();
    let paths = entries.map(|entry| entry.path().join("thermal_throttle"));
    paths.filter(|path| path.exists()).map(|path| path.display().to_string()).collect()
}
