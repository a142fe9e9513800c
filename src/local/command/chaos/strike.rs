//! `raftsman chaos strike`: one fault on the machine that this runs on, which ends by itself.

use crate::host::Cgroups;
use crate::net::Cut;
use anyhow::{Context, bail, ensure};
use clap::{Args, ValueEnum};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use raftsman_api::config::{HostConfig, Role};
use raftsman_cli::flags::duration;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The line that says that the fault begins.
pub const BEGINS: &str = "the fault begins";
/// For that line to leave the machine.
const LAST_WORDS: Duration = Duration::from_millis(200);
/// A slip of the pen shall not take a machine away for a day.
const LONGEST: Duration = Duration::from_secs(3600);

/// What a machine can do to itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Blow {
    /// Nothing: only find out whether the others could be done
    Check,
    /// The host's process is killed, and its service manager starts it again
    Kill,
    /// The machine is off the network, and its pods run on
    Cut,
    /// The machine is off the network, and comes back without any of its processes
    Loss,
}

/// `raftsman chaos strike`.
#[derive(Debug, Args)]
pub(super) struct StrikeOptions {
    /// What is done
    blow: Blow,
    /// The name of this host: on any other nothing is done
    #[arg(long, value_name = "NAME")]
    host: String,
    /// How long it is off the network
    #[arg(long = "for", value_name = "TIME", default_value = "20s", value_parser = duration)]
    length: Duration,
    /// The host's configuration
    #[arg(long, value_name = "FILE", env = "RAFTSMAN_CONFIG", default_value = "/etc/raftsman/config.yaml")]
    config: PathBuf,
}

pub(super) async fn run(options: &StrikeOptions) -> anyhow::Result<()> {
    let config: HostConfig = raftsman_cli::cluster::configuration(&options.config)
        .with_context(|| format!("host configuration {}; RAFTSMAN_CONFIG names another", options.config.display()))?;
    ensure!(config.name == options.host, "this is host {}, not {}: nothing is done", config.name, options.host);
    ensure!(options.length <= LONGEST, "--for: a fault lasts {} s at most", LONGEST.as_secs());
    let pods = pods(&config)?;
    process()?;
    if options.blow != Blow::Kill {
        Cut::possible_at(config.address)?;
    }
    raftsman_cli::outln!("{BEGINS}");
    match options.blow {
        Blow::Check => Ok(()),
        Blow::Kill => kill_process(),
        Blow::Cut | Blow::Loss => {
            tokio::time::sleep(LAST_WORDS).await;
            let _cut = Cut::at(config.address)?;
            tokio::time::sleep(options.length).await;
            // At the end, which others cannot tell from the beginning: the service manager would bring everything back at once.
            if options.blow == Blow::Loss {
                pods.as_ref().map(Cgroups::kill).transpose()?;
                kill_process()?;
            }
            Ok(())
        }
    }
}

/// Where a node's pods live.
fn pods(config: &HostConfig) -> anyhow::Result<Option<Cgroups>> {
    let path = config.pods_cgroup().trim_matches('/');
    ensure!(!path.is_empty(), "cgroupParent is /: the pods cannot be told from the rest of this machine");
    config.is(Role::Node).then(|| Cgroups::at(path)).transpose()
}

fn kill_process() -> anyhow::Result<()> {
    let pid = process()?;
    kill(pid, Signal::SIGKILL).with_context(|| format!("kill the host's process, {pid}"))
}

/// The one `raftsman serve` on this machine's network.
fn process() -> anyhow::Result<Pid> {
    let network = |process: &Path| std::fs::read_link(process.join("ns/net")).ok();
    let own = network(Path::new("/proc/self"));
    let serves = |process: &Path| is_host(&std::fs::read(process.join("cmdline")).unwrap_or_default());
    let all = std::fs::read_dir("/proc").context("/proc")?.flatten().map(|entry| entry.path());
    let hosts = all.filter(|process| serves(process) && network(process) == own);
    let pids: Vec<i32> = hosts.filter_map(|process| process.file_name()?.to_str()?.parse().ok()).collect();
    match pids[..] {
        [pid] => Ok(Pid::from_raw(pid)),
        [] => bail!("no `raftsman serve` is found on this machine: start it, and run this as root"),
        _ => bail!("several `raftsman serve` run on this machine: {pids:?}"),
    }
}

fn is_host(command_line: &[u8]) -> bool {
    let mut words = command_line.split(|byte| *byte == 0);
    let program = words.next().and_then(|path| path.rsplit(|byte| *byte == b'/').next());
    program.is_some_and(|name| name.starts_with(b"raftsman")) && words.next() == Some(b"serve")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_serving_raftsman_is_a_host() {
        assert!(is_host(b"/usr/bin/raftsman\0serve\0--config\0/etc/raftsman/config.yaml\0"));
        assert!(!is_host(b"/usr/bin/raftsman\0chaos\0strike\0"));
        assert!(!is_host(b"/opt/raftsman/mkdocs\0serve\0") && !is_host(b""));
    }
}
