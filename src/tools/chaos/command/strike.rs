//! `raftsman chaos strike`: injects one self-reverting fault into the local machine.

use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_cli::machine::Cgroups;
use raftsman_client::duration_flags::parse_duration;
use raftsman_config::{HostConfig, Role};
use raftsman_local::net::Cut;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The line that tells `chaos run --via` that the fault starts. It is matched exactly.
pub const START_MARKER: &str = "the fault begins";
/// Time for that line to leave the machine before it is disconnected.
const FLUSH_DELAY: Duration = Duration::from_millis(200);
/// Keeps a typo from taking a machine offline for a day.
const MAX_FAULT_DURATION: Duration = Duration::from_secs(3600);

/// A fault that a machine can inject into itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum HostFault {
    /// Inject nothing; only check that the other faults are possible
    Check,
    /// Kill the host's process; its service manager restarts it
    Kill,
    /// Disconnect the machine from the network; its pods keep running
    Cut,
    /// Disconnect the machine, then reconnect it with all its processes killed
    Loss,
}

/// `raftsman chaos strike`.
#[derive(Debug, Args)]
pub(super) struct StrikeOptions {
    /// The fault to inject
    fault: HostFault,
    /// Name of this host; the command does nothing on any other host
    #[arg(long, value_name = "NAME")]
    host: String,
    /// How long the machine stays disconnected
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = parse_duration)]
    length: Duration,
    /// The host's configuration file
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_CONFIG", default_value = "/etc/raftsman/config.yaml")]
    config: PathBuf,
}

pub(super) async fn run(options: &StrikeOptions) -> anyhow::Result<()> {
    let config = HostConfig::read(&options.config).with_context(|| {
        format!("host configuration {}; set RAFTSMAN_CONFIG to use another file", options.config.display())
    })?;
    ensure!(config.name == options.host, "this is host {}, not {}: no fault was injected", config.name, options.host);
    ensure!(options.length <= MAX_FAULT_DURATION, "--for: a fault may last at most {} s", MAX_FAULT_DURATION.as_secs());

    let pods = pod_cgroups(&config)?;
    find_host_process()?;
    if options.fault != HostFault::Kill {
        Cut::check_possible(config.address)?;
    }

    raftsman_client::outln!("{START_MARKER}");
    match options.fault {
        HostFault::Check => Ok(()),
        HostFault::Kill => kill_process(),
        HostFault::Cut | HostFault::Loss => {
            tokio::time::sleep(FLUSH_DELAY).await;
            let _cut = Cut::at(config.address)?;
            tokio::time::sleep(options.length).await;

            // Kill at the end, or the service manager would restart everything at once. Other hosts cannot tell the
            // difference.
            if options.fault == HostFault::Loss {
                pods.as_ref().map(Cgroups::kill).transpose()?;
                kill_process()?;
            }
            Ok(())
        }
    }
}

/// The cgroups of the node's pods; `None` if the host is not a node.
fn pod_cgroups(config: &HostConfig) -> anyhow::Result<Option<Cgroups>> {
    let path = config.pods_cgroup().trim_matches('/');
    ensure!(!path.is_empty(), "cgroupParent is /: cannot distinguish pods from the other processes of this machine");
    config.has_role(Role::Node).then(|| Cgroups::at(path)).transpose()
}

fn kill_process() -> anyhow::Result<()> {
    let pid = find_host_process()?;
    kill(pid, Signal::SIGKILL).with_context(|| format!("kill the host's process, {pid}"))
}

/// Finds the single `raftsman serve` process in this network namespace.
fn find_host_process() -> anyhow::Result<Pid> {
    let netns = |process: &Path| std::fs::read_link(process.join("ns/net")).ok();
    let own = netns(Path::new("/proc/self"));
    let is_serving = |process: &Path| is_serve_command(&std::fs::read(process.join("cmdline")).unwrap_or_default());
    let all = std::fs::read_dir("/proc").context("/proc")?.flatten().map(|entry| entry.path());
    let hosts = all.filter(|process| is_serving(process) && netns(process) == own);
    let pids: Vec<i32> = hosts.filter_map(|process| process.file_name()?.to_str()?.parse().ok()).collect();
    match pids[..] {
        [pid] => Ok(Pid::from_raw(pid)),
        [] => bail!("no `raftsman serve` process found on this machine: start it, and run this command as root"),
        _ => bail!("multiple `raftsman serve` processes run on this machine: {pids:?}"),
    }
}

fn is_serve_command(command_line: &[u8]) -> bool {
    let mut args = command_line.split(|byte| *byte == 0);
    let program = args.next().and_then(|path| path.rsplit(|byte| *byte == b'/').next());
    program.is_some_and(|name| name.starts_with(b"raftsman")) && args.next() == Some(b"serve")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_serving_raftsman_is_a_host() {
        assert!(is_serve_command(b"/usr/bin/raftsman\0serve\0--config\0/etc/raftsman/config.yaml\0"));
        assert!(!is_serve_command(b"/usr/bin/raftsman\0chaos\0strike\0"));
        assert!(!is_serve_command(b"/opt/raftsman/mkdocs\0serve\0") && !is_serve_command(b""));
    }
}
