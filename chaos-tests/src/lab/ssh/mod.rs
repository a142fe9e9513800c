//! The SSH lab: empty machines that run sshd, and a workstation that reaches them. Each is a set of namespaces without a
//! route out.
//!
//! Machine N has the addresses 192.0.2.N and 10.0.0.N. The workstation is also the machines' switch or router, and starts
//! with the address 192.0.2.254 only. Its working directory has a subdirectory for each machine's files.

mod commands;
mod lab_dir;
mod machine;
mod network;

pub use commands::{DEPLOY, ensure_contains};
pub use machine::Forwarding;
pub use network::{M1, M2, M3, MACHINES, Network, PUBLIC_PREFIX};

use crate::cluster::{Cluster, CommandOutput};
use anyhow::{Context, Result, ensure};
use lab_dir::LabDir;
use machine::Machine;
use std::collections::BTreeMap;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

/// The bridge has a fixed MAC address, because it would otherwise take that of a machine's link, which comes and goes.
const WORKSTATION_SCRIPT: &str = "ip link set lo up
    ip link add bridge up address 02:00:00:00:00:fe type bridge
    ip address add 192.0.2.254/24 dev bridge
    echo ready
    cat >/dev/null";
/// Ends a command that hangs. It allows for a `deploy` that uploads the trial build and restarts every host twice.
const TIME_LIMIT: [&str; 3] = ["timeout", "--kill-after=5", "600"];
const SHELL: [&str; 4] = ["bash", "-euo", "pipefail", "-c"];

/// Owns the workstation, the machines and their files, and removes all of them when it is dropped.
pub struct SshLab {
    /// Names the binaries under test. No local cluster is involved.
    cluster: Cluster,
    /// Holds the workstation's namespaces until its standard input is closed.
    workstation: Child,
    machines: BTreeMap<u8, Machine>,
    network: Network,
    delay_line: Option<Child>,
    dir: LabDir,
}

impl SshLab {
    /// Starts the workstation, with the SSH key `client` and the file `ssh_config`, and no machine.
    pub fn new(c: &Cluster) -> Result<Self> {
        let dir = LabDir::create()?;

        let mut unshare = Command::new("unshare");
        unshare.args(["--net", "--mount", "sh", "-ec", WORKSTATION_SCRIPT]).current_dir(dir.path());
        let workstation = spawn_until_ready(&mut unshare).context("the workstation")?;

        let machines = BTreeMap::new();
        let lab = Self { cluster: c.clone(), workstation, machines, network: Network::Layer2, delay_line: None, dir };
        lab.install_binaries()?;
        lab.configure_ssh()?;

        lab.write("machine.sh", include_str!("machine.sh"))?;
        lab.write("systemctl", include_str!("systemctl.sh"))?;
        Ok(lab)
    }

