//! The staging area for containers of pods with a user namespace.
//!
//! libcontainer mounts as the pod's root user, which is unprivileged on the host and can neither enter the pod's
//! directory nor create ID-mapped mounts. The supervisor therefore prepares all mounts beforehand, in a temporary mount
//! namespace for each start. The container's namespace is a copy of it, so nothing needs to be unmounted afterwards.

use crate::supervisor::protocol::{STAGE_DIR, StagedMount, StartContainer};
use crate::supervisor::userns::UserNamespace;
use crate::supervisor::{overlay, propagation};
use nix::sched::{CloneFlags, setns, unshare};
use raftsman_sys as sys;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// The staged root file system.
pub(crate) fn root() -> PathBuf {
    Path::new(STAGE_DIR).join("rootfs")
}

/// The directory of all other staged mounts.
pub(crate) fn mounts() -> PathBuf {
    Path::new(STAGE_DIR).join("mounts")
}

/// Creates the staging directories, which stay empty on the host. libcontainer also needs the root directory to exist
/// for each exec.
pub(crate) fn create_dirs() -> io::Result<()> {
    for dir in [PathBuf::from(STAGE_DIR), root(), mounts()] {
        fs::create_dir_all(&dir)?;
        fs::set_permissions(&dir, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// Guard: this process stays in the temporary mount namespace until it is dropped.
pub(crate) struct Stage {
    original: File,
    directory: PathBuf,
}

impl Stage {
    /// Enters a new mount namespace and stages the container in `directory`.
    pub(crate) fn enter(directory: &Path, start: &StartContainer, users: &UserNamespace) -> io::Result<Self> {
        create_dirs()?;
        let stage = Self { original: propagation::open_mount_namespace()?, directory: std::env::current_dir()? };
        unshare(CloneFlags::CLONE_NEWNS)?;
        sys::make_slave_tree()?;
        sys::mount_tmpfs(&mounts(), "mode=755")?;
        mount_root(directory, &start.layers, users)?;
        for staged in &start.staged {
            stage_mount(staged, users)?;
        }
        Ok(stage)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let restored = setns(&self.original, CloneFlags::CLONE_NEWNS).map_err(io::Error::from);
        if let Err(error) = restored.and_then(|()| std::env::set_current_dir(&self.directory)) {
            // The agent starts a new supervisor with the right mounts.
            super::log_error(&format!("pod supervisor failed to return to its mount namespace: {error}\n"));
            std::process::exit(1);
        }
    }
}

/// An overlay cannot be ID-mapped, so its layers are. Files that the container writes get host IDs.
fn mount_root(directory: &Path, layers: &[PathBuf], users: &UserNamespace) -> io::Result<()> {
    let mut mapped = Vec::new();
    for (index, layer) in layers.iter().enumerate() {
        let at = mounts().join(format!("layer-{index}"));
        let staged =
            StagedMount { source: layer.clone(), at, mapped: Some("the image".to_owned()), ..StagedMount::default() };
        stage_mount(&staged, users)?;
        mapped.push(staged.at);
    }

    let overlay = overlay::mount_root(directory, &mapped).map_err(|error| {
        io::Error::other(format!("{error}; layers with mapped ids (hostUsers: false) need Linux 5.19 or newer"))
    })?;

    chown(&overlay, Some(users.first_id), Some(users.first_id))?;
    sys::move_tree(&sys::clone_tree(&overlay)?, &root())?;
    mapped.iter().try_for_each(|layer| sys::detach(layer))
}

fn stage_mount(staged: &StagedMount, users: &UserNamespace) -> io::Result<()> {
    let tree = sys::clone_tree(&staged.source)?;
    let kind = File::from(tree.try_clone()?).metadata()?.file_type();

    // As in runc, a device keeps its owner, so the pod can use it only if it is world-accessible.
    if let Some(description) = staged.mapped.as_ref().filter(|_| !kind.is_char_device() && !kind.is_block_device()) {
        sys::map_ids(&tree, &users.namespace).map_err(|error| {
            io::Error::other(format!(
                "{description} ({}) cannot be mounted with mapped ids, as hostUsers: false needs: {error}; its file system or \
                 the node's kernel has no id-mapped mounts (ext4, xfs and btrfs have them, tmpfs from Linux 6.3, NFS not)",
                staged.source.display()
            ))
        })?;
    }

    if staged.read_only {
        // The container's root user cannot undo a read-only flag set before its namespace was created.
        sys::make_read_only(&tree, staged.all_read_only)?;
    }

    match kind.is_dir() {
        true => fs::create_dir(&staged.at)?,
        false => {
            File::create(&staged.at)?;
        }
    }
    sys::move_tree(&tree, &staged.at)
}
