//! Drains the output of exec commands that outlive their agent, so that their writes neither block nor raise SIGPIPE.

use raftsman_sys as sys;
use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _};
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::os::unix::fs::OpenOptionsExt as _;

/// Opens a non-blocking read end, given the write end of a pipe.
pub(crate) fn read_end(pipe: &OwnedFd) -> io::Result<File> {
    OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK).open(sys::proc_fd_path(pipe))
}

/// Non-blocking pipes and terminals that no agent reads any more.
#[derive(Debug, Default)]
pub(crate) struct AbandonedOutputs(BTreeMap<RawFd, File>);

impl AbandonedOutputs {
    pub(crate) fn extend(&mut self, outputs: Vec<File>) {
        self.0.extend(outputs.into_iter().map(|file| (file.as_raw_fd(), file)));
    }

    pub(crate) fn files(&self) -> impl Iterator<Item = &File> {
        self.0.values()
    }

    /// Reads and discards one chunk. Closes the output at EOF.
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
