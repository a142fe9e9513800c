//! Starts and removes containers.

use crate::images::{blocking, io_error};
use crate::interface::{ContainerSpec, Mount, MountPropagation, MountSource, PodSpec, ResolvedImage, RuntimeError};
use crate::pods::client::{self, RequestError};
use crate::pods::config::{PodPaths, is_safe_name};
use crate::pods::local::Inner;
use crate::pods::mount_guard::{self, MountGuard};
use crate::pods::oci::{self, HostDevice, PidNamespace, SpecInputs};
use crate::pods::status::{self, ContainerRecord, PodRecord, StoredContainer};
use crate::pods::users::{self, Accounts, User};
use crate::pods::{app_armor, id_ranges, log_paths, pipes, rootfs, seccomp, spec_files, staging};
use crate::supervisor::protocol::{MESSAGE_FILE, Reply, Request, STATE_FILE, StagedMount, StartContainer};
use crate::supervisor::{record, rotated_path, spill, stage};
use raftsman_sys as sys;
use std::fs;
use std::io;
use std::os::unix::fs::{FileTypeExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

fn error_context(name: &str, uid: &str) -> String {
    format!("container \"{name}\" of pod {uid}")
}

/// Creates and starts a container instance and returns its ID. Idempotent.
pub(crate) async fn start(inner: &Arc<Inner>, uid: &str, spec: &ContainerSpec) -> Result<String, RuntimeError> {
    if !is_safe_name(&spec.name) {
        return Err(RuntimeError::Invalid(format!("container name \"{}\" is not a valid directory name", spec.name)));
    }

    let _lock = inner.lock_container(uid, &spec.name).await;
    let paths = inner.config.pod(uid);
    let context = error_context(&spec.name, uid);

    if let Some(existing) = find(inner, uid, &spec.name, spec.attempt)? {
        if existing.state.is_some() {
            return Ok(existing.record.id);
        }
        // An earlier start was interrupted before anything ran.
        delete_container(inner, uid, &existing).await?;
    }

    let worker = inner.clone();
    let pod_uid = uid.to_owned();
    let container_spec = spec.clone();
    let request = blocking(move || prepare(&worker, &pod_uid, &container_spec)).await?;
    let id = request.id.clone();

    match client::call(&paths.directory, &Request::Start(Box::new(request))).await {
        Ok(Reply::Started { .. }) => {
            pipes::sync(inner, uid).await;
            Ok(id)
        }
        Ok(Reply::Unfit { message }) => {
            if let Some(unfit) = find(inner, uid, &spec.name, spec.attempt)? {
                delete_container(inner, uid, &unfit).await?;
            }
            Err(RuntimeError::Transient(format!("{context}: {message}")))
        }
        Ok(other) => Err(RuntimeError::Transient(format!("{context}: unexpected supervisor reply {other:?}"))),
        Err(RequestError::Failed { message, code }) => {
            let message = mount_guard::explain(&paths.container(&id), message);
            let state = status::never_started(code, message.clone());
            record::write_or_spill(&paths.container(&id).join(STATE_FILE), &state).map_err(io_error(&context))?;
            inner.notify(uid);
            Err(RuntimeError::Invalid(format!("{context} failed to start: {message}")))
        }
        Err(error) => Err(error.into_runtime_error(&context)),
    }
}

fn find(inner: &Inner, uid: &str, name: &str, attempt: u32) -> Result<Option<StoredContainer>, RuntimeError> {
    let mut stored = status::containers(&inner.config.pod(uid))?.into_iter();
    Ok(stored.find(|container| container.record.spec.name == name && container.record.spec.attempt == attempt))
}

fn prepare(inner: &Inner, uid: &str, spec: &ContainerSpec) -> Result<StartContainer, RuntimeError> {
    let context = error_context(&spec.name, uid);
    let paths = inner.config.pod(uid);
    let pod = status::read_record(&paths, uid)?;

    let stamp = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    let id = crate::hex::sha256(format!("{uid}/{}/{}/{stamp}", spec.name, spec.attempt).as_bytes());
    let directory = paths.container(&id);
    fs::create_dir_all(&directory).map_err(io_error(&context))?;

    let request = inner.images.acquire_lease(&spec.image_id, &directory).and_then(|image| match image {
        Some(image) => write_container_config(inner, &pod, spec, &id, &image),
        None => Err(RuntimeError::ImageAbsent(format!("{context}: image {} no longer exists", spec.image_id))),
    });
    if request.is_err() {
        let _ = spec_files::remove(&paths, &id);
        let _ = fs::remove_dir_all(&directory);
        inner.images.release_lease(&directory);
    }

    request
}

/// Writes the container's OCI spec and record, and returns the start request for the supervisor.
fn write_container_config(
    inner: &Inner,
    PodRecord { spec: pod, first_id, .. }: &PodRecord,
    spec: &ContainerSpec,
    id: &str,
    image: &ResolvedImage,
) -> Result<StartContainer, RuntimeError> {
    let context = error_context(&spec.name, &pod.uid);
    let paths = inner.config.pod(&pod.uid);
    let directory = paths.container(id);
    let layers = inner.images.layers(&image.id)?;

    let user = resolve_user(spec, image, &layers, *first_id, &context)?;
    let app_armor = app_armor::ensure_profile(&spec.security)?;
    if let Some(name) = spec.security.seccomp_profile.as_ref().filter(|_| !spec.security.privileged) {
        check_seccomp_support(&paths, &context)?;
        seccomp::copy_profile(&inner.config.seccomp_dir, name, &directory)?;
    }

    let cgroup = format!("{}/{id}", inner.config.pod_cgroup(&pod.uid));
    let message = directory.join(MESSAGE_FILE);
    let devices = if spec.security.privileged { host_devices(Path::new("/dev"), pod.own_users) } else { Vec::new() };
    let pid_ns = pid_namespace(inner, pod, spec)?;

    // A privileged container has access to the host anyway, and its mounts may propagate there.
    let needs_guard = rootfs::check(&layers, &spec.mounts).map_err(io_error(&context))? && !spec.security.privileged;
    let guard = needs_guard.then(|| MountGuard::create(&directory)).transpose().map_err(io_error(&context))?;
    rootfs::make_nested_mount_points(&spec.mounts, &paths.file("volumes")).map_err(io_error(&context))?;

    let root = if pod.own_users { stage::root() } else { directory.join("rootfs") };
    let image_volumes = match spec.security.read_only_root {
        true => rootfs::image_volumes(&image.config, &layers, &root, &directory).map_err(io_error(&context))?,
        false => Vec::new(),
    };

    let mut config = oci::build_spec(&SpecInputs {
        pod,
        container: spec,
        image: &image.config,
        user: &user,
        directory: &paths.directory,
        pid_namespace: &pid_ns,
        termination_message: &message,
        cgroup: &cgroup,
        unified: inner.hierarchies.is_unified(),
        oom_group: inner.hierarchies.supports_oom_group(),
        v1_mounts: &inner.hierarchies.v1_mounts(),
        devices: &devices,
        image_volumes: &image_volumes,
        mount_guard: guard.as_ref(),
        extra_masked_paths: &thermal_throttle_paths(),
        app_armor: app_armor.as_deref(),
    })?;
    let staged =
        if pod.own_users { staging::rewrite_for_user_namespace(&mut config, &paths.directory) } else { Vec::new() };

    let log = log_paths::container_log(&inner.config.log_dir, pod, &spec.name, spec.attempt);
    let container = ContainerRecord {
        id: id.to_owned(),
        spec: spec.clone(),
        user: (&user).into(),
        env: oci::environment(pod, spec, &image.config, &user),
        cwd: oci::working_dir(spec, &image.config),
        privileges: oci::privileges(&spec.security),
        app_armor,
        cgroup,
        stop_signal: image.config.stop_signal.clone(),
        log: Some(log.clone()),
        created_at: SystemTime::now(),
    };

    let written = create_message_file(&message)
        .and_then(|()| log_paths::link(&inner.config.log_dir, pod, &spec.name, spec.attempt, id))
        .and_then(|()| spec_files::write(inner, &paths, &container, &config));
    written.map_err(io_error(&context))?;

    Ok(start_request(inner, container, layers, log, &pid_ns, staged))
}

/// Resolves the user of a container. `first_id` is that of the pod's user namespace, which must contain the user's IDs.
fn resolve_user(
    spec: &ContainerSpec,
    image: &ResolvedImage,
    layers: &[PathBuf],
    first_id: Option<u32>,
    context: &str,
) -> Result<User, RuntimeError> {
    let in_container = |error: RuntimeError| match error {
        RuntimeError::RunsAsRoot(reason) => RuntimeError::RunsAsRoot(format!("{context}: {reason}")),
        error if error.is_transient() => RuntimeError::Transient(format!("{context}: {error}")),
        error => RuntimeError::Invalid(format!("{context}: {error}")),
    };

    let accounts = Accounts::read(layers).map_err(io_error(context))?;
    let user = users::resolve(&spec.security, &image.config.user, &accounts).map_err(in_container)?;
    if let Some(first_id) = first_id {
        id_ranges::to_host_user(&user, first_id).map_err(in_container)?;
    }

    Ok(user)
}

/// Fails if the pod's supervisor would ignore a `Localhost` seccomp profile.
fn check_seccomp_support(paths: &PodPaths, context: &str) -> Result<(), RuntimeError> {
    if status::processes(paths)?.is_some_and(|processes| processes.own_seccomp) {
        return Ok(());
    }

    let reason =
        "the pod's supervisor is older than 0.2.0 and would ignore the Localhost seccomp profile: recreate the pod";
    Err(RuntimeError::Transient(format!("{context}: {reason}")))
}

/// Creates an empty termination message that any user of the container can write.
fn create_message_file(path: &Path) -> io::Result<()> {
    fs::write(path, b"")?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o666))
}

