//! File helpers: private directories, locks, extended attributes, shutdown, and confined path resolution.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// Creates a directory and its parents with mode 0700, or sets an existing directory to that mode. This keeps Secrets
/// and the setuid binaries of images from other host users. A sticky directory such as `/tmp` is left unchanged.
///
/// # Errors
/// The directory cannot be created or changed.
pub fn ensure_private_dir(path: &Path) -> io::Result<()> {
    const MODE: u32 = 0o700;
    const STICKY: u32 = 0o1000;
    fs::DirBuilder::new().recursive(true).mode(MODE).create(path)?;
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & 0o777 == MODE || mode & STICKY != 0 {
        return Ok(());
    }
    fs::set_permissions(path, fs::Permissions::from_mode(MODE))
}

/// Flushes the whole file system that contains `file` (syncfs(2)).
pub fn sync_file_system(file: &File) -> io::Result<()> {
    // SAFETY: a valid descriptor.
    if unsafe { libc::syncfs(file.as_raw_fd()) } == 0 { Ok(()) } else { Err(super::os_error("syncfs")) }
}

/// Starts writing a file's dirty pages, without waiting for them (sync_file_range(2)). It makes nothing durable.
pub fn start_writeback(file: &File) {
    // SAFETY: a valid descriptor.
    unsafe { libc::sync_file_range(file.as_raw_fd(), 0, 0, libc::SYNC_FILE_RANGE_WRITE) };
}

/// Shuts down the ext4 or XFS file system that contains `file`, without flushing its data or journal
/// (`FS_IOC_SHUTDOWN`). All further access fails until it is mounted again.
pub fn shut_down_file_system(file: &File) -> io::Result<()> {
    const NO_LOG_FLUSH: u32 = 2;
    let request = nix::request_code_read!(b'X', 125, size_of::<u32>());
    let flags = NO_LOG_FLUSH;
    // SAFETY: a valid descriptor, and a pointer to the 32-bit flags that this request reads.
    let result = unsafe { libc::ioctl(file.as_raw_fd(), request, &raw const flags) };
    if result == 0 { Ok(()) } else { Err(super::os_error("shut down the file system")) }
}

/// Whether the ext4 or XFS file system at `path` has been shut down. Both then fail every attribute lookup with EIO.
pub fn is_shut_down(path: &Path) -> bool {
    let Ok(c_path) = CString::new(path.as_os_str().as_bytes()) else { return false };
    // SAFETY: both strings end in NUL, and a size of zero needs no buffer.
    let result = unsafe { libc::getxattr(c_path.as_ptr(), c"user.raftsman".as_ptr(), std::ptr::null_mut(), 0) };
    result < 0 && io::Error::last_os_error().raw_os_error() == Some(libc::EIO)
}

/// Takes an exclusive flock(2) lock, blocking. It excludes other threads and processes until the file is dropped.
pub fn lock_exclusive(path: &Path) -> io::Result<File> {
    flock(path, libc::LOCK_EX)
}

/// Like [`lock_exclusive`], but other shared locks are not excluded.
pub fn lock_shared(path: &Path) -> io::Result<File> {
    flock(path, libc::LOCK_SH)
}

fn flock(path: &Path, operation: libc::c_int) -> io::Result<File> {
    let file = fs::OpenOptions::new().create(true).truncate(false).write(true).open(path)?;

    loop {
        // SAFETY: a valid descriptor and a plain integer.
        if unsafe { libc::flock(file.as_raw_fd(), operation) } == 0 {
            return Ok(file);
        }

        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(io::Error::new(error.kind(), format!("lock {}: {error}", path.display())));
        }
    }
}

/// Sets an extended attribute; a final symbolic link is not followed.
pub fn set_xattr(path: &Path, name: &str, value: &[u8]) -> io::Result<()> {
    let c_path = CString::new(path.as_os_str().as_bytes())?;
    let c_name = CString::new(name)?;
    // SAFETY: both strings end in NUL and the value's length is given.
    let result = unsafe { libc::lsetxattr(c_path.as_ptr(), c_name.as_ptr(), value.as_ptr().cast(), value.len(), 0) };
    if result == 0 { Ok(()) } else { Err(super::os_error(format!("set {name} on {}", path.display()))) }
}

