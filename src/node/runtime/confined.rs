//! Runs a host binary as user `nobody` in its own mount namespace, with one directory bind-mounted at [`WORK_DIR`].
//! The rest of the host's file system is protected only by its permissions.

use crate::supervisor;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::unistd::{Gid, Uid, setgid, setgroups, setuid};
use raftsman_sys as sys;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::Stdio;
use tokio::process::Command;

/// Re-exec argument that takes the place of the pod directory on the supervisor command line.
pub(crate) const SUBCOMMAND: &str = "contained";
/// Path at which the confined process sees its directory.
pub const WORK_DIR: &str = "/tmp";
/// Exit code when the binary is not installed on the host.
pub const EXIT_NOT_FOUND: i32 = 127;
/// The uid of `nobody` on Debian and most other distributions.
const NOBODY: u32 = 65534;
/// A group that distributions leave unused, by which packet filters recognize the process.
pub const CONFINED_GID: u32 = 65520;

/// Builds a command that runs `program` in `directory`, which must be owned by `nobody` and appears as [`WORK_DIR`].
/// The environment is not inherited, and the process is killed on drop.
pub fn confined_command(program: &str, directory: &Path) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.args([supervisor::COMMAND, SUBCOMMAND]).arg(directory).arg(program);
    command.env_clear().env("PATH", "/usr/local/bin:/usr/bin:/bin").env("HOME", WORK_DIR).env("LC_ALL", "C");
    command.stdin(Stdio::null()).kill_on_drop(true);
    command
}

fn enter(directory: &str) -> io::Result<()> {
    const NONE: Option<&str> = None;
    // The parent directories may be accessible only to root.
    unshare(CloneFlags::CLONE_NEWNS)?;
    sys::make_slave_tree()?;
    mount(Some(directory), WORK_DIR, NONE, MsFlags::MS_BIND, NONE)?;
    setgroups(&[])?;
    setgid(Gid::from_raw(CONFINED_GID))?;
    setuid(Uid::from_raw(NOBODY))?;
    std::env::set_current_dir(WORK_DIR)
}

/// Entry point of the re-executed process: enters the confinement and execs the binary.
pub(crate) fn run(args: &[String]) -> i32 {
    let [directory, program, rest @ ..] = args else { return 2 };
    let error = match enter(directory) {
        Ok(()) => std::process::Command::new(program).args(rest).exec(),
        Err(error) => error,
    };
    let _ = writeln!(io::stderr(), "{program}: {error}");
    if error.kind() == io::ErrorKind::NotFound { EXIT_NOT_FOUND } else { 1 }
}
