//! Output of commands that outlive their agent. It is read and discarded, or a write would block or raise SIGPIPE.

use crate::sys;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;

/// Opens a non-blocking read end of the pipe whose write end this is.
pub(crate) fn read_end(pipe: &OwnedFd) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(sys::by_descriptor(pipe))
}

/// Non-blocking pipes and terminals that no agent reads any more.
#[derive(Debug, Default)]
pub(crate) struct Abandoned(BTreeMap<RawFd, File>);

impl Abandoned {
    pub(crate) fn extend(&mut self, outputs: Vec<File>) {
        self.0.extend(outputs.into_iter().map(|file| (file.as_raw_fd(), file)));
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        self.0.values()
    }

    /// Reads once, and closes an output that has ended.
    pub(crate) fn discard(&mut self, fd: RawFd, buffer: &mut [u8]) {
        let Some(file) = self.0.get_mut(&fd) else { return };
        let open = match file.read(buffer) {
            Ok(read) => read > 0,
            Err(error) => matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted),
        };
        if !open {
            self.0.remove(&fd);
        }
    }
}
