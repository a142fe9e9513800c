//! `raftsman serve` as systemd sees it: notifications, exit statuses and a machine shutdown. The step plays systemd,
//! with a notification socket and a `systemctl` script, for one host that is master and node.

use crate::cluster::Cluster;
use crate::environment::busybox_archive;
use crate::measurements::Measurements;
use crate::steps::BUSYBOX;
use crate::steps::machine::init_pid;
use anyhow::{Context, Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixDatagram;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const CLUSTER_NAME: &str = "e2e-two";
/// The local cluster's host whose namespace, cgroup and directories the service takes over, so that `down` cleans up.
const HOST: &str = "n1";

pub fn service_lifecycle(c: &Cluster, measurements: &mut Measurements) -> Result<()> {
    let cluster = Cluster { name: CLUSTER_NAME.to_owned(), ..c.clone() };
    // Unpacking the other images would take longer than the step.
    let images = format!("--image-dir /nonexistent --image {}", busybox_archive()?.display());
    let up = cluster.raftsman(&format!("up --name {CLUSTER_NAME} --masters 1 --nodes 1 --no-sample {images}"))?;

    let result = up.ok().and_then(|_| {
        let systemd = Systemd::take_over(&cluster)?;
        check_startup(&systemd)?;
        check_shutdown(&cluster, &systemd, measurements)
    });
    let result = result.with_context(|| cluster.diagnostics());

    let down = cluster.raftsman(&format!("down --name {CLUSTER_NAME}"))?.ok();
    result?;
    down.map(drop)
}

fn check_startup(systemd: &Systemd) -> Result<()> {
    let unit = include_str!("../../../scripts/raftsman.service");
    let final_status = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus="));
    let final_status: i32 = final_status.context("the unit has no RestartPreventExitStatus")?.parse()?;

    // A master records its peers next to its keys.
    let data = systemd.dir.join("data");
    let pki = systemd.dir.join("pki-copy");
    let original = systemd.config["pki"]["dir"].as_str().context("pki.dir")?;
    ensure!(Command::new("cp").args(["-a", original]).arg(&pki).status()?.success(), "failed to copy {original}");

    let missing = systemd.dir.join("none");
    let providers = json!({"config": missing, "binDir": missing});
    for (change, status, reason) in [
        (json!({"adress": 1}), final_status, "unknown field `adress`"),
        (json!({"kubelet": {"maxPods": 300}}), final_status, "kubelet.maxPods"),
        // A missing file may be on a file system that is mounted late.
        (json!({"roles": ["node"], "pki": {"dir": missing}}), 1, "none/ca.crt"),
        (json!({"roles": ["master"], "pki": {"dir": missing}}), 1, "none/ca.crt"),
        (json!({"roles": ["master"], "scheduler": {"config": missing}}), 1, "scheduler.config"),
        (json!({"roles": ["node"], "registries": {"credentialProviders": providers}}), 1, "credentialProviders"),
        (json!({"roles": ["master"], "address": "192.0.2.1"}), 1, "cannot listen on 192.0.2.1"),
    ] {
        let mut service = systemd.start(&change)?;
        let message = systemd.wait_for("STATUS=Failed")?;
        ensure!(message.contains(reason), "{change}: {message}");
        let exit = service.0.wait()?;
        ensure!(exit.code() == Some(status), "{change}: {exit}");
    }

    // The other master is the local cluster's stopped one.
    let masters = json!([systemd.config["masters"][0], {"name": "m1", "id": 2, "address": systemd.stopped_master}]);
    let change = json!({"roles": ["master"], "masters": masters, "dataDir": data, "pki": {"dir": pki}});
    let service = systemd.start(&change)?;
    systemd.wait_for("READY=1\nSTATUS=Running as master").context("a master without a quorum")?;
    systemd.stop(service, "running")?;

    let service = systemd.start(&json!({"roles": ["node"]}))?;
    systemd.wait_for("READY=1\nSTATUS=Running as node").context("a node without masters")?;
    systemd.stop(service, "running")
}

fn check_shutdown(c: &Cluster, systemd: &Systemd, measurements: &mut Measurements) -> Result<()> {
    let boot = || -> Result<Service> {
        let service = systemd.start(&json!({}))?;
        systemd.wait_for("READY=1\nSTATUS=Running as master and node")?;
        Ok(service)
    };
    let wait_ready = |name: &str| {
        c.wait(&format!("pod {name} is ready"), TIMEOUT, || Ok(!c.ready_pods(&format!("app={name}"))?.is_empty()))
    };
    let service = boot()?;
    for (name, policy) in [("server", "Always"), ("job", "Never")] {
        let manifest = pod(name, policy, systemd).to_string();
        c.wait("the new cluster accepts a pod", TIMEOUT, || c.apply(&manifest).map(|_| true))?;
        wait_ready(name)?;
    }
    let labeled = c.k("get nodes -l node-role.kubernetes.io/control-plane -oname")?;
    ensure!(labeled.trim() == format!("node/{HOST}"), "the control plane's Nodes are {labeled:?}");
    let uid = c.field("pod server", ".metadata.uid")?;
    let process = init_pid(&uid)?;
    check_master_restart(systemd, &service)?;

    systemd.stop(service, "running")?;
    ensure!(init_pid(&uid)? == process && has_supervisor(&uid)?, "stopping the service affected a pod");
    let inherited = fs::read_to_string(systemd.dir.join("environment"))?;
    ensure!(inherited.contains("PATH=") && !inherited.contains("NOTIFY_SOCKET"), "a child process got NOTIFY_SOCKET");

    let service = boot()?;
    c.wait("the agent serves the pod again", TIMEOUT, || c.k("exec server -- true").map(|_| true))?;
    let start = Instant::now();
    systemd.stop(service, "stopping")?;
    measurements.add("shutdown of a host with two pods", start.elapsed());
    systemd.wait_for("EXTEND_TIMEOUT_USEC=167000000\n")?;
    ensure!(init_pid(&uid).is_err(), "a pod outlived the shutdown");
    ensure!(!has_supervisor(&uid)?, "a pod's supervisor outlived the shutdown");
    for name in ["server", "job"] {
        let trace = fs::read_to_string(systemd.dir.join(name))?;
        ensure!(trace == "preStop\nTERM\n", "pod {name} recorded {trace:?}");
    }

    let service = boot()?;
    c.wait("the pod without a controller runs again", TIMEOUT, || Ok(init_pid(&uid).is_ok()))?;
    wait_ready("server")?;
    // Only the process that stopped the pod knew this reason, so its master was still there to store it.
    let reason = c.field("pod job", ".status.reason")?;
    ensure!(reason == "Terminated", "the pod that never restarts has the reason {reason:?}");
    systemd.stop(service, "running")
}

/// The agent outlives a master that is killed, and starts another.
fn check_master_restart(systemd: &Systemd, service: &Service) -> Result<()> {
    let children = Command::new("pgrep").args(["-f", "serve-master", "-P"]).arg(service.0.id().to_string()).output()?;
    let master = String::from_utf8(children.stdout)?.trim().parse().context("the master's process")?;
    kill(Pid::from_raw(master), Signal::SIGKILL)?;

    systemd.wait_for("READY=1\nSTATUS=Running as node; the master failed")?;
    systemd.wait_for("READY=1\nSTATUS=Running as master and node").map(drop)
}

fn has_supervisor(uid: &str) -> Result<bool> {
    let mut commands =
        fs::read_dir("/proc")?.flatten().filter_map(|entry| fs::read_to_string(entry.path().join("cmdline")).ok());
    Ok(commands.any(|command| command.contains("pod-supervisor") && command.contains(uid)))
}

/// A pod that records its termination in a file. Its hook needs the network.
fn pod(name: &str, restart_policy: &str, systemd: &Systemd) -> Value {
    let main = format!("trap 'echo TERM >>/trace/{name}; exit 1' TERM; touch /started; sleep 3600 & wait");
    let hook = format!("nslookup -type=a kubernetes.default.svc.cluster.local. && echo preStop >>/trace/{name}");

    json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": name, "labels": {"app": name}},
        "spec": {
            "restartPolicy": restart_policy,
            "volumes": [{"name": "trace", "hostPath": {"path": systemd.dir}}],
            "containers": [{
                "name": "c", "image": BUSYBOX, "command": ["sh", "-c", main],
                "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", hook]}}},
                "readinessProbe": {"exec": {"command": ["test", "-e", "/started"]}, "periodSeconds": 1},
                "volumeMounts": [{"name": "trace", "mountPath": "/trace"}],
            }],
        },
    })
}

