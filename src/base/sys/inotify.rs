//! Watches directories through `nix`'s inotify(7), with the event masks and error messages that all users share.

use nix::errno::Errno;
pub use nix::sys::inotify::WatchDescriptor;
use nix::sys::inotify::{self, AddWatchFlags, InitFlags};
use std::ffi::OsString;
use std::fmt::Display;
use std::io;
use std::os::fd::{AsFd, AsRawFd, RawFd};
use std::path::Path;

/// The most that `nix` reads at once.
const READ_BYTES: usize = 4096;

/// Several times what a full queue needs. Ends the reading of events that keep coming.
const MAX_READS: usize = (4 << 20) / READ_BYTES;

/// Files that are modified, created, moved or deleted, and the deletion of the directory itself.
const CONTENT_EVENTS: AddWatchFlags = AddWatchFlags::IN_MODIFY
    .union(AddWatchFlags::IN_CREATE)
    .union(AddWatchFlags::IN_MOVE)
    .union(AddWatchFlags::IN_DELETE)
    .union(AddWatchFlags::IN_DELETE_SELF);

/// Changed permissions and times, files closed after writing, and the renaming of the directory itself.
const METADATA_EVENTS: AddWatchFlags =
    AddWatchFlags::IN_ATTRIB.union(AddWatchFlags::IN_CLOSE_WRITE).union(AddWatchFlags::IN_MOVE_SELF);

/// The descriptors are those that [`Inotify::watch_entries`] returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum InotifyEvent {
    /// An entry of a watched directory has changed.
    Entry(WatchDescriptor, OsString),
    /// The directory is gone, and its watch with it.
    Unwatched(WatchDescriptor),
    /// Events were lost.
    Overflow,
}

impl InotifyEvent {
    /// `None` for a change of the directory itself.
    fn classify(event: inotify::InotifyEvent) -> Option<Self> {
        if event.mask.contains(AddWatchFlags::IN_Q_OVERFLOW) {
            Some(Self::Overflow)
        } else if event.mask.contains(AddWatchFlags::IN_IGNORED) {
            Some(Self::Unwatched(event.wd))
        } else {
            event.name.map(|name| Self::Entry(event.wd, name))
        }
    }
}

/// Signals that a watched directory has changed. Unlike `nix`'s type, it can be passed to [`crate::register`].
#[derive(Debug)]
pub struct Inotify(inotify::Inotify);

impl Inotify {
    /// Creates a non-blocking instance without watches.
    pub fn new() -> io::Result<Self> {
        let flags = InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC;

        inotify::Inotify::init(flags).map(Self).map_err(|errno| failed("inotify_init1", errno))
    }

    /// Watches a directory for modified, created, moved and deleted files, and for its own deletion.
    pub fn watch(&self, directory: &Path) -> io::Result<()> {
        self.watch_entries(directory).map(drop)
    }

    /// Like [`Self::watch`], and returns the descriptor by which [`Self::events`] refers to the directory.
    pub fn watch_entries(&self, directory: &Path) -> io::Result<WatchDescriptor> {
        self.add_watch(directory, CONTENT_EVENTS)
    }

    /// Like [`Self::watch`], and also for changed permissions and times, files closed after writing, and its own rename.
    pub fn watch_with_metadata(&self, directory: &Path) -> io::Result<()> {
        self.add_watch(directory, CONTENT_EVENTS | METADATA_EVENTS).map(drop)
    }

    fn add_watch(&self, directory: &Path, events: AddWatchFlags) -> io::Result<WatchDescriptor> {
        self.0.add_watch(directory, events).map_err(|errno| failed(format!("watch {}", directory.display()), errno))
    }

    /// Takes the pending events.
    pub fn events(&self) -> Vec<InotifyEvent> {
        let reads = (0..MAX_READS).map_while(|_| self.0.read_events().ok());

        reads.flatten().filter_map(InotifyEvent::classify).collect()
    }

    /// Discards pending events without parsing them. Fails with `WouldBlock` if there are none.
    pub fn drain(&self) -> io::Result<()> {
        nix::unistd::read(&self.0, &mut [0; READ_BYTES])?;
        Ok(())
    }
}

impl AsRawFd for Inotify {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

fn failed(operation: impl Display, errno: Errno) -> io::Error {
    let error = io::Error::from(errno);

    io::Error::new(error.kind(), format!("{operation}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn reports_entries_and_the_end_of_a_watch() {
        let directory = tempfile::tempdir().unwrap();
        let inotify = Inotify::new().unwrap();
        let watch = inotify.watch_entries(directory.path()).unwrap();
        assert_eq!(inotify.drain().unwrap_err().kind(), io::ErrorKind::WouldBlock);

        fs::create_dir(directory.path().join("a")).unwrap();
        assert_eq!(inotify.events(), [InotifyEvent::Entry(watch, "a".into())]);

        directory.close().unwrap();
        assert_eq!(inotify.events(), [InotifyEvent::Entry(watch, "a".into()), InotifyEvent::Unwatched(watch)]);
    }

    #[test]
    fn error_names_the_directory() {
        let error = Inotify::new().unwrap().watch(Path::new("/nonexistent")).unwrap_err();

        assert_eq!(error.kind(), io::ErrorKind::NotFound);
        assert!(error.to_string().starts_with("watch /nonexistent: No such file"), "{error}");
    }
}
