//! Hosts on other machines, reached by a command of the user's such as ssh: whoever may run that may break them.

use super::strike::{BEGINS, Blow};
use crate::command::wait::{is_ready, items, name};
use anyhow::{Context, bail, ensure};
use clap::ValueEnum;
use raftsman_cli::connect::Cluster;
use raftsman_cli::members::{PATH, rows};
use std::collections::BTreeMap;
use std::process::Stdio;
use std::time::{Duration, Instant};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

/// For the command to reach its machine, and to come back from it.
const PATIENCE: Duration = Duration::from_secs(60);

/// The words of `--via`.
#[derive(Debug, Clone)]
pub struct Template(Vec<String>);

impl Template {
    /// As a shell would split it.
    pub fn parse(text: &str) -> Result<Self, String> {
        let words = shlex::split(text).ok_or("a quotation mark is not closed")?;
        let names = words.iter().any(|word| word.contains("{name}") || word.contains("{address}"));
        if names { Ok(Self(words)) } else { Err("it names no host: write it like 'ssh root@{address}'".to_owned()) }
    }

    /// The whole command line of a fault. ssh hands it to a shell, so nothing may be in it that a shell would read.
    fn line(&self, name: &str, address: &str, blow: Blow, length: Duration) -> anyhow::Result<Vec<String>> {
        for word in [name, address] {
            let plain = word.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
            ensure!(
                plain && !word.is_empty() && !word.starts_with('-'),
                "host {name:?}: {word:?} is no name or address"
            );
        }
        let mut line: Vec<String> =
            self.0.iter().map(|word| word.replace("{name}", name).replace("{address}", address)).collect();
        let blow = blow.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default();
        let length = format!("{}ms", length.as_millis());
        line.extend(["raftsman", "chaos", "strike", &blow, "--host", name, "--for", &length].map(str::to_owned));
        Ok(line)
    }
}

/// A cluster's hosts, and the way to them.
pub struct Via {
    template: Template,
    addresses: BTreeMap<String, String>,
    /// Those that were ready at the beginning.
    pub nodes: Vec<String>,
}

/// A fault that goes on elsewhere.
pub struct Struck {
    host: String,
    command: Child,
    length: Duration,
}

impl Via {
    /// Finds the hosts, and that each of them can be reached.
    pub async fn open(template: &Template, api: &Cluster) -> anyhow::Result<Self> {
        let mut via = Self { template: template.clone(), addresses: BTreeMap::new(), nodes: Vec::new() };
        for master in rows(&api.read(PATH).await?) {
            let address = master.address.rsplit_once(':').map_or(master.address.as_str(), |(host, _)| host);
            via.addresses.insert(master.name.clone(), address.trim_matches(['[', ']']).to_owned());
        }
        let nodes = api.read(&format!("/api/v1/nodes?labelSelector=%21{}", raftsman_api::simulation::LABEL)).await?;
        for node in items(&nodes).filter(|node| is_ready(node)) {
            let mut addresses = node["status"]["addresses"].as_array().into_iter().flatten();
            let address = addresses.find(|one| one["type"] == "InternalIP").and_then(|one| one["address"].as_str());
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

    /// Begins a fault, which ends by itself after so long.
    pub async fn strike(&self, host: &str, blow: Blow, length: Duration) -> anyhow::Result<Struck> {
        let address = self.addresses.get(host).with_context(|| format!("there is no host {host}"))?;
        let line = self.template.line(host, address, blow, length)?;
        let [program, arguments @ ..] = &line[..] else { bail!("--via is empty") };
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        // Out of the terminal's reach: after Ctrl-C its end is still to be waited for.
        let command = command.process_group(0).kill_on_drop(true).spawn();
        let mut command = command.with_context(|| format!("--via: cannot run {program}"))?;
        let mut lines = BufReader::new(command.stdout.as_mut().context("--via: no output")?).lines();
        let begins = async {
            // A login may greet first.
            while let Ok(Some(line)) = lines.next_line().await {
                if line.trim() == BEGINS {
                    return true;
                }
            }
            false
        };
        let begun = tokio::time::timeout(PATIENCE, begins).await.with_context(|| {
            format!("host {host}: `{}` says nothing; it must not ask for a password", line.join(" "))
        })?;
        let struck = Struck { host: host.to_owned(), command, length };
        if !begun {
            struck.end().await?;
            bail!("host {host}: `{}` ended without doing anything", line.join(" "));
        }
        Ok(struck)
    }

    /// Until a fault has ended and its host has a process again. Its Node would not tell: that stays Ready for some seconds.
    pub async fn over(&self, struck: Struck, patience: Duration) -> anyhow::Result<()> {
        let host = struck.host.clone();
        struck.end().await?;
        eventually(patience, async || self.check(&host).await).await
    }

    /// Until all masters and nodes are ready.
    pub async fn whole(&self, api: &Cluster, patience: Duration) -> anyhow::Result<()> {
        eventually(patience, async || self.ready(api).await).await
    }

    async fn check(&self, host: &str) -> anyhow::Result<()> {
        self.strike(host, Blow::Check, Duration::ZERO).await?.end().await
    }

    async fn ready(&self, api: &Cluster) -> anyhow::Result<()> {
        for master in rows(&api.read(PATH).await?) {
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

async fn eventually(patience: Duration, holds: impl AsyncFn() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let begun = Instant::now();
    while let Err(error) = holds().await {
        let seconds = patience.as_secs();
        ensure!(begun.elapsed() < patience, "after {seconds} s: {error:#}; does a service manager start it again?");
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

impl Struck {
    async fn end(self) -> anyhow::Result<()> {
        let Self { host, command, length } = self;
        let ended = tokio::time::timeout(length + PATIENCE, command.wait_with_output()).await;
        let output = ended.with_context(|| format!("host {host} is not heard of again"))??;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "host {host}, by --via: {} ({})", said.trim(), output.status);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_host_gets_its_fault_by_the_users_command() {
        let template = Template::parse("ssh -o 'User admin' {address} sudo").unwrap();
        let line = template.line("n1", "fd00::21", Blow::Cut, Duration::from_secs(20)).unwrap();
        assert_eq!(line[..5], ["ssh", "-o", "User admin", "fd00::21", "sudo"]);
        assert_eq!(line[5..].join(" "), "raftsman chaos strike cut --host n1 --for 20000ms");
    }

    #[test]
    fn what_a_shell_or_ssh_would_read_is_no_host() {
        let template = Template::parse("ssh {address}").unwrap();
        for (name, address) in [("n1;true", "10.0.0.1"), ("n1", "$(true)"), ("n1", "-V"), ("n1", "")] {
            assert!(template.line(name, address, Blow::Kill, Duration::ZERO).is_err(), "{name} {address}");
        }
        assert!(Template::parse("ssh m1").is_err() && Template::parse("ssh '{name}").is_err());
    }
}
