//! Client of the nursery, a fork server that spawns this agent's supervisors.

use crate::pods::config::PodsConfig;
use crate::supervisor::nursery::SUBCOMMAND;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{AddressFamily, SockFlag, SockType, socketpair};
use parking_lot::Mutex;
use raftsman_sys as sys;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

/// The nursery normally replies in a thousandth of this, unless the host is stalled.
const REPLY_TIMEOUT_MS: u16 = 30_000;
/// Bytes of padding on the nursery's command line. Each supervisor overwrites them to name its pod.
const ARGV_PADDING: usize = 512;

/// Starts the nursery process on demand, and again if it has exited.
#[derive(Default)]
pub(crate) struct Nursery(Mutex<Option<Connection>>);

struct Connection {
    socket: OwnedFd,
    process: Child,
}

impl Drop for Connection {
    fn drop(&mut self) {
        // Closing the socket would stop it too, but killing it lets us reap it immediately.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Nursery {
    /// Starts the supervisor of the pod in `directory` as a child of this process, and returns its PID. Blocks.
    pub(crate) fn spawn_supervisor(
        &self,
        config: &PodsConfig,
        directory: &Path,
        stdout: &OwnedFd,
        stderr: &File,
    ) -> io::Result<i32> {
        let mut slot = self.0.lock();
        let existing = slot.take();
        let mut connection = existing.map_or_else(|| Connection::open(config), Ok)?;
        if connection.send_request(directory, stdout, stderr).is_err() {
            // The nursery has exited since its last use.
            connection = Connection::open(config)?;
            connection.send_request(directory, stdout, stderr)?;
        }

        let pid = connection.receive_pid()?;
        *slot = Some(connection);
        Ok(pid)
    }
}

impl Connection {
    fn open(config: &PodsConfig) -> io::Result<Self> {
        let (socket, child_socket) =
            socketpair(AddressFamily::Unix, SockType::SeqPacket, None, SockFlag::SOCK_CLOEXEC)?;

        let binary = &config.supervisor_exe;
        let process = Command::new(binary)
            .args(&config.supervisor_args)
            .args([SUBCOMMAND, &" ".repeat(ARGV_PADDING)])
            .env_clear()
            .current_dir("/")
            .stdin(Stdio::from(child_socket))
            .stdout(Stdio::null())
            .spawn()
            .map_err(|error| io::Error::new(error.kind(), format!("run {}: {error}", binary.display())))?;

        Ok(Self { socket, process })
    }

    fn send_request(&self, directory: &Path, stdout: &OwnedFd, stderr: &File) -> io::Result<()> {
        let streams = [stdout.as_raw_fd(), stderr.as_raw_fd()];
        sys::send_with_fds(&self.socket, directory.as_os_str().as_bytes(), &streams).map(drop)
    }

    /// Never retry after a failure here: the nursery may have spawned the supervisor without replying.
    fn receive_pid(&self) -> io::Result<i32> {
        let mut pid = [0; 4];
        while poll(&mut [PollFd::new(self.socket.as_fd(), PollFlags::POLLIN)], PollTimeout::from(REPLY_TIMEOUT_MS))
            == Err(nix::Error::EINTR)
        {}
        match sys::recv_with_fds(&self.socket, &mut pid)? {
            (4, _) => Ok(i32::from_le_bytes(pid)),
            _ => Err(io::Error::other("the nursery of pod supervisors has exited")),
        }
    }
}
