//! The two descriptors that keep a volume alive.

use crate::fuse::inbox;
use crate::store::MAX_IO_BYTES;
use nix::mount::{MsFlags, mount};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::OpenOptionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;

/// A FUSE connection. The kernel aborts it when the last process closes `fuse`.
#[derive(Debug)]
pub(crate) struct Connection {
    pub fuse: File,
    /// The memory of the [`inbox::Inbox`].
    pub inbox: File,
}

pub(crate) fn open_fuse() -> io::Result<File> {
    File::options().read(true).write(true).custom_flags(nix::libc::O_NONBLOCK).open("/dev/fuse")
}

impl Connection {
    /// Mounts a FUSE file system on the regular file `target`.
    pub fn mount(target: &Path) -> io::Result<Self> {
        let connection = Self { fuse: open_fuse()?, inbox: inbox::create_memory()? };

        // The kernel checks the file's mode, in place of FUSE's rule that the caller has exactly the mounter's IDs.
        let options = format!(
            "fd={},rootmode=100000,user_id=0,group_id=0,allow_other,default_permissions,max_read={MAX_IO_BYTES}",
            connection.fuse.as_raw_fd()
        );
        let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC | MsFlags::MS_NOATIME;
        mount(Some("raftsman"), target, Some("fuse.raftsman"), flags, Some(options.as_str()))?;

        Ok(connection)
    }

    pub fn send(&self, socket: &UnixStream) -> io::Result<()> {
        raftsman_sys::send_with_fds(socket, &[0], &[self.fuse.as_raw_fd(), self.inbox.as_raw_fd()]).map(drop)
    }

    /// Does not block.
    pub fn receive(socket: &impl AsRawFd) -> io::Result<Self> {
        let (_, descriptors) = raftsman_sys::recv_with_fds(socket, &mut [0])?;
        let [fuse, inbox] = <[OwnedFd; 2]>::try_from(descriptors)
            .map_err(|_| io::Error::new(io::ErrorKind::UnexpectedEof, "received no FUSE connection"))?;

        Ok(Self { fuse: fuse.into(), inbox: inbox.into() })
    }

    /// Whether the file system has certainly been unmounted or aborted.
    pub fn has_ended(&self) -> bool {
        let mut descriptors = [PollFd::new(self.fuse.as_fd(), PollFlags::empty())];
        poll(&mut descriptors, PollTimeout::ZERO).is_ok()
            && descriptors[0].revents().is_some_and(|events| events.contains(PollFlags::POLLERR))
    }
}
