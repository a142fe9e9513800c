//! Mount helpers for the agent and supervisors.

use crate::Mount;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use std::collections::HashSet;
use std::ffi::CString;
use std::fs;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const NONE: Option<&str> = None;

fn context(operation: &str, path: &Path) -> impl FnOnce(nix::Error) -> io::Error {
    let text = format!("{operation} {}", path.display());
    move |error| {
        let error = io::Error::from(error);
        io::Error::new(error.kind(), format!("{text}: {error}"))
    }
}

/// Resolves the symlinks in the existing part of `path`, to match mountinfo. The rest is kept as it is.
pub fn canonicalize_existing(path: &Path) -> PathBuf {
    let existing = path.ancestors().find_map(|ancestor| Some((ancestor, fs::canonicalize(ancestor).ok()?)));
    match existing {
        Some((ancestor, resolved)) => match path.strip_prefix(ancestor) {
            // Joining an empty path would add a trailing slash.
            Ok(rest) if rest.as_os_str().is_empty() => resolved,
            Ok(rest) => resolved.join(rest),
            Err(_) => path.to_owned(),
        },
        None => path.to_owned(),
    }
}

/// All mount points at or below one of `paths` in this mount namespace, in the order they were made.
fn mount_points_below(paths: &[&Path]) -> io::Result<Vec<PathBuf>> {
    let paths: Vec<PathBuf> = paths.iter().map(|path| canonicalize_existing(path)).collect();
    let points = Mount::all()?.into_iter().map(|mount| mount.point);

    Ok(points.filter(|point| paths.iter().any(|path| point.starts_with(path))).collect())
}

/// The mount points strictly below a directory.
///
/// # Errors
/// The mount table cannot be read.
pub fn mounts_below(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let root = canonicalize_existing(directory);
    Ok(mount_points_below(&[directory])?.into_iter().filter(|point| *point != root).collect())
}

/// Uses statx rather than the mount table, which grows with the number of pods.
pub fn is_mount_point(path: &Path) -> bool {
    let Ok(path) = CString::new(path.as_os_str().as_bytes()) else {
        return false;
    };

    // SAFETY: statx is plain data for which all zeroes is valid.
    let mut stat: libc::statx = unsafe { std::mem::zeroed() };
    // Do not contact a file server, which may be unresponsive.
    let flags = libc::AT_NO_AUTOMOUNT | libc::AT_STATX_DONT_SYNC;
    // SAFETY: the path ends in NUL, and the structure is valid.
    let result = unsafe { libc::statx(libc::AT_FDCWD, path.as_ptr(), flags, 0, &mut stat) };
    result == 0 && stat.stx_attributes & libc::STATX_ATTR_MOUNT_ROOT as u64 != 0
}

/// Whether the topmost mount at exactly `path` has shared propagation.
pub fn is_shared_mount(path: &Path) -> io::Result<bool> {
    let path = canonicalize_existing(path);

    Ok(Mount::all()?.iter().rfind(|mount| mount.point == path).is_some_and(|mount| mount.is_shared))
}

/// The pod and pin mounts of other agents on this host, recognized as sibling mounts with the same names as ours.
pub fn other_agent_mounts(pods: &Path, pins: &Path) -> io::Result<Vec<PathBuf>> {
    let (Some(pods_name), Some(pins_name)) = (pods.file_name(), pins.file_name()) else {
        return Ok(Vec::new());
    };
    let all: HashSet<PathBuf> = mount_points_below(&[Path::new("/")])?.into_iter().collect();
    let own = canonicalize_existing(pods);
    let others = all.iter().filter(|point| point.file_name() == Some(pods_name) && **point != own);
    let pairs = others.map(|point| [point.clone(), point.with_file_name(pins_name)]);
    Ok(pairs.filter(|[_, pins]| all.contains(pins)).flatten().collect())
}

/// Bind-mounts a directory onto itself. Returns false if it was already a mount point.
pub fn self_bind(path: &Path) -> io::Result<bool> {
    if is_mount_point(path) {
        return Ok(false);
    }
    mount(Some(path), path, NONE, MsFlags::MS_BIND, NONE).map_err(context("bind", path))?;
    Ok(true)
}

/// New mounts below `path` propagate to mount namespaces copied from this one.
pub fn make_shared(path: &Path) -> io::Result<()> {
    mount(NONE, path, NONE, MsFlags::MS_SHARED, NONE).map_err(context("share", path))
}

/// Remounts `path`, not recursively, with nosuid, nodev and noexec.
pub fn remount_noexec(path: &Path) -> io::Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(NONE, path, NONE, MsFlags::MS_REMOUNT | MsFlags::MS_BIND | flags, NONE).map_err(context("remount", path))
}

/// Disables mount propagation at `path`.
pub fn make_private(path: &Path) -> io::Result<()> {
    mount(NONE, path, NONE, MsFlags::MS_PRIVATE, NONE).map_err(context("make private", path))
}

/// Makes all mounts of this namespace slaves: they receive propagation but send none.
pub fn make_slave_tree() -> io::Result<()> {
    let root = Path::new("/");
    mount(NONE, root, NONE, MsFlags::MS_SLAVE | MsFlags::MS_REC, NONE).map_err(context("make slave", root))
}