    fn install_binaries(&self) -> Result<()> {
        let raftsman = self.cluster.raftsman.display();
        let kubectl = self.cluster.kubectl.display();

        // Symbols would only lengthen the uploads.
        self.shell(&format!(r#"strip -o raftsman "$(command -v '{raftsman}')""#))?;
        self.shell(&format!(r#"mkdir bin; ln -s ../raftsman bin; ln -s "$(command -v '{kubectl}')" bin/kubectl"#))
            .map(drop)
    }

    fn configure_ssh(&self) -> Result<()> {
        self.shell("for key in host client; do ssh-keygen -q -t ed25519 -N '' -f $key; done; : >known_hosts")?;

        // CPUs accelerate this cipher, which shortens the uploads.
        let options = "IdentitiesOnly yes\nIdentityAgent none\nCiphers aes128-gcm@openssh.com";
        self.write("ssh_config", &format!("UserKnownHostsFile {}\n{options}\n", self.path("known_hosts").display()))
    }

    /// Makes a plain `ssh` use the lab's key and known hosts, as a person's own `~/.ssh` would.
    fn set_ssh_defaults(&self) -> Result<()> {
        let ssh = self.shell("command -v ssh")?;
        let dir = self.dir.path().display();

        self.write("bin/ssh", &format!("#!/bin/sh\nexec {} -F {dir}/ssh_config -i {dir}/client \"$@\"\n", ssh.trim()))?;
        self.shell("chmod +x bin/ssh").map(drop)
    }

    /// Starts a new machine with the users root, admin (who may use sudo) and guest.
    pub fn start(&mut self, name: &'static str, number: u8, forwarding: Forwarding) -> Result<()> {
        self.machines.insert(number, Machine::new(self.dir.path(), name, number, forwarding)?);

        let workstation = self.workstation.id();
        self.machine(number)?.boot(workstation)
    }

    /// Adds a machine's host key to `known_hosts`.
    pub fn trust(&self, number: u8) -> Result<()> {
        self.trust_address(&format!("192.0.2.{number}"))
    }

    fn trust_address(&self, address: &str) -> Result<()> {
        self.shell(&format!("echo {address} $(cat host.pub) >>known_hosts")).map(drop)
    }

    /// Cuts a machine's power. Its link goes first, so that no connection is closed.
    pub fn power_off(&mut self, number: u8) -> Result<()> {
        let link = self.machine(number)?.name;
        self.shell(&format!("ip link delete {link}"))?;

        self.machine(number)?.halt()
    }

    /// Boots a machine again with its files. It has no init that would start enabled units.
    pub fn power_on(&mut self, number: u8) -> Result<()> {
        let workstation = self.workstation.id();
        self.machine(number)?.boot(workstation)?;

        // The machine has a new MAC address.
        self.shell("ip neighbour flush dev bridge")?;
        self.connect(number)
    }

    fn machine(&mut self, number: u8) -> Result<&mut Machine> {
        self.machines.get_mut(&number).with_context(|| format!("the lab has no machine {number}"))
    }

    /// A file in the workstation's working directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub fn write(&self, name: &str, content: &str) -> Result<()> {
        std::fs::write(self.path(name), content).with_context(|| format!("write {name}"))
    }

    /// Runs the arguments that the caller adds on the workstation. The process does not outlive the test.
    fn enter(&self) -> Command {
        let mut command = Command::new("nsenter");
        command.arg(format!("--target={}", self.workstation.id())).args(["--net", "--mount", "--wd"]);
        command.args(["setpriv", "--pdeathsig", "TERM"]).stdin(Stdio::null());

        let mut path = self.path("bin").into_os_string();
        path.push(":");
        path.push(std::env::var_os("PATH").unwrap_or_default());
        command.env("PATH", path).env("TMPDIR", self.dir.path()).env("KUBECACHEDIR", self.path("kube-cache"));
        command.env("KUBECONFIG", self.path("raftsman-pki/admin.kubeconfig"));

        for variable in ["http_proxy", "https_proxy", "HTTP_PROXY", "HTTPS_PROXY"] {
            command.env_remove(variable);
        }
        command
    }

    /// A shell command on the workstation, without a time limit.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.enter();
        command.args(SHELL).arg(line);
        command
    }

    fn output(&self, program: &[&str], line: &str) -> Result<CommandOutput> {
        let output = self.enter().args(TIME_LIMIT).args(program).arg(line).output().context("nsenter")?;
        Ok(CommandOutput::from_output(output))
    }

    /// Runs a shell command on the workstation.
    pub fn run(&self, line: &str) -> Result<CommandOutput> {
        self.output(&SHELL, line)
    }

    /// Runs a shell command on the workstation that must succeed, and returns its standard output.
    pub fn shell(&self, line: &str) -> Result<String> {
        self.run(line)?.ok().with_context(|| line.to_owned())
    }

    /// Runs a shell command as root on a machine, and returns its standard output.
    pub fn on(&self, number: u8, line: &str) -> Result<String> {
        let destination = format!("root@192.0.2.{number}");
        let ssh = ["ssh", "-F", "ssh_config", "-i", "client", "-o", "BatchMode=yes", &destination];

        self.output(&ssh, line)?.ok().with_context(|| format!("on machine {number}: {line}"))
    }

    /// Runs `test`, and prints the end of each machine's log if it fails, since the logs go with the lab.
    pub fn run_test(mut self, test: impl FnOnce(&mut Self) -> Result<()>) -> Result<()> {
        test(&mut self).inspect_err(|_| self.print_logs())
    }

    fn print_logs(&self) {
        let logs = self.shell("tail --verbose --lines=15 */log/raftsman.log");

        for line in logs.unwrap_or_else(|error| format!("{error:#}")).lines() {
            println!("        | {line}");
        }
    }
}

impl Drop for SshLab {
    fn drop(&mut self) {
        for machine in self.machines.values_mut() {
            if let Err(error) = machine.halt() {
                eprintln!("failed to remove machine {}: {error:#}", machine.name);
            }
        }

        for process in self.delay_line.iter_mut().chain([&mut self.workstation]) {
            // The process may have exited already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}

/// Starts a script that prints `ready`, and then runs until its standard input is closed.
fn spawn_until_ready(command: &mut Command) -> Result<Child> {
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;

    let mut line = String::new();
    BufReader::new(child.stdout.take().context("no output")?).read_line(&mut line)?;
    ensure!(line == "ready\n", "failed to start: {}", child.wait()?);

    Ok(child)
}
