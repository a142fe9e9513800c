//! Where a container's command and environment are stored. Both may hold the values of Secrets.
//!
//! They are needed only while the container runs, so they are kept in memory instead of being encrypted, and no key can be
//! lost. The OCI spec lies in a tmpfs of the pod, and the container's record omits them. `config.json` is a symlink to the
//! spec, because libcontainer reads it there for every exec, also in supervisors of the previous release.

use crate::images::{blocking, io_error};
use crate::interface::RuntimeError;
use crate::pods::config::PodPaths;
use crate::pods::local::Inner;
use crate::pods::status::{self, CONTAINER_FILE, ContainerRecord, StoredContainer};
use crate::supervisor::record;
use parking_lot::Mutex;
use raftsman_sys as sys;
use serde::Deserialize;
use serde_json::Value;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// In a container's directory.
const SPEC_FILE: &str = "config.json";
/// In a pod's directory: the mount point of the tmpfs.
const SPECS_DIR: &str = "specs";

pub(crate) fn mount_point(paths: &PodPaths) -> PathBuf {
    paths.file(SPECS_DIR)
}

/// Writes a new container's OCI spec and then its record.
pub(crate) fn write(inner: &Inner, paths: &PodPaths, container: &ContainerRecord, spec: &Value) -> io::Result<()> {
    let directory = paths.container(&container.id);

    if inner.has_specs_in_memory.load(Ordering::SeqCst) {
        write_spec_to_memory(paths, &container.id, spec)?;
        record::write(&directory.join(CONTAINER_FILE), &without_secrets(container))
    } else {
        record::write_volatile(&directory.join(SPEC_FILE), spec)?;
        record::write(&directory.join(CONTAINER_FILE), container)
    }
}

/// Frees the memory of a container's spec, if it has any.
pub(crate) fn remove(paths: &PodPaths, id: &str) -> io::Result<()> {
    remove_if_present(&mount_point(paths).join(id))
}

/// The environment with which a running container was started.
pub(crate) fn environment(paths: &PodPaths, container: &ContainerRecord) -> io::Result<Vec<String>> {
    #[derive(Deserialize)]
    struct Spec {
        process: Process,
    }

    #[derive(Deserialize)]
    struct Process {
        env: Vec<String>,
    }

    if has_secrets(container) {
        return Ok(container.env.clone());
    }

    let path = paths.container(&container.id).join(SPEC_FILE);
    let spec: Option<Spec> = record::read(&path)?;
    let missing = || io::Error::new(ErrorKind::NotFound, format!("{} is missing", path.display()));

    Ok(spec.ok_or_else(missing)?.process.env)
}

/// Keeps the specs of new containers in memory from now on, and moves those of existing ones there in the background.
pub(crate) fn keep_in_memory(inner: &Arc<Inner>) -> Result<(), RuntimeError> {
    // First, so that a container either gets its spec in memory, or belongs to a listed pod whose lock is held.
    inner.has_specs_in_memory.store(true, Ordering::SeqCst);

    // One task for each, because a stopped supervisor holds up its pod's lock.
    for uid in status::uids(&inner.config)? {
        let inner = Arc::clone(inner);

        raftsman_util::task::spawn(async move {
            let _lock = inner.lock_pod(&uid).await;
            let paths = inner.config.pod(&uid);

            if let Err(error) = blocking(move || migrate_pod(&paths)).await {
                tracing::warn!(uid, %error, "failed to move the environment of a pod's containers off the disk");
            }
        });
    }

    Ok(())
}

fn migrate_pod(paths: &PodPaths) -> Result<(), RuntimeError> {
    for container in status::containers(paths)?.iter().filter(|container| has_secrets(&container.record)) {
        migrate_container(paths, container).map_err(io_error(container.directory.display()))?;
    }

    Ok(())
}

/// The record changes last, so an interrupted migration is repeated.
fn migrate_container(paths: &PodPaths, container: &StoredContainer) -> io::Result<()> {
    let spec_file = container.directory.join(SPEC_FILE);
    let has_exited = container.state.as_ref().is_some_and(|state| state.exit.is_some());

    match record::read(&spec_file) {
        Ok(Some(spec)) if !has_exited => write_spec_to_memory(paths, &container.record.id, &spec)?,
        Err(error) if error.kind() != ErrorKind::InvalidData => return Err(error),
        // Nothing reads it again: the container has exited, or a power cut has ended it and torn the file.
        _ => remove_if_present(&spec_file)?,
    }

    record::write(&container.directory.join(CONTAINER_FILE), &without_secrets(&container.record))
}

fn write_spec_to_memory(paths: &PodPaths, id: &str, spec: &Value) -> io::Result<()> {
    let specs = mount_point(paths);
    ensure_tmpfs(&specs)?;
    record::write_volatile(&specs.join(id), spec)?;

    // Through a rename, because the supervisor may be reading the file that the link replaces.
    let directory = paths.container(id);
    let link = directory.join(".config.link");
    remove_if_present(&link)?;
    std::os::unix::fs::symlink(Path::new("../..").join(SPECS_DIR).join(id), &link)?;

    fs::rename(link, directory.join(SPEC_FILE))
}

fn ensure_tmpfs(directory: &Path) -> io::Result<()> {
    // A pod's containers start concurrently, and a second mount would hide the first one's files.
    static MOUNTING: Mutex<()> = Mutex::new(());

    let _mounting = MOUNTING.lock();
    if sys::is_mount_point(directory) {
        return Ok(());
    }

    fs::create_dir_all(directory)?;
    sys::mount_tmpfs(directory, "mode=700")
}

/// Every container has at least `PATH`, so only [`without_secrets`] leaves the environment empty.
fn has_secrets(container: &ContainerRecord) -> bool {
    !container.env.is_empty()
}

/// `$(VAR)` in the command and the arguments is already expanded.
fn without_secrets(container: &ContainerRecord) -> ContainerRecord {
    let mut container = container.clone();
    container.env.clear();
    container.spec.env.clear();
    container.spec.command.clear();
    container.spec.args.clear();

    container
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
