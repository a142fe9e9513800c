//! Where a container of a pod with a user namespace is put together.
//!
//! libcontainer mounts as the pod's root, who is nobody on the host and can neither enter the pod's directory nor map ids. So the
//! supervisor lays everything out beforehand, with the ids mapped, in a mount namespace that it has for one start. The container's
//! own namespace is a copy of that one; nothing of it is left to unmount.

use crate::supervisor::protocol::{STAGE, Staged, StartContainer};
use crate::supervisor::users::Users;
use crate::supervisor::{overlay, shared};
use crate::sys;
use nix::sched::{CloneFlags, setns, unshare};
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{FileTypeExt, PermissionsExt, chown};
use std::path::{Path, PathBuf};

/// Where the root file system is laid out.
pub(crate) fn root() -> PathBuf {
    Path::new(STAGE).join("rootfs")
}

/// Where the rest is.
pub(crate) fn mounts() -> PathBuf {
    Path::new(STAGE).join("mounts")
}

/// Makes the places, which stay empty on the host. libcontainer looks for the root's at each exec, too.
pub(crate) fn make_places() -> io::Result<()> {
    for place in [PathBuf::from(STAGE), root(), mounts()] {
        fs::create_dir_all(&place)?;
        fs::set_permissions(&place, Permissions::from_mode(0o755))?;
    }
    Ok(())
}

/// This process is in the mount namespace of one start until it is dropped.
pub(crate) struct Stage {
    own: File,
    directory: PathBuf,
}

impl Stage {
    /// Lays out the container whose directory this is.
    pub(crate) fn set(directory: &Path, start: &StartContainer, users: &Users) -> io::Result<Self> {
        make_places()?;
        let stage = Self { own: shared::namespace()?, directory: std::env::current_dir()? };
        unshare(CloneFlags::CLONE_NEWNS)?;
        sys::make_slave_tree()?;
        sys::mount_tmpfs(&mounts(), "mode=755")?;
        mount_root(directory, &start.layers, users)?;
        for staged in &start.staged {
            lay_out(staged, users)?;
        }
        Ok(stage)
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        let back = setns(&self.own, CloneFlags::CLONE_NEWNS).map_err(io::Error::from);
        if let Err(error) = back.and_then(|()| std::env::set_current_dir(&self.directory)) {
            // The agent starts another supervisor, which has the right mounts.
            super::complain(&format!("pod supervisor cannot return to its mounts: {error}\n"));
            std::process::exit(1);
        }
    }
}

/// The layers are mapped and not the overlay, which cannot be; what the container writes has its ids on the host.
fn mount_root(directory: &Path, layers: &[PathBuf], users: &Users) -> io::Result<()> {
    let mut mapped = Vec::new();
    for (number, layer) in layers.iter().enumerate() {
        let at = mounts().join(format!("layer-{number}"));
        let staged = Staged { source: layer.clone(), at, mapped: Some("the image".to_owned()), ..Staged::default() };
        lay_out(&staged, users)?;
        mapped.push(staged.at);
    }
    let overlay = overlay::mount_root(directory, &mapped).map_err(|error| {
        io::Error::other(format!("{error}; layers with mapped ids (hostUsers: false) need Linux 5.19 or newer"))
    })?;
    chown(&overlay, Some(users.first), Some(users.first))?;
    sys::move_tree(&sys::clone_tree(&overlay)?, &root())?;
    mapped.iter().try_for_each(|layer| sys::detach(layer))
}

fn lay_out(staged: &Staged, users: &Users) -> io::Result<()> {
    let tree = sys::clone_tree(&staged.source)?;
    let kind = File::from(tree.try_clone()?).metadata()?.file_type();
    // A device keeps its owner, as with runc: it is of use to the pod if every user of the host may open it.
    if let Some(what) = staged.mapped.as_ref().filter(|_| !kind.is_char_device() && !kind.is_block_device()) {
        sys::map_ids(&tree, &users.namespace).map_err(|error| {
            io::Error::other(format!(
                "{what} ({}) cannot be mounted with mapped ids, as hostUsers: false needs: {error}; its file system or \
                 the node's kernel has no id-mapped mounts (ext4, xfs and btrfs have them, tmpfs from Linux 6.3, NFS not)",
                staged.source.display()
            ))
        })?;
    }
    if staged.read_only {
        // What is read-only before the container's namespace is made, its root cannot make writable.
        sys::make_read_only(&tree, staged.all_read_only)?;
    }
    match kind.is_dir() {
        true => fs::create_dir(&staged.at)?,
        false => drop(File::create(&staged.at)?),
    }
    sys::move_tree(&tree, &staged.at)
}
