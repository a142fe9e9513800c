//! Empty machines that run sshd, and a workstation that reaches them. Each is a set of namespaces without a route out.
//!
//! Machine N has the public address 192.0.2.N and the private one 10.0.0.N. The workstation starts with a public address
//! only.

use crate::cluster::CommandOutput;
use anyhow::{Context, Result, ensure};
use raftsman_cli::machine::Cgroups;
use std::io::{BufRead, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

const WORKSTATION_SCRIPT: &str = "ip link set lo up; ip link add bridge type bridge; ip link set bridge up
    ip address add 192.0.2.254/24 dev bridge; echo ready; cat >/dev/null";

pub struct Machines {
    /// The workstation, then the machines. Each ends when its standard input is closed.
    processes: Vec<Child>,
    cgroups: Vec<String>,
    dir: TempDir,
}

/// A directory below `~/.cache/raftsman`, unless `variable` names another.
pub fn cache_dir(variable: &str, name: &str) -> PathBuf {
    let default = || Path::new(&std::env::var_os("HOME").unwrap_or_default()).join(".cache/raftsman").join(name);
    std::env::var_os(variable).map_or_else(default, PathBuf::from)
}

impl Machines {
    /// Starts the workstation, with an SSH key and `ssh_config`.
    pub fn new() -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("raftsman-deploy-").tempdir_in("/var/tmp")?;
        let mut machines = Self { processes: Vec::new(), cgroups: Vec::new(), dir };
        machines.spawn(Command::new("unshare").args(["--net", "sh", "-ec", WORKSTATION_SCRIPT]))?;

        machines.write("machine.sh", include_str!("machine.sh"))?;
        machines.write("systemctl", include_str!("systemctl.sh"))?;
        machines.shell("for key in host client; do ssh-keygen -q -t ed25519 -N '' -f $key; done; : >known_hosts")?;

        let known_hosts = machines.path("known_hosts");
        // CPUs accelerate this cipher, which shortens the uploads.
        let options = "IdentitiesOnly yes\nIdentityAgent none\nCiphers aes128-gcm@openssh.com";
        let config = format!("UserKnownHostsFile {}\n{options}\n", known_hosts.display());
        machines.write("ssh_config", &config)?;

        Ok(machines)
    }

    /// Starts a machine with the users root, admin (who may use sudo) and guest.
    pub fn start(&mut self, name: &str, number: u8, allows_forwarding: bool) -> Result<()> {
        let tools = cache_dir("RAFTSMAN_SSHD", "sshd");
        ensure!(tools.join("usr").is_dir(), "{} is missing: run scripts/sshd.sh", tools.display());
        let cgroup = format!("raftsman-deploy-{}-{name}", std::process::id());
        self.cgroups.push(cgroup.clone());
        std::fs::create_dir(self.path(name))?;
        let mut command = Command::new("sh");
        command.arg(self.path("machine.sh")).env("name", name).env("number", number.to_string());
        command.env("dir", self.path(name)).env("lab", self.dir.path()).env("tools", tools).env("cgroup", cgroup);
        command.env("workstation", self.workstation()).env("forwarding", if allows_forwarding { "yes" } else { "no" });
        self.spawn(&mut command).with_context(|| format!("machine {name}"))
    }

    /// Adds a machine's host key to `known_hosts`.
    pub fn trust(&self, number: u8) -> Result<()> {
        self.shell(&format!("echo 192.0.2.{number} $(cat host.pub) >>known_hosts")).map(drop)
    }

    fn spawn(&mut self, command: &mut Command) -> Result<()> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        let stdout = child.stdout.take();
        self.processes.push(child);
        let mut line = String::new();
        BufReader::new(stdout.context("no output")?).read_line(&mut line)?;
        ensure!(line == "ready\n", "failed to start");
        Ok(())
    }

    fn workstation(&self) -> String {
        format!("/proc/{}/ns/net", self.processes.first().map_or(0, Child::id))
    }

    /// A file in the workstation's working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, content: &str) -> Result<()> {
        Ok(std::fs::write(self.path(name), content)?)
    }

    /// A shell command on the workstation.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--net={}", self.workstation())).args(["sh", "-ec", line]);
        command.current_dir(self.dir.path()).env("TMPDIR", self.dir.path()).stdin(Stdio::null());
        command.env("KUBECONFIG", self.path("raftsman-pki/admin.kubeconfig"));
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        command
    }

    pub fn run(&self, line: &str) -> Result<CommandOutput> {
        Ok(CommandOutput::from_output(self.command(line).output()?))
    }

    pub fn shell(&self, line: &str) -> Result<String> {
        self.run(line)?.ok().with_context(|| line.to_owned())
    }

    /// Runs a shell command as root on a machine. It must not contain single quotes.
    pub fn on(&self, number: u8, line: &str) -> Result<String> {
        self.shell(&format!("ssh -F ssh_config -i client -o BatchMode=yes root@192.0.2.{number} '{line}'"))
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        // Best effort: the test's result matters more than a failure here.
        for path in &self.cgroups {
            drop(Cgroups::at(path).and_then(|cgroups| cgroups.kill()));
        }
        for process in &mut self.processes {
            drop(process.wait());
        }
        for path in &self.cgroups {
            drop(Cgroups::at(path).map(|cgroups| cgroups.remove()));
        }
    }
}
