//! The keeper: a process that holds a volume's [`Connection`], and hands it to each engine that connects to its socket.
//!
//! Keepers outlive upgrades, so this exchange must stay compatible: one byte with the two descriptors, and then silence
//! until either side closes the socket.

use crate::connection::Connection;
use crate::process;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::{getsockopt, sockopt::PeerCredentials};
use raftsman_sys as sys;
use std::convert::Infallible;
use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, Interest};

/// What a keeper tells the process that started it. Any other text is an error.
const READY: &str = "ready";
const RETRY_DELAY: Duration = Duration::from_secs(1);
const EXIT_TIMEOUT_MS: u16 = 30_000;

/// A command that calls [`run_keeper`] with its last argument, which is appended to `args`.
#[derive(Debug, Clone)]
pub struct KeeperCommand {
    pub program: PathBuf,
    pub args: Vec<OsString>,
}

impl KeeperCommand {
    /// Returns once the keeper listens at `socket`. It is not the caller's child.
    pub(crate) fn start(&self, socket: &Path, connection: &Connection) -> io::Result<()> {
        let (mut ours, theirs) = UnixStream::pair()?;
        connection.send(&ours)?;

        let status = Command::new(&self.program)
            .args(&self.args)
            .arg(socket)
            .stdin(OwnedFd::from(theirs))
            .stdout(Stdio::null())
            .status()?;
        if !status.success() {
            return Err(io::Error::other(format!("{} failed ({status})", self.program.display())));
        }

        let mut report = String::new();
        ours.read_to_string(&mut report)?;
        match report.as_str() {
            READY => Ok(()),
            "" => Err(io::Error::other("the keeper exited")),
            _ => Err(io::Error::other(report)),
        }
    }
}

/// The keeper's main function. The process must have only one thread.
pub fn run_keeper(socket: &Path) -> io::Result<()> {
    let mut parent = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    let connection = Connection::receive(&parent)?;
    nix::unistd::daemon(false, false)?;

    // The parent may have died, and the connection is kept all the same.
    let listener = listen(socket);
    let report = listener.as_ref().map_or_else(ToString::to_string, |_| READY.to_owned());
    let _ = parent.write_all(report.as_bytes());
    drop(parent);
    let listener = listener?;

    // Waiting on the FUSE descriptor too would wake this process for every request.
    while !connection.has_ended() {
        match listener.accept() {
            Ok((mut engine, _)) => {
                // A failure means that this engine is gone, or will be once it sees the socket close.
                let _ = connection.send(&engine).and_then(|()| io::copy(&mut engine, &mut io::sink()));
            }
            // A lack of memory or descriptors must not end the volume.
            Err(_) => std::thread::sleep(RETRY_DELAY),
        }
    }

    Ok(())
}

fn listen(socket: &Path) -> io::Result<UnixListener> {
    let listener = sys::bind_listener(socket)?;
    process::leave_mount_namespace(&[])?;

    // The engine reports a host that refuses this.
    let _ = process::exempt_from_oom_killer();
    Ok(listener)
}

pub(crate) fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused)
}

/// Kills the keeper that listens at `socket`, if any, and waits for its exit. It works on one that is stopped too.
pub(crate) fn kill(socket: &Path) -> io::Result<()> {
    let stream = match sys::connect_path(socket) {
        Err(error) if is_absent(&error) => return Ok(()),
        stream => stream?,
    };

    let pid = getsockopt(&stream, PeerCredentials)?.pid();
    if pid == 0 {
        return Err(io::Error::other("the keeper is in another PID namespace"));
    }
    let Some(start_time) = sys::start_time(pid) else { return Ok(()) };
    let Some(keeper) = sys::PidFd::open(pid, start_time)? else { return Ok(()) };
    keeper.kill(nix::libc::SIGKILL);

    loop {
        match poll(&mut [PollFd::new(keeper.as_fd(), PollFlags::POLLIN)], PollTimeout::from(EXIT_TIMEOUT_MS)) {
            Ok(0) => return Err(io::Error::other(format!("process {pid} has not exited after SIGKILL"))),
            Err(Errno::EINTR) => {}
            result => return Ok(result.map(drop)?),
        }
    }
}

/// An engine's socket to the keeper.
#[derive(Debug)]
pub(crate) struct KeeperLink {
    socket: PathBuf,
    stream: tokio::net::UnixStream,
}

impl KeeperLink {
    pub async fn connect(socket: &Path) -> io::Result<(Self, Connection)> {
        let stream = sys::connect_path(socket)?;
        stream.set_nonblocking(true)?;
        let stream = tokio::net::UnixStream::from_std(stream)?;

        let connection = stream.async_io(Interest::READABLE, || Connection::receive(&stream)).await?;
        Ok((Self { socket: socket.to_owned(), stream }, connection))
    }

    /// Replaces the keeper whenever it dies, so that the volume still survives this engine.
    pub async fn supervise(mut self, command: &KeeperCommand, connection: &Arc<Connection>) -> Infallible {
        loop {
            // The keeper sends nothing more, so this ends when the socket closes.
            let _ = self.stream.read(&mut [0]).await;
            if connection.has_ended() {
                std::future::pending::<()>().await;
            }

            tracing::warn!(socket = %self.socket.display(), "a volume's keeper has exited; starting another");
            match self.replace(command.clone(), connection.clone()).await {
                Ok(link) => self = link,
                Err(error) => {
                    tracing::error!(socket = %self.socket.display(), %error, "failed to start a volume's keeper");
                    tokio::time::sleep(RETRY_DELAY).await;
                }
            }
        }
    }

    async fn replace(&self, command: KeeperCommand, connection: Arc<Connection>) -> io::Result<Self> {
        let socket = self.socket.clone();
        tokio::task::spawn_blocking(move || {
            // An earlier attempt may have started one, and then failed to connect.
            kill(&socket)?;
            command.start(&socket, &connection)
        })
        .await??;

        Ok(Self::connect(&self.socket).await?.0)
    }
}
