//! Fault injection on remote hosts, through a user-supplied command such as ssh. Access to that command is the only
//! authorization.

use super::strike::{HostFault, START_MARKER};
use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use raftsman_cli::members::{MEMBERS_PATH, parse_members};
use raftsman_client::connect::Cluster;
use raftsman_local::command::wait::{is_ready, items, name};
use raftsman_util::error::error_chain;
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// Time for the command to reach its machine, and to return from it.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// The arguments of `--via`, with placeholders.
#[derive(Debug, Clone)]
pub struct Template(Vec<String>);

impl Template {
    /// Splits the text as a shell would.
    pub fn parse(text: &str) -> Result<Self, String> {
        let args = shlex::split(text).ok_or("unclosed quote")?;
        let has_placeholder = args.iter().any(|arg| arg.contains("{name}") || arg.contains("{address}"));
        if has_placeholder {
            Ok(Self(args))
        } else {
            Err("must contain {name} or {address}, as in 'ssh root@{address}'".to_owned())
        }
    }

    pub fn uses_address(&self) -> bool {
        self.0.iter().any(|arg| arg.contains("{address}"))
    }

    /// The full command line for a fault. ssh passes it to a shell, so the name and address must not contain
    /// metacharacters.
    fn command_line(
        &self,
        name: &str,
        address: &str,
        fault: HostFault,
        length: Duration,
    ) -> anyhow::Result<Vec<String>> {
        for arg in [name, address] {
            let plain = arg.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
            ensure!(
                plain && !arg.is_empty() && !arg.starts_with('-'),
                "host {name:?}: {arg:?} is not a valid name or address"
            );
        }

        let mut line: Vec<String> =
            self.0.iter().map(|arg| arg.replace("{name}", name).replace("{address}", address)).collect();
        let fault = fault.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let length = format!("{}ms", length.as_millis());
        line.extend(["raftsman", "chaos", "strike", &fault, "--host", name, "--for", &length].map(str::to_owned));
        Ok(line)
    }
}

/// The hosts of a remote cluster, and the command that reaches them.
pub struct Via {
    template: Template,
    addresses: BTreeMap<String, String>,
    /// The nodes that were ready at the start.
    pub nodes: Vec<String>,
}

/// A fault in progress on a remote host.
pub struct RemoteFault {
    host: String,
    command: Child,
    length: Duration,
}

impl Via {
    /// Discovers the hosts and checks that each is reachable.
    pub async fn open(template: &Template, api: &Cluster) -> anyhow::Result<Self> {
        let mut via = Self { template: template.clone(), addresses: BTreeMap::new(), nodes: Vec::new() };

        for master in parse_members(&api.read(MEMBERS_PATH).await?) {
            let address = master.address.rsplit_once(':').map_or(master.address.as_str(), |(host, _)| host);
            via.addresses.insert(master.name.clone(), address.trim_matches(['[', ']']).to_owned());
        }

        let nodes = api.read(&format!("/api/v1/nodes?labelSelector=%21{}", raftsman_api::simulation::LABEL)).await?;
        for node in items(&nodes).filter(|node| is_ready(node)) {
            let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
            let address =
                addresses.find(|entry| entry["type"] == "InternalIP").and_then(|entry| entry["address"].as_str());
            if let (Some(name), Some(address)) = (name(node), address) {
                via.nodes.push(name.to_owned());
                via.addresses.insert(name.to_owned(), address.to_owned());
            }
        }

        for host in via.addresses.keys() {
            via.check(host).await?;
        }

        Ok(via)
    }

    /// The masters, and the nodes that were ready at the start.
    pub fn hosts(&self) -> Vec<String> {
        self.addresses.keys().cloned().collect()
    }