/// Reads an extended attribute; a final symbolic link is not followed.
pub fn get_xattr(path: &Path, name: &str) -> io::Result<Vec<u8>> {
    let c_path = CString::new(path.as_os_str().as_bytes())?;
    let c_name = CString::new(name)?;
    let mut value = vec![0u8; 256];
    // SAFETY: both strings end in NUL and the buffer's length is given.
    let read = unsafe { libc::lgetxattr(c_path.as_ptr(), c_name.as_ptr(), value.as_mut_ptr().cast(), value.len()) };
    value.truncate(usize::try_from(read).map_err(|_| super::os_error(format!("get {name}")))?);
    Ok(value)
}

/// The `/proc/self/fd` path of a descriptor, which stays valid if the file is moved.
pub fn proc_fd_path(file: &impl AsRawFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Opens `path` as if `root` were `/`, so that no symlink or `..` can escape (openat2(2), RESOLVE_IN_ROOT).
pub fn open_in_root(root: &impl AsRawFd, path: &Path, flags: i32) -> io::Result<OwnedFd> {
    openat2(root, path, flags, libc::RESOLVE_IN_ROOT)
}

/// Opens `path` beneath `root`; a symlink that escapes fails with EXDEV (openat2(2), RESOLVE_BENEATH).
pub fn open_beneath(root: &impl AsRawFd, path: &Path, flags: i32) -> io::Result<OwnedFd> {
    openat2(root, path, flags, libc::RESOLVE_BENEATH)
}

/// Opens `path` from `root` without leaving the mount that `root` is on (openat2(2), RESOLVE_NO_XDEV).
pub fn open_on_mount(root: &impl AsRawFd, path: &Path, flags: i32) -> io::Result<OwnedFd> {
    openat2(root, path, flags, libc::RESOLVE_NO_XDEV)
}

/// Whether the working directory is reachable from this process's root. Calls getcwd(2) directly, because the libc
/// function may fall back to finding another path.
pub fn cwd_is_below_root() -> io::Result<bool> {
    let mut path = [0u8; libc::PATH_MAX as usize];
    // SAFETY: the buffer is valid for its length.
    let length = unsafe { libc::syscall(libc::SYS_getcwd, path.as_mut_ptr(), path.len()) };
    if length < 0 { Err(io::Error::last_os_error()) } else { Ok(path[0] == b'/') }
}

pub(super) fn openat2(root: &impl AsRawFd, path: &Path, flags: i32, resolve_flags: u64) -> io::Result<OwnedFd> {
    let mut text = path.as_os_str().as_bytes();
    if text.is_empty() {
        text = b".";
    }
    let c_path = CString::new(text)?;

    // SAFETY: open_how is plain data for which all zeroes is valid.
    let mut how: libc::open_how = unsafe { std::mem::zeroed() };
    how.flags = (flags | libc::O_CLOEXEC) as u64;
    how.resolve = resolve_flags | libc::RESOLVE_NO_MAGICLINKS;

    // SAFETY: the path ends in NUL, `how` is valid and its size is given.
    let fd = unsafe {
        libc::syscall(
            libc::SYS_openat2,
            root.as_raw_fd(),
            c_path.as_ptr(),
            &how as *const libc::open_how,
            std::mem::size_of::<libc::open_how>(),
        )
    };
    if fd < 0 {
        return Err(io::Error::last_os_error());
    }

    // SAFETY: the descriptor was just returned to us.
    Ok(unsafe { OwnedFd::from_raw_fd(fd as i32) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_or_restricts_private_directory() {
        let dir = tempfile::tempdir().unwrap();
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        let old = dir.path().join("old");
        let new = dir.path().join("new/one");
        fs::create_dir(&old).unwrap();
        fs::set_permissions(&old, fs::Permissions::from_mode(0o755)).unwrap();

        for path in [&old, &new, &new] {
            ensure_private_dir(path).unwrap();
            assert_eq!(mode(path), 0o700);
        }
        assert_eq!(mode(new.parent().unwrap()), 0o700);

        fs::set_permissions(&old, fs::Permissions::from_mode(0o1777)).unwrap();
        ensure_private_dir(&old).unwrap();
        assert_eq!(mode(&old), 0o1777);

        fs::write(dir.path().join("file"), "").unwrap();
        assert!(ensure_private_dir(&dir.path().join("file")).is_err());
    }
}
