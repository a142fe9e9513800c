//! Volume `subPath`: mounts or reads a path below an untrusted directory without following symlinks out of it.
//!
//! Mirrors Kubernetes' pkg/volume/util/subpath/subpath_linux.go.

use nix::fcntl::{AT_FDCWD, OFlag};
use nix::sys::stat::{FchmodatFlags, Mode, SFlag, fchmodat, fstat, mkdirat};
use raftsman_sys as sys;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Component, Path, PathBuf};

/// Bind-mounts `subpath` of the directory or file `root` at `target`, replacing any earlier mount. Missing components
/// are created as directories with the mode of `root`. Each component is opened beneath `root` and the final descriptor
/// is mounted, so concurrent changes cannot redirect the mount. The mount is not recursive.
///
/// # Errors
/// The path escapes `root` or passes through a file or a dangling symlink, or a system call fails.
pub fn mount_subpath(root: &Path, subpath: &Path, target: &Path) -> io::Result<()> {
    let opened = open_subpath(root, subpath)?;
    let kind = SFlag::from_bits_truncate(fstat(&opened)?.st_mode) & SFlag::S_IFMT;
    sys::detach(target)?;
    if let Some(parent) = target.parent() {
        fs::create_dir_all(parent)?;
    }
    create_mount_point(target, kind == SFlag::S_IFDIR)?;
    sys::bind_fd(&opened, target)
}

/// Reads the regular file `subpath` of the directory `root`, which must not exceed `max_bytes`.
///
/// # Errors
/// The file is missing, too large or not a regular file, or the path escapes `root`.
pub fn read_subpath(root: &Path, subpath: &Path, max_bytes: u64) -> io::Result<Vec<u8>> {
    // Use O_PATH first: opening an untrusted device or FIFO has side effects.
    let path_fd = File::from(sys::open_beneath(&open_path_fd(root)?, subpath, libc::O_PATH).map_err(describe_escape)?);
    if !path_fd.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }

    let mut bytes = Vec::new();
    let mut file = File::open(format!("/proc/self/fd/{}", path_fd.as_raw_fd()))?.take(max_bytes.saturating_add(1));
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        return Err(io::Error::other(format!("file is larger than {max_bytes} bytes")));
    }

    Ok(bytes)
}

/// Creates a directory or file as the mount point, replacing one of the other type.
fn create_mount_point(target: &Path, is_dir: bool) -> io::Result<()> {
    match fs::symlink_metadata(target) {
        Ok(metadata) if metadata.is_dir() == is_dir => return Ok(()),
        Ok(metadata) if metadata.is_dir() => fs::remove_dir(target)?,
        Ok(_) => fs::remove_file(target)?,
        Err(_) => {}
    }
    if is_dir { fs::create_dir(target) } else { File::create_new(target).map(drop) }
}

pub(crate) fn open_subpath(root: &Path, subpath: &Path) -> io::Result<OwnedFd> {
    let base: OwnedFd = open_path_fd(root)?;
    let mode = Mode::from_bits_truncate(fstat(&base)?.st_mode);

    let mut current = PathBuf::new();
    let mut parent: Option<OwnedFd> = None;
    for component in subpath.components() {
        let name = match component {
            Component::Normal(name) => name,
            Component::CurDir => continue,
            _ => return Err(io::Error::other("must be relative, without \"..\"")),
        };
        current.push(name);

        // Resolve from the root each time: a symlink may point upwards as long as it stays inside.
        let opened = match sys::open_beneath(&base, &current, libc::O_PATH) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                create_dir_at(parent.as_ref().unwrap_or(&base), Path::new(name), mode)?;
                sys::open_beneath(&base, &current, libc::O_PATH)
            }
            opened => opened,
        };
        parent = Some(opened.map_err(describe_escape)?);
    }

    Ok(parent.unwrap_or(base))
}

pub(crate) fn open_path_fd(root: &Path) -> io::Result<OwnedFd> {
    use std::os::unix::fs::OpenOptionsExt as _;
    Ok(fs::OpenOptions::new().read(true).custom_flags(OFlag::O_PATH.bits()).open(root)?.into())
}

