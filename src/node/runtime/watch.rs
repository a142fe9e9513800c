//! Directory change notifications (inotify).

use raftsman_sys::{self as sys, Inotify};
use std::io;
use std::path::Path;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

pub struct DirectoryWatch(AsyncFd<Inotify>);

impl DirectoryWatch {
    /// Starts watching. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// The directory does not exist, or the inotify watch limit is reached.
    pub fn new(directory: &Path) -> io::Result<Self> {
        let inotify = Inotify::new()?;
        inotify.watch(directory)?;
        sys::register(inotify, Interest::READABLE).map(Self)
    }

    /// Waits until an entry has been written, created, moved or removed since the last call.
    ///
    /// # Errors
    /// Reading from inotify failed.
    pub async fn changed(&self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            if let Ok(drained) = ready.try_io(|inner| inner.get_ref().drain()) {
                return drained;
            }
        }
    }
}
