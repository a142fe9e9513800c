//! One machine of the SSH lab. `machine.sh` builds its namespaces; its files outlast a power cut.

use super::spawn_until_ready;
use crate::environment::cache_dir;
use anyhow::{Context, Result, ensure};
use raftsman_cli::machine::Cgroups;
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// Whether a machine's sshd forwards TCP connections.
#[derive(Debug, Clone, Copy)]
pub enum Forwarding {
    Allowed,
    Refused,
}

pub(super) struct Machine {
    /// The host name, and the name of its link on the workstation.
    pub(super) name: &'static str,
    number: u8,
    forwarding: Forwarding,
    lab_dir: PathBuf,
    /// Contains all of the machine's processes, pods included.
    cgroup: String,
    process: Option<Child>,
}

impl Machine {
    pub(super) fn new(lab_dir: &Path, name: &'static str, number: u8, forwarding: Forwarding) -> Result<Self> {
        std::fs::create_dir(lab_dir.join(name)).with_context(|| format!("create the directory of {name}"))?;

        let lab_name = lab_dir.file_name().context("the lab's directory has no name")?;
        let cgroup = format!("{}-{name}", lab_name.display());

        Ok(Self { name, number, forwarding, lab_dir: lab_dir.to_owned(), cgroup, process: None })
    }

    /// Starts the machine, on the bridge in the network namespace of the process `workstation`.
    pub(super) fn boot(&mut self, workstation: u32) -> Result<()> {
        let tools = cache_dir("RAFTSMAN_SSHD", "sshd");
        ensure!(tools.join("usr").is_dir(), "{} is missing: run scripts/sshd.sh", tools.display());

        let forwarding = match self.forwarding {
            Forwarding::Allowed => "yes",
            Forwarding::Refused => "no",
        };

        let mut command = Command::new("sh");
        command.arg(self.lab_dir.join("machine.sh")).env("name", self.name).env("number", self.number.to_string());
        command.env("dir", self.lab_dir.join(self.name)).env("lab", &self.lab_dir).env("tools", tools);
        command.env("cgroup", &self.cgroup).env("forwarding", forwarding);
        command.env("workstation", format!("/proc/{workstation}/ns/net"));

        self.process = Some(spawn_until_ready(&mut command).with_context(|| format!("machine {}", self.name))?);
        Ok(())
    }

    /// Kills all of the machine's processes, and removes its cgroups. It does nothing to a machine that is off.
    pub(super) fn halt(&mut self) -> Result<()> {
        let cgroups = Cgroups::at(&self.cgroup)?;
        cgroups.kill()?;

        if let Some(mut process) = self.process.take() {
            process.wait()?;
        }

        cgroups.remove().into_iter().next().map_or(Ok(()), Err)
    }
}