fn start_request(
    inner: &Inner,
    container: ContainerRecord,
    layers: Vec<PathBuf>,
    log: PathBuf,
    pid_namespace: &PidNamespace,
    staged: Vec<StagedMount>,
) -> StartContainer {
    let ContainerRecord { id, spec, user, cwd, privileges, cgroup, .. } = container;

    StartContainer {
        id,
        cgroup,
        layers_root: inner.images.layout().directory("layers"),
        layers,
        log,
        privileges,
        uid: user.uid,
        gid: user.gid,
        cwd,
        tty: spec.tty,
        stdin: spec.stdin,
        stdin_once: spec.stdin_once,
        oom_score_adj: spec.limits.oom_score_adj,
        kill_rest: *pid_namespace != PidNamespace::Private,
        message_from_log: spec.termination_message_from_log,
        shared: spec.mounts.iter().filter_map(bidirectional_source).collect(),
        staged,
    }
}

/// The container's PID namespace: that of its target container, if it has one and the pod does not share a namespace.
fn pid_namespace(inner: &Inner, pod: &PodSpec, spec: &ContainerSpec) -> Result<PidNamespace, RuntimeError> {
    let paths = inner.config.pod(&pod.uid);
    let default = PidNamespace::for_pod(pod, &paths.directory);
    let (PidNamespace::Private, Some(target)) = (&default, &spec.target) else { return Ok(default) };

    let targets = status::containers(&paths)?
        .into_iter()
        .filter(|container| container.record.spec.name == *target && container.is_running());
    let mut processes = targets.filter_map(|container| container.state?.process);

    match processes.find(|process| sys::start_time(process.pid) == Some(process.start_time)) {
        Some(process) => Ok(PidNamespace::Joined(format!("/proc/{}/ns/pid", process.pid).into())),
        None => {
            let context = error_context(&spec.name, &pod.uid);
            Err(RuntimeError::Transient(format!("{context}: target container \"{target}\" is not running")))
        }
    }
}