/// Creates one directory. Dangling symlinks are not followed, so nothing is created outside the volume.
fn create_dir_at(parent: &OwnedFd, name: &Path, mode: Mode) -> io::Result<()> {
    match mkdirat(parent, name, mode) {
        Ok(()) => {}
        // Created concurrently.
        Err(nix::Error::EEXIST) => return Ok(()),
        Err(error) => return Err(error.into()),
    }
    // Restore the bits that the umask removed. Use the descriptor, because the name may have been replaced.
    let created = sys::open_beneath(parent, name, libc::O_PATH | libc::O_NOFOLLOW | libc::O_DIRECTORY)?;
    let path = format!("/proc/self/fd/{}", created.as_raw_fd());
    fchmodat(AT_FDCWD, path.as_str(), mode, FchmodatFlags::FollowSymlink)?;
    Ok(())
}

fn describe_escape(error: io::Error) -> io::Error {
    match error.raw_os_error() {
        Some(libc::EXDEV | libc::ELOOP) => io::Error::new(error.kind(), "path escapes the volume"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    fn path_of(subpath: &OwnedFd) -> PathBuf {
        fs::read_link(format!("/proc/self/fd/{}", subpath.as_raw_fd())).unwrap()
    }

    #[test]
    fn reads_only_regular_files_inside_root() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("v");
        fs::create_dir(&root).unwrap();
        fs::write(dir.path().join("beside"), "no").unwrap();
        fs::write(root.join("file"), "four").unwrap();
        symlink("file", root.join("in")).unwrap();
        symlink("../beside", root.join("out")).unwrap();
        std::os::unix::net::UnixListener::bind(root.join("socket")).unwrap();

        let read = |subpath: &str, max_bytes| read_subpath(&root, Path::new(subpath), max_bytes);
        assert_eq!(read("in", 4).unwrap(), b"four");
        assert_eq!(read("file", 3).unwrap_err().to_string(), "file is larger than 3 bytes");
        assert_eq!(read("socket", 4).unwrap_err().to_string(), "not a regular file");
        assert_eq!(read("absent", 4).unwrap_err().kind(), io::ErrorKind::NotFound);
        assert!(read("out", 4).is_err());
    }

    #[test]
    fn subpaths_inherit_root_mode_and_cannot_escape() {
        let dir = tempfile::tempdir().unwrap();
        let home = fs::canonicalize(dir.path()).unwrap();
        let root = home.join("v");
        fs::create_dir(&root).unwrap();
        fs::set_permissions(&root, fs::Permissions::from_mode(0o2777)).unwrap();
        fs::create_dir_all(root.join("a/b")).unwrap();
        symlink("/etc", root.join("out")).unwrap();
        symlink("../..", root.join("a/up")).unwrap();
        symlink("../a", root.join("a/round")).unwrap();
        symlink("nothing", root.join("lost")).unwrap();

        let created = open_subpath(&root, Path::new("new/./deep")).unwrap();
        assert_eq!(path_of(&created), root.join("new/deep"));
        for subpath in ["new", "new/deep"] {
            assert_eq!(fs::metadata(root.join(subpath)).unwrap().mode() & 0o7777, 0o2777, "{subpath}");
        }

        assert_eq!(path_of(&open_subpath(&root, Path::new("a/round/b")).unwrap()), root.join("a/b"));
        for bad in ["out", "out/passwd", "a/up", "a/up/x", "lost", "lost/x", "../v", "/etc"] {
            assert!(open_subpath(&root, Path::new(bad)).is_err(), "{bad}");
        }
        assert!(!root.join("nothing").exists() && !home.join("x").exists());
    }

    #[test]
    fn remounting_replaces_previous_mount() {
        let dir = tempfile::tempdir().unwrap();
        let root = dir.path().join("v");
        fs::create_dir_all(root.join("sub")).unwrap();
        fs::write(root.join("sub/file"), "x").unwrap();
        let at = dir.path().join("parts/c/0");

        mount_subpath(&root, Path::new("sub"), &at).unwrap();
        mount_subpath(&root, Path::new("sub"), &at).unwrap();
        assert_eq!(fs::read(at.join("file")).unwrap(), b"x");

        mount_subpath(&root, Path::new("sub/file"), &at).unwrap();
        assert_eq!(fs::read(&at).unwrap(), b"x");

        sys::unmount_below(&[dir.path()]).unwrap();
        assert_eq!(fs::read(&at).unwrap(), b"", "mounts must not stack");
    }
}