    /// Starts a fault that reverts itself after `length`.
    pub async fn inject(&self, host: &str, fault: HostFault, length: Duration) -> anyhow::Result<RemoteFault> {
        let address = self.addresses.get(host).with_context(|| format!("there is no host {host}"))?;
        let line = self.template.command_line(host, address, fault, length)?;
        let [program, arguments @ ..] = &line[..] else { bail!("--via is empty") };

        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // Use a separate process group, so that Ctrl-C does not kill the command and its end can still be awaited.
        let command = command.process_group(0).kill_on_drop(true).spawn();
        let mut command = command.with_context(|| format!("--via: cannot run {program}"))?;

        let mut lines = BufReader::new(command.stdout.as_mut().context("--via: no output")?).lines();
        let wait_for_marker = async {
            // Skip any login banner.
            while let Ok(Some(line)) = lines.next_line().await {
                if line.trim() == START_MARKER {
                    return true;
                }
            }
            false
        };
        let started = tokio::time::timeout(COMMAND_TIMEOUT, wait_for_marker).await.with_context(|| {
            format!("host {host}: `{}` timed out without output; it must not prompt for a password", line.join(" "))
        })?;

        let remote = RemoteFault { host: host.to_owned(), command, length };
        if !started {
            remote.wait().await?;
            bail!("host {host}: `{}` exited without injecting the fault", line.join(" "));
        }
        Ok(remote)
    }

    /// Waits until the fault has ended and the host's process runs again. The Node is no indicator: it stays Ready for
    /// some seconds.
    pub async fn wait_for_revert(&self, remote: RemoteFault, timeout: Duration) -> anyhow::Result<()> {
        let host = remote.host.clone();
        remote.wait().await?;
        retry_until_ok(timeout, async || self.check(&host).await).await
    }

    /// Waits until all masters and nodes are ready.
    pub async fn wait_until_ready(&self, api: &Cluster, timeout: Duration) -> anyhow::Result<()> {
        retry_until_ok(timeout, async || self.check_ready(api).await).await
    }

    async fn check(&self, host: &str) -> anyhow::Result<()> {
        self.inject(host, HostFault::Check, Duration::ZERO).await?.wait().await
    }

    async fn check_ready(&self, api: &Cluster) -> anyhow::Result<()> {
        for master in parse_members(&api.read(MEMBERS_PATH).await?) {
            ensure!(master.ready == Some(true), "master {} is not ready", master.name);
        }
        let nodes = api.read("/api/v1/nodes").await?;
        let ready: Vec<&str> = items(&nodes).filter(|node| is_ready(node)).filter_map(name).collect();
        match self.nodes.iter().find(|node| !ready.contains(&node.as_str())) {
            Some(node) => bail!("node {node} is not ready"),
            None => Ok(()),
        }
    }
}

async fn retry_until_ok(timeout: Duration, check: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let start = Instant::now();
    while let Err(error) = check().await {
        let seconds = timeout.as_secs();
        ensure!(
            start.elapsed() < timeout,
            "after {seconds} s: {}; check that a service manager restarts the host's process",
            error_chain(error.as_ref())
        );
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

impl RemoteFault {
    async fn wait(self) -> anyhow::Result<()> {
        let Self { host, command, length } = self;
        let result = tokio::time::timeout(length + COMMAND_TIMEOUT, command.wait_with_output()).await;
        let output = result.with_context(|| format!("host {host}: timed out waiting for the fault to end"))??;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "host {host}, by --via: {} ({})", stderr.trim(), output.status);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_command_line_from_template() {
        let template = Template::parse("ssh -o 'User admin' {address} sudo").unwrap();
        let line = template.command_line("n1", "fd00::21", HostFault::Cut, Duration::from_secs(20)).unwrap();
        assert_eq!(line[..5], ["ssh", "-o", "User admin", "fd00::21", "sudo"]);
        assert_eq!(line[5..].join(" "), "raftsman chaos strike cut --host n1 --for 20000ms");
    }

    #[test]
    fn rejects_shell_metacharacters_and_options() {
        let template = Template::parse("ssh {address}").unwrap();
        for (name, address) in [("n1;true", "10.0.0.1"), ("n1", "$(true)"), ("n1", "-V"), ("n1", "")] {
            assert!(template.command_line(name, address, HostFault::Kill, Duration::ZERO).is_err(), "{name} {address}");
        }
        assert!(Template::parse("ssh m1").is_err() && Template::parse("ssh '{name}").is_err());
    }
}
