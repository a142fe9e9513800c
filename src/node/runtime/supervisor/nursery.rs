//! The nursery: a fork server (zygote) for supervisors.
//!
//! Loading and linking this large binary costs about 10 ms of CPU time and several megabytes. The nursery pays that
//! once, and all forked supervisors share the memory.

#![allow(unsafe_code, reason = "fork, and what its children may do")]

use nix::fcntl::OFlag;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::wait::waitpid;
use nix::unistd::{ForkResult, dup2_stderr, dup2_stdin, dup2_stdout, fork, pipe2};
use raftsman_sys as sys;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, Read, Stdin, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

/// Re-exec argument that takes the place of the pod directory on the command line.
pub(crate) const SUBCOMMAND: &str = "nursery";
const MAX_PATH_BYTES: usize = 4096;

/// Serves the agent over the socket on stdin until it is closed.
pub(crate) fn run() -> i32 {
    let socket = io::stdin();
    loop {
        match serve(&socket) {
            Ok(true) => {}
            Ok(false) => return 0,
            Err(error) => {
                // Not `log_error`, which truncates a long log: this standard error is the agent's.
                let line = format!("nursery of pod supervisors: {error}\n");
                let _ = io::stderr().write_all(line.as_bytes());
                return 1;
            }
        }
    }
}

/// Handles one request: a pod directory, with descriptors for stdout and stderr. Replies with the new supervisor's PID.
/// Returns false at EOF.
fn serve(socket: &Stdin) -> io::Result<bool> {
    match poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLIN)], PollTimeout::NONE) {
        Err(nix::Error::EINTR) => return Ok(true),
        polled => polled?,
    };

    let mut buffer = vec![0; MAX_PATH_BYTES];
    let (length, streams) = sys::recv_with_fds(socket, &mut buffer)?;
    if length == 0 {
        return Ok(false);
    }

    let directory = Path::new(OsStr::from_bytes(buffer.get(..length).unwrap_or_default()));
    let pid = fork_supervisor(directory, streams)?;
    sys::send_with_fds(socket, &pid.to_le_bytes(), &[])?;
    Ok(true)
}

/// Forks twice, so that the supervisor is reparented to the agent, which is a subreaper.
fn fork_supervisor(directory: &Path, streams: Vec<OwnedFd>) -> io::Result<i32> {
    let (pid_reader, pid_writer) = pipe2(OFlag::O_CLOEXEC)?;
    // SAFETY: this process is single-threaded, so the child is not limited to async-signal-safe calls.
    match unsafe { fork() }? {
        ForkResult::Parent { child } => {
            drop((pid_writer, streams));
            waitpid(child, None)?;

            let mut pid = [0; 4];
            File::from(pid_reader).read_exact(&mut pid)?;
            Ok(i32::from_le_bytes(pid))
        }
        ForkResult::Child => {
            drop(pid_reader);
            // SAFETY: as above.
            let code = match unsafe { fork() } {
                Ok(ForkResult::Child) => {
                    drop(pid_writer);
                    std::process::exit(supervise(directory, streams));
                }
                Ok(ForkResult::Parent { child }) => {
                    i32::from(File::from(pid_writer).write_all(&child.as_raw().to_le_bytes()).is_err())
                }
                Err(_) => 1,
            };
            // SAFETY: exits the child immediately, without flushing or dropping any of the parent's state.
            unsafe { libc::_exit(code) }
        }
    }
}

/// Continues as if started as `raftsman pod-supervisor DIRECTORY`.
fn supervise(directory: &Path, streams: Vec<OwnedFd>) -> i32 {
    let Some(path) = directory.to_str() else { return 1 };

    let redirected = (|| -> io::Result<()> {
        dup2_stdin(File::open("/dev/null")?)?;
        streams.first().map(dup2_stdout).transpose()?;
        streams.get(1).map(dup2_stderr).transpose()?;
        Ok(())
    })();
    drop(streams);

    if redirected.is_err() {
        return 1;
    }

    sys::set_process_title(&["raftsman", super::COMMAND, path]);
    super::main(&[path.to_owned()])
}
