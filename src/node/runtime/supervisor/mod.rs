//! The pod supervisor, comparable to a containerd shim: a re-exec of this binary, one single-threaded process per pod,
//! without an async runtime.
//!
//! It is the pod's sandbox. It holds the net, ipc and uts namespaces, creates containers through libcontainer, owns
//! their log pipes and terminals, reaps them and records their exit. It outlives the agent that started it, also across
//! upgrades, so its protocol and state files must stay compatible.

mod abandoned;
mod attach;
mod capability;
mod cgroup_mounts;
mod child;
mod connection;
mod container;
mod create;
mod exec;
mod executor;
pub(crate) mod fence;
mod guard;
mod keyring;
mod log;
mod namespaces;
pub(crate) mod nursery;
mod output;
mod overlay;
mod parent_death;
mod pause;
mod pod_lease;
mod propagation;
pub(crate) mod protocol;
pub(crate) mod record;
mod seccomp;
mod server;
pub(crate) mod spill;
pub(crate) mod stage;
mod userns;
pub(crate) mod volume_fence;
pub(crate) mod wire;
mod working_dir;

use protocol::BootConfig;
use std::io::Write as _;
use std::path::PathBuf;

/// The subcommand that runs this binary as a pod supervisor.
pub const COMMAND: &str = "pod-supervisor";

/// Runs a pod supervisor until its pod is removed, and returns the exit code. `args` are the arguments after
/// [`COMMAND`]. Call at the start of `main`, while the process is single-threaded.
///
/// The first argument is the pod directory, or one of:
/// - `nursery`: the fork server for supervisors, see [`nursery`]
/// - `mount`: mounts a network file system and exits
/// - `contained`: runs a binary confined, as user `nobody`
///
/// A supervisor's stdout is a pipe to the agent, on which it reports readiness or a startup error once.
pub fn main(args: &[String]) -> i32 {
    if args.first().is_some_and(|arg| arg == nursery::SUBCOMMAND) {
        return nursery::run();
    }
    if args.first().is_some_and(|arg| arg == crate::remote::SUBCOMMAND) {
        return crate::remote::run(args.get(1..).unwrap_or_default());
    }
    if args.first().is_some_and(|arg| arg == crate::confined::SUBCOMMAND) {
        return crate::confined::run(args.get(1..).unwrap_or_default());
    }
    if args.first().is_some_and(|arg| arg == crate::jail::SUBCOMMAND) {
        return crate::jail::run(args.get(1..).unwrap_or_default());
    }
    if args.first().is_some_and(|arg| arg == crate::faults::helper::SUBCOMMAND) {
        return crate::faults::helper::run(args.get(1..).unwrap_or_default());
    }

    match start(args) {
        Ok(mut server) => {
            report("ready\n");
            match server.run() {
                Ok(()) => 0,
                Err(error) => {
                    log_error(&format!("pod supervisor failed: {error}\n"));
                    1
                }
            }
        }
        Err(error) => {
            report(&format!("error: {error}\n"));
            1
        }
    }
}

fn start(args: &[String]) -> std::io::Result<server::Server> {
    let [directory] = args else {
        return Err(std::io::Error::other("expected one argument, the pod's directory"));
    };
    let directory = PathBuf::from(directory);
    let boot: BootConfig = record::read(&directory.join(protocol::BOOT_FILE))?
        .ok_or_else(|| std::io::Error::other(format!("{} is missing", protocol::BOOT_FILE)))?;
    let pod = namespaces::enter(&directory, &boot)?;
    server::Server::open(directory, boot, pod)
}

pub(crate) fn report(line: &str) {
    let mut out = std::io::stdout();
    let _ = out.write_all(line.as_bytes());
    let _ = out.flush();
    // The agent reads until EOF, so close the pipe by redirecting stdout.
    if let Ok(null) = std::fs::OpenOptions::new().write(true).open("/dev/null") {
        let _ = nix::unistd::dup2_stdout(&null);
    }
}

/// Writes to the supervisor's own log (stderr). A long log starts over: a fence that keeps failing logs ten lines a second.
fn log_error(line: &str) {
    const MAX_LOG_BYTES: i64 = 1 << 20;

    let mut stderr = std::io::stderr();
    if nix::sys::stat::fstat(&stderr).is_ok_and(|log| log.st_size > MAX_LOG_BYTES) {
        let _ = nix::unistd::ftruncate(&stderr, 0);
    }

    let _ = stderr.write_all(line.as_bytes());
}

/// The file in a pod's directory that refers to its shared PID namespace.
pub(crate) fn pid_namespace_file() -> &'static str {
    pause::NAMESPACE_FILE
}

/// The file in a pod's directory that refers to its user namespace.
pub(crate) fn user_namespace_file() -> &'static str {
    userns::NAMESPACE_FILE
}

pub(crate) use executor::LATE_DEV;
pub(crate) use log::rotated_path;
pub(crate) use output::open_pipes;
pub(crate) use overlay::MAX_LAYERS;
pub(crate) use seccomp::compile_profile;
pub(crate) use server::SupervisorProcesses;