/// Binds one file or namespace handle to `target`, which is created.
pub fn bind_file(source: &Path, target: &Path) -> io::Result<()> {
    fs::File::create(target)?;
    mount(Some(source), target, NONE, MsFlags::MS_BIND, NONE).map_err(context("bind", target))
}

/// Mounts a new tmpfs with nosuid, nodev and noexec.
pub fn mount_tmpfs(target: &Path, options: &str) -> io::Result<()> {
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("tmpfs"), target, Some("tmpfs"), flags, Some(options)).map_err(context("mount tmpfs on", target))
}

/// Lazily unmounts `path` and its submounts (MNT_DETACH). Succeeds if nothing is mounted there.
pub fn detach(path: &Path) -> io::Result<()> {
    match umount2(path, MntFlags::MNT_DETACH | MntFlags::UMOUNT_NOFOLLOW) {
        Ok(()) | Err(nix::Error::EINVAL | nix::Error::ENOENT) => Ok(()),
        Err(error) => Err(context("unmount", path)(error)),
    }
}

/// Unmounts everything at or below `paths`, the innermost first.
pub fn unmount_below(paths: &[&Path]) -> io::Result<()> {
    let points = mount_points_below(paths)?;
    for point in points.iter().rev() {
        detach(point)?;
    }
    match points.iter().find(|point| is_mount_point(point)) {
        Some(left) => Err(io::Error::other(format!("{} is still mounted", left.display()))),
        None => Ok(()),
    }
}

/// Bind-mounts an open file or directory at `target`, non-recursively and with private propagation.
pub fn bind_fd(source: &OwnedFd, target: &Path) -> io::Result<()> {
    let source = PathBuf::from(format!("/proc/self/fd/{}", source.as_raw_fd()));
    mount(Some(&source), target, NONE, MsFlags::MS_BIND, NONE).map_err(context("bind", target))?;
    make_private(target)
}

/// A detached copy of the mount tree at `path` (open_tree(2)).
pub fn clone_tree(path: &Path) -> io::Result<OwnedFd> {
    let c_path = CString::new(path.as_os_str().as_bytes())?;
    let flags = libc::OPEN_TREE_CLONE | libc::OPEN_TREE_CLOEXEC | libc::AT_RECURSIVE as libc::c_uint;
    // SAFETY: the path ends in NUL; the returned descriptor is ours.
    let fd = unsafe { libc::syscall(libc::SYS_open_tree, libc::AT_FDCWD, c_path.as_ptr(), flags) };
    if fd < 0 {
        return Err(super::os_error(format!("open_tree {}", path.display())));
    }
    // SAFETY: the descriptor was just returned to us.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

/// Attaches a tree from [`clone_tree`] at `path` (move_mount(2)).
pub fn move_tree(tree: &OwnedFd, path: &Path) -> io::Result<()> {
    const MOVE_MOUNT_F_EMPTY_PATH: libc::c_uint = 4;
    let c_path = CString::new(path.as_os_str().as_bytes())?;

    // SAFETY: both strings end in NUL and the descriptor is valid.
    let result = unsafe {
        libc::syscall(
            libc::SYS_move_mount,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_FDCWD,
            c_path.as_ptr(),
            MOVE_MOUNT_F_EMPTY_PATH,
        )
    };
    if result < 0 { Err(super::os_error(format!("move_mount to {}", path.display()))) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_mount_points_also_through_symlinks() {
        let dir = tempfile::tempdir().unwrap();
        let mounted = dir.path().join("mounted");
        let link = dir.path().join("link");
        fs::create_dir(&mounted).unwrap();
        std::os::unix::fs::symlink("mounted", &link).unwrap();
        assert!(!is_mount_point(&mounted));

        assert!(self_bind(&mounted).unwrap() && !self_bind(&link).unwrap());
        fs::create_dir(mounted.join("below")).unwrap();
        assert!(is_mount_point(&mounted) && is_mount_point(&link) && !is_mount_point(&mounted.join("below")));
        assert!(!is_mount_point(&dir.path().join("none")));

        unmount_below(&[&mounted]).unwrap();
        assert!(!is_mount_point(&mounted));
    }

    #[test]
    fn finds_mounts_of_other_agents() {
        let dir = tempfile::tempdir().unwrap();
        let home = fs::canonicalize(dir.path()).unwrap();
        for name in ["n1/pods", "n1/pins", "n2/pods", "n2/pins", "other/pods"] {
            fs::create_dir_all(home.join(name)).unwrap();
            self_bind(&home.join(name)).unwrap();
        }

        let mut mounts = other_agent_mounts(&home.join("n1/pods"), &home.join("n1/pins")).unwrap();
        unmount_below(&[&home]).unwrap();
        mounts.retain(|point| point.starts_with(&home));
        assert_eq!(mounts, [home.join("n2/pods"), home.join("n2/pins")]);
    }

    #[test]
    fn resolves_symlinks_in_existing_prefix() {
        let dir = tempfile::tempdir().unwrap();
        let home = fs::canonicalize(dir.path()).unwrap();
        fs::create_dir(home.join("there")).unwrap();
        std::os::unix::fs::symlink("there", home.join("link")).unwrap();
        for (path, expected) in
            [("link", "there"), ("link/new/one", "there/new/one"), ("there", "there"), ("none", "none")]
        {
            assert_eq!(canonicalize_existing(&home.join(path)).as_os_str(), home.join(expected).as_os_str(), "{path}");
        }
    }
}