struct Systemd {
    cluster: Cluster,
    dir: PathBuf,
    socket: UnixDatagram,
    config: Value,
    stopped_master: String,
}

/// A `raftsman serve` process, killed on drop.
struct Service(Child);

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

impl Systemd {
    /// Stops the local cluster's hosts, and prepares a new cluster whose only host replaces [`HOST`].
    fn take_over(c: &Cluster) -> Result<Self> {
        [HOST, "m1"].into_iter().try_for_each(|host| c.host("stop", host))?;
        let host_dir = c.dir().join(HOST);
        let dir = c.dir().join("systemd");
        fs::create_dir(&dir)?;
        let read = |path: PathBuf| -> Result<Value> { Ok(serde_yaml::from_str(&fs::read_to_string(path)?)?) };
        let local = read(host_dir.join("config.yaml"))?;
        let hosts = json!([{"name": HOST, "address": local["address"], "roles": ["master", "node"]}]);
        fs::write(dir.join("cluster.yaml"), json!({"cluster": "single", "hosts": hosts}).to_string())?;
        c.raftsman(&format!("pki init -f {0}/cluster.yaml -o {0}/pki", dir.display()))?.ok()?;
        fs::copy(dir.join("pki/admin.kubeconfig"), c.dir().join("admin.kubeconfig"))?;
        let bundle = dir.join("pki/hosts").join(HOST);
        let mut config = read(bundle.join("config.yaml"))?;
        for field in ["dataDir", "imageDir", "logDir", "kubeletDir", "cgroupParent"] {
            config[field] = local[field].clone();
        }
        config["pki"] = json!({"dir": bundle.join("pki")});

        let data_dir = PathBuf::from(local["dataDir"].as_str().context("dataDir")?);
        fs::remove_dir_all(data_dir.join("node/desired"))?;
        fs::remove_file(data_dir.join("node/lineage.json"))?;
        fs::remove_file(data_dir.join("owner.json"))?;

        let script = format!("#!/bin/sh\nenv >{0}/environment\ncat {0}/state\n", dir.display());
        fs::write(dir.join("systemctl"), script)?;
        fs::set_permissions(dir.join("systemctl"), fs::Permissions::from_mode(0o755))?;
        let socket = UnixDatagram::bind(dir.join("notify"))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        Ok(Self { cluster: c.clone(), dir, socket, config, stopped_master: c.address("m1")? })
    }

