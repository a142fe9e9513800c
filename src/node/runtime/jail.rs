//! Runs a host binary as root in a file system that has only its libraries and a few directories.
//!
//! A program that walks a volume by path can be led astray: a pod replaces a directory with a symbolic link after the
//! program has examined it. In here such a link reaches nothing of the host. This is no defense against the binary itself.

use crate::supervisor;
use nix::mount::{MsFlags, mount};
use nix::sched::{CloneFlags, unshare};
use nix::sys::signal::Signal;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use tokio::process::Command;

pub(crate) const SUBCOMMAND: &str = "jail";

const LIBRARIES: [&str; 4] = ["/lib", "/lib64", "/usr/lib", "/usr/lib64"];
const PROGRAM: &str = "/program";
const NONE: Option<&str> = None;

/// A file or directory of the host in a jail. Mounts below it stay outside.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Bind {
    pub source: PathBuf,
    pub target: PathBuf,
    pub is_writable: bool,
}

/// Builds a command that runs `program` with these binds. `mount_point` is any existing directory that contains none of
/// them. The process dies with the thread that spawns it, which must therefore be one of the runtime's workers.
///
/// # Errors
/// A path is not UTF-8.
pub fn jailed_command(program: &Path, mount_point: &Path, binds: &[Bind]) -> io::Result<Command> {
    let mut command = Command::new("/proc/self/exe");
    command.args([supervisor::COMMAND, SUBCOMMAND]).arg(mount_point).arg(serde_json::to_string(binds)?).arg(program);
    Ok(command)
}

fn enter(root: &Path, binds: Vec<Bind>, program: &Path) -> io::Result<()> {
    nix::sys::prctl::set_pdeathsig(Signal::SIGKILL)?;
    // The agent's priority and OOM protection are not for this.
    fs::write("/proc/self/oom_score_adj", "1000")?;
    raftsman_sys::set_nice(0);

    unshare(CloneFlags::CLONE_NEWNS)?;
    raftsman_sys::make_slave_tree()?;
    mount(Some("tmpfs"), root, Some("tmpfs"), MsFlags::empty(), Some("size=1m"))?;

    let read_only =
        |source: &Path, target: &str| Bind { source: source.into(), target: target.into(), is_writable: false };
    let libraries =
        LIBRARIES.into_iter().filter(|path| Path::new(path).exists()).map(|path| read_only(path.as_ref(), path));
    for bind in libraries.chain([read_only(program, PROGRAM)]).chain(binds) {
        let failed = |error: io::Error| io::Error::other(format!("failed to mount {}: {error}", bind.source.display()));
        attach(root, &bind).map_err(failed)?;
    }

    std::os::unix::fs::chroot(root)?;
    std::env::set_current_dir("/")
}

fn attach(root: &Path, bind: &Bind) -> io::Result<()> {
    let target = root.join(bind.target.strip_prefix("/").unwrap_or(&bind.target));
    if bind.source.is_dir() {
        fs::create_dir_all(&target)?;
    } else {
        fs::write(&target, "")?;
    }

    mount(Some(&bind.source), &target, NONE, MsFlags::MS_BIND, NONE)?;

    let mut flags = MsFlags::MS_REMOUNT | MsFlags::MS_BIND | MsFlags::MS_NODEV | MsFlags::MS_NOSUID;
    flags.set(MsFlags::MS_RDONLY, !bind.is_writable);
    Ok(mount(NONE, &target, NONE, flags, NONE)?)
}

/// Entry point of the re-executed process: enters the jail and execs the binary.
pub(crate) fn run(args: &[String]) -> i32 {
    let [root, binds, program, rest @ ..] = args else { return 2 };
    let Ok(binds) = serde_json::from_str(binds) else { return 2 };

    let error = match enter(root.as_ref(), binds, program.as_ref()) {
        Ok(()) => std::process::Command::new(PROGRAM).arg0(program).args(rest).exec(),
        Err(error) => error,
    };
    let _ = writeln!(io::stderr(), "{program}: {error}");
    1
}
