//! `raftsman host-launch`: sets up a host's process and execs it.
//!
//! Joins the host's cgroup and network namespace, leaves the terminal's session, raises limits, and execs the binary,
//! keeping the pid.

use crate::host::environment;
use crate::net::enter;
use anyhow::{Context, bail};
use clap::Args;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};

/// Name of the subcommand.
pub const LAUNCH: &str = "host-launch";
const NOFILE_LIMIT: u64 = 1_048_576;

/// `raftsman host-launch`.
#[derive(Debug, Args)]
pub struct Launch {
    /// Path of the network namespace to enter
    #[arg(long)]
    netns: PathBuf,
    /// cgroup files to write the pid to
    #[arg(long)]
    cgroup: Vec<PathBuf>,
    /// File of environment variables; ignored if missing
    #[arg(long)]
    environment: Option<PathBuf>,
    /// The command to execute, with its arguments
    #[arg(last = true, required = true)]
    program: Vec<String>,
}

impl Launch {
    /// The arguments that run `host-launch` as a child process.
    pub fn arguments(
        netns: PathBuf,
        cgroup: &[PathBuf],
        environment: &Path,
        program: &[String],
    ) -> Vec<std::ffi::OsString> {
        let mut args = vec![LAUNCH.into(), "--netns".into(), netns.into_os_string()];
        args.extend(["--environment".into(), environment.into()]);
        for file in cgroup {
            args.extend(["--cgroup".into(), file.clone().into_os_string()]);
        }

        args.push("--".into());
        args.extend(program.iter().map(std::ffi::OsString::from));
        args
    }

    /// Execs the command; returns only on error.
    pub fn run(self) -> anyhow::Result<std::convert::Infallible> {
        for file in &self.cgroup {
            std::fs::write(file, std::process::id().to_string())
                .with_context(|| format!("join cgroup {}", file.display()))?;
        }
        // Affects only this thread, which is the one that calls exec.
        enter(&self.netns)?;
        redirect_dns();
        // Fails if the process already leads a session, which is fine.
        let _ = nix::unistd::setsid();
        raise_limits();

        let Some((program, arguments)) = self.program.split_first() else { bail!("no command given") };
        let environment = self.environment.as_deref().map(environment::read).transpose()?.unwrap_or_default();
        let error = std::process::Command::new(program)
            .args(arguments)
            .env(raftsman_api::faults::LOCAL_HOST_VARIABLE, "1")
            .env(raftsman_runtime::NFS_CLIENT_VARIABLE, self.netns.file_name().unwrap_or_default())
            .envs(environment)
            .exec();
        Err(error).with_context(|| format!("run {program}"))
    }
}

/// A stub resolver on the machine's loopback interface (systemd-resolved) is unreachable from the host's network namespace.
fn redirect_dns() {
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let machine = read("/etc/resolv.conf");
    let upstream = read("/run/systemd/resolve/resolv.conf");
    if let Err(error) = raftsman_network::redirect_stub_resolver(&machine, &upstream) {
        // Standard error is the host's log.
        eprintln!("warning: this host cannot resolve DNS names: {error}");
    }
}

/// Raises the limit of open files as far as permitted.
fn raise_limits() {
    let Ok((_, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
        return;
    };
    if setrlimit(Resource::RLIMIT_NOFILE, NOFILE_LIMIT.max(hard), NOFILE_LIMIT.max(hard)).is_err() {
        // Raising the hard limit needs a capability; the soft one does not.
        let _ = setrlimit(Resource::RLIMIT_NOFILE, hard, hard);
    }
}
