//! A minimal inotify(7) wrapper.

use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// The fields of `struct inotify_event` before its name.
const EVENT_HEADER_BYTES: usize = 16;
/// Several times what a full queue needs. Ends the reading of events that keep coming.
const MAX_READS: usize = 256;

/// The numbers are those that [`Inotify::watch_entries`] returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InotifyEvent {
    /// An entry of a watched directory has changed.
    Entry(i32, OsString),
    /// The directory is gone, and its watch with it.
    Unwatched(i32),
    /// Events were lost.
    Overflow,
}

/// Signals that a watched directory has changed.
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
        self.watch_entries(directory).map(drop)
    }

    /// Like [`Self::watch`], and returns the number by which [`Self::events`] refers to the directory.
    pub fn watch_entries(&self, directory: &Path) -> io::Result<i32> {
        self.add_watch(directory, 0)
    }

    /// Like [`Self::watch`], and also for changed permissions and times, files closed after writing, and its own rename.
    pub fn watch_with_metadata(&self, directory: &Path) -> io::Result<()> {
        self.add_watch(directory, libc::IN_ATTRIB | libc::IN_CLOSE_WRITE | libc::IN_MOVE_SELF).map(drop)
    }

    fn add_watch(&self, directory: &Path, extra_events: u32) -> io::Result<i32> {
        let path = CString::new(directory.as_os_str().as_bytes())?;
        let changes = libc::IN_MODIFY | libc::IN_CREATE | libc::IN_MOVED_TO | libc::IN_MOVED_FROM;
        let mask = changes | libc::IN_DELETE | libc::IN_DELETE_SELF | extra_events;
        // SAFETY: the path ends in NUL.
        let watch = unsafe { libc::inotify_add_watch(self.0.as_raw_fd(), path.as_ptr(), mask) };
        if watch < 0 {
            return Err(super::os_error(format!("watch {}", directory.display())));
        }
        Ok(watch)
    }

    /// Takes the pending events.
    pub fn events(&self) -> Vec<InotifyEvent> {
        let mut events = Vec::new();
        let mut buffer = [0u8; 16 << 10];
        for _ in 0..MAX_READS {
            let Ok(length @ 1..) = self.read(&mut buffer) else { break };
            let mut rest = &buffer[..length];
            while let Some((header, tail)) = rest.split_first_chunk::<EVENT_HEADER_BYTES>() {
                let field =
                    |at: usize| u32::from_ne_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
                let watch = field(0).cast_signed();
                let mask = field(4);
                let Some((padded, tail)) = tail.split_at_checked(field(12) as usize) else { break };
                let name = padded.split(|byte| *byte == 0).next().unwrap_or_default();

                if mask & libc::IN_Q_OVERFLOW != 0 {
                    events.push(InotifyEvent::Overflow);
                } else if mask & libc::IN_IGNORED != 0 {
                    events.push(InotifyEvent::Unwatched(watch));
                } else if !name.is_empty() {
                    events.push(InotifyEvent::Entry(watch, OsStr::from_bytes(name).to_owned()));
                }

                rest = tail;
            }
        }

        events
    }

    /// Discards pending events. Fails with `WouldBlock` if there are none.
    pub fn drain(&self) -> io::Result<()> {
        self.read(&mut [0; 4096]).map(drop)
    }

    fn read(&self, buffer: &mut [u8]) -> io::Result<usize> {
        // SAFETY: the buffer is valid for its length.
        let read = unsafe { libc::read(self.0.as_raw_fd(), buffer.as_mut_ptr().cast(), buffer.len()) };
        usize::try_from(read).map_err(|_| io::Error::last_os_error())
    }
}

impl AsRawFd for Inotify {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