    /// Starts the service with these top-level fields of its configuration replaced.
    fn start(&self, changes: &Value) -> Result<Service> {
        let mut config = self.config.clone();
        let path = self.dir.join("config.yaml");
        for (field, value) in changes.as_object().into_iter().flatten() {
            config[field] = value.clone();
        }
        fs::write(&path, serde_yaml::to_string(&config)?)?;

        let log = fs::OpenOptions::new().append(true).open(self.cluster.dir().join(HOST).join("log"))?;
        let mut command = Command::new("nsenter");
        command.arg(format!("--net=/run/netns/{CLUSTER_NAME}-{HOST}")).arg(&self.cluster.raftsman);
        command.args(["serve", "--config"]).arg(path).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        command.env("NOTIFY_SOCKET", self.dir.join("notify"));
        command.env("PATH", format!("{}:{}", self.dir.display(), std::env::var("PATH")?));

        Ok(Service(command.spawn()?))
    }

    /// Sends SIGTERM while `systemctl is-system-running` prints `state`, and waits for a clean exit.
    fn stop(&self, mut service: Service, state: &str) -> Result<()> {
        fs::write(self.dir.join("state"), state)?;
        kill(Pid::from_raw(service.0.id().try_into()?), Signal::SIGTERM)?;
        self.wait_for("STOPPING=1")?;
        self.cluster.wait("the service exits", TIMEOUT, || Ok(service.0.try_wait()?.is_some()))?;
        let exit = service.0.wait()?;
        ensure!(exit.success(), "the service ended with {exit}");
        Ok(())
    }

    /// Returns the next notification that begins with `prefix`. Only start-up progress may precede it.
    fn wait_for(&self, prefix: &str) -> Result<String> {
        let mut buffer = [0; 4096];
        loop {
            let length = self.socket.recv(&mut buffer).with_context(|| format!("no notification {prefix:?}"))?;
            let message = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if message.starts_with(prefix) {
                return Ok(message);
            }
            ensure!(message.starts_with("STATUS=Starting"), "expected {prefix:?}, got {message:?}");
        }
    }
}
