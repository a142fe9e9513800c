//! A minimal inotify(7) wrapper.

use std::ffi::CString;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Signals that a watched directory has changed, without event details.
#[derive(Debug)]
pub struct Inotify(OwnedFd);

impl Inotify {
    /// Creates a non-blocking instance without watches.
    pub fn new() -> io::Result<Self> {
        // SAFETY: plain flags; the returned descriptor is ours.
        let fd = unsafe { libc::inotify_init1(libc::IN_NONBLOCK | libc::IN_CLOEXEC) };
        if fd < 0 {
            return Err(super::os_error("inotify_init1"));
        }
        // SAFETY: the descriptor was just returned to us.
        Ok(Self(unsafe { OwnedFd::from_raw_fd(fd) }))
    }

    /// Watches a directory for modified, created, moved and deleted files, and for its own deletion.
    pub fn watch(&self, directory: &Path) -> io::Result<()> {
        self.add_watch(directory, 0)
    }

    /// Like [`Self::watch`], and also for changed permissions and times, files closed after writing, and its own rename.
    pub fn watch_with_metadata(&self, directory: &Path) -> io::Result<()> {
        self.add_watch(directory, libc::IN_ATTRIB | libc::IN_CLOSE_WRITE | libc::IN_MOVE_SELF)
    }

    fn add_watch(&self, directory: &Path, extra_events: u32) -> io::Result<()> {
        let path = CString::new(directory.as_os_str().as_bytes())?;
        let changes = libc::IN_MODIFY | libc::IN_CREATE | libc::IN_MOVED_TO | libc::IN_MOVED_FROM;
        let mask = changes | libc::IN_DELETE | libc::IN_DELETE_SELF | extra_events;
        // SAFETY: the path ends in NUL.
        if unsafe { libc::inotify_add_watch(self.0.as_raw_fd(), path.as_ptr(), mask) } < 0 {
            return Err(super::os_error(format!("watch {}", directory.display())));
        }
        Ok(())
    }

    /// Discards pending events. Fails with `WouldBlock` if there are none.
    pub fn drain(&self) -> io::Result<()> {
        let mut buffer = [0u8; 4096];
        // SAFETY: the buffer is valid for its length.
        let read = unsafe { libc::read(self.0.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len()) };
        if read < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
    }
}

impl AsRawFd for Inotify {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