/// The host path of a mount with bidirectional propagation.
fn bidirectional_source(mount: &Mount) -> Option<PathBuf> {
    match &mount.source {
        MountSource::Bind(source) if mount.propagation == MountPropagation::Bidirectional => Some(source.clone()),
        _ => None,
    }
}

/// The host's device nodes, for a privileged container.
fn host_devices(directory: &Path, world_accessible_only: bool) -> Vec<HostDevice> {
    let skipped = ["pts", "shm", "fd", "mqueue", "console", ".udev", "ptmx"];
    let mut devices = Vec::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = fs::symlink_metadata(entry.path()) else {
            continue;
        };
        if entry.file_name().to_str().is_none_or(|name| skipped.contains(&name)) {
            continue;
        }

        let kind = metadata.file_type();
        if world_accessible_only && metadata.mode() & if kind.is_dir() { 0o001 } else { 0o006 } == 0 {
            continue;
        }

        if kind.is_dir() {
            devices.extend(host_devices(&entry.path(), world_accessible_only));
        } else if kind.is_char_device() || kind.is_block_device() {
            let letter = if kind.is_char_device() { 'c' } else { 'b' };
            let device = metadata.rdev();
            let major = nix::sys::stat::major(device);
            let minor = nix::sys::stat::minor(device);
            let mode = metadata.mode() & 0o777;
            let uid = metadata.uid();
            let gid = metadata.gid();
            devices.push(HostDevice { path: entry.path(), kind: letter, major, minor, mode, uid, gid });
        }
    }

    devices.sort();
    devices
}

/// Removes an exited container and its logs.
pub(crate) async fn remove(inner: &Arc<Inner>, uid: &str, name: &str, attempt: u32) -> Result<(), RuntimeError> {
    let _lock = inner.lock_container(uid, name).await;
    let Some(stored) = find(inner, uid, name, attempt)? else {
        return Ok(());
    };
    if stored.is_running() {
        return Err(RuntimeError::Invalid(format!("{} is running; stop it first", error_context(name, uid))));
    }

    delete_container(inner, uid, &stored).await?;
    let log = stored.log(&inner.config.pod(uid));
    for path in std::iter::once(log.clone()).chain((1..8).map(|n| rotated_path(&log, n))) {
        match fs::remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                return Err(io_error(path.display())(error));
            }
            _ => {}
        }
    }

    Ok(())
}

async fn delete_container(inner: &Arc<Inner>, uid: &str, stored: &StoredContainer) -> Result<(), RuntimeError> {
    let context = error_context(&stored.record.spec.name, uid);
    let paths = inner.config.pod(uid);
    let request = Request::Remove { id: stored.record.id.clone(), cgroup: stored.record.cgroup.clone() };
    client::call(&paths.directory, &request).await.map_err(|error| error.into_runtime_error(&context))?;

    let worker = inner.clone();
    let directory = stored.directory.clone();
    let uid = uid.to_owned();
    let container = stored.record.clone();
    blocking(move || {
        let pod = status::read_record(&paths, &uid)?.spec;
        log_paths::unlink(&worker.config.log_dir, &pod, &container.spec.name, &container.id);
        spec_files::remove(&paths, &container.id).map_err(io_error(&context))?;
        sys::remove_tree(&directory).map_err(io_error(&context))?;
        spill::discard(&directory.join(STATE_FILE));
        worker.images.release_lease(&directory);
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
