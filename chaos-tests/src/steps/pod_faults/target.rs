//! The pod that gets the faults, and what the actions observe of it.

use crate::api_read;
use crate::cluster::Cluster;
use crate::lab::run;
use crate::steps::BUSYBOX;
use crate::steps::federation::with_new_cluster;
use crate::steps::machine::init_pid;
use anyhow::{Context, Result, ensure};
use http::Method;
use nix::unistd::Pid;
use raftsman_api::faults::{DISK_ANNOTATION, FaultRequest, FaultResponse, PodFault};
use serde_json::{Value, json};
use std::net::IpAddr;
use std::time::Duration;

pub const MASTER: &str = "m1";
pub const NODE: &str = "n1";
pub const FAULT_PATH: &str = "/api/v1/namespaces/default/pods/target/fault";
pub const PAUSE: PodFault = PodFault::ContainerPause { container: None };

const TIMEOUT: Duration = Duration::from_secs(90);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(8);
/// Longer than any action, so that an expiry cannot pass for the end that the action expects.
const FAULT_DURATION: Duration = Duration::from_secs(600);
const FAULT_ID: &str = "test";
const PORT: u16 = 8080;

/// The pod `target` with a claim, and its neighbour `peer` with an `emptyDir`. Both volumes are on fault disks.
pub struct Target<'a> {
    pub cluster: &'a Cluster,
    pub uid: String,
    pub peer_address: IpAddr,
    /// The init process that the container had when the current action began.
    process: u32,
}

/// The process that applies a fault to the target's container.
#[derive(Debug)]
pub struct FaultHelper {
    pub pid: Pid,
    pub cpu_seconds: u64,
    pub resident_kib: u64,
}

#[derive(Debug, Clone, Copy)]
pub enum ProcessState {
    Stopped,
    Sleeping,
}

/// Runs `test` on a new cluster of one master and one node.
pub fn with_target(c: &Cluster, test: impl FnOnce(&mut Target<'_>) -> Result<()>) -> Result<()> {
    let cluster = Cluster { name: format!("{}-pod", c.name), ..c.clone() };

    with_new_cluster(&cluster, "--masters 1 --nodes 1", |c| test(&mut Target::create(c)?))
}

/// A web server with `volume`, which is named `data`, on a fault disk.
pub fn pod_with_disk(name: &str, volume: Value) -> String {
    let container = json!({
        "name": "main", "image": BUSYBOX, "command": ["httpd", "-f", "-p", PORT.to_string()],
        "volumeMounts": [{"name": "data", "mountPath": "/data"}],
    });
    let metadata = json!({"name": name, "annotations": {DISK_ANNOTATION: "64Mi"}});
    let spec = json!({"volumes": [volume], "containers": [container]});

    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}).to_string()
}

pub fn stop_request() -> FaultRequest {
    FaultRequest::Stop { id: FAULT_ID.to_owned() }
}

impl<'a> Target<'a> {
    fn create(c: &'a Cluster) -> Result<Self> {
        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "64Mi"}}});
        let claim =
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": spec});
        c.apply(&claim.to_string())?;

        c.apply(&pod_with_disk("target", json!({"name": "data", "persistentVolumeClaim": {"claimName": "data"}})))?;
        c.apply(&pod_with_disk("peer", json!({"name": "data", "emptyDir": {}})))?;
        c.k("wait pod/target pod/peer --for=condition=Ready --timeout=90s")?;

        let uid = c.field("pod target", ".metadata.uid")?;
        let peer_address = c.field("pod peer", ".status.podIP")?.parse()?;
        Ok(Self { cluster: c, process: init_pid(&uid)?, uid, peer_address })
    }

    /// Waits until the container runs, and observes its current process from now on. Some faults restart it.
    pub fn follow_restart(&mut self) -> Result<()> {
        self.wait("the target runs", || self.succeeds("true"))?;

        self.process = init_pid(&self.uid)?;
        Ok(())
    }

    pub fn wait(&self, description: &str, condition: impl FnMut() -> Result<bool>) -> Result<()> {
        self.cluster.wait(description, TIMEOUT, condition).map(drop)
    }

    fn send(&self, request: &FaultRequest) -> Result<FaultResponse> {
        let body = serde_json::to_value(request)?;
        let response = api_read::send(self.cluster, None, Method::POST, FAULT_PATH, Some(&body), REQUEST_TIMEOUT)?;

        Ok(serde_json::from_value(response)?)
    }

    /// Starts a fault that lasts until it is stopped.
    pub fn start(&self, fault: &PodFault) -> Result<()> {
        self.start_for(fault, FAULT_DURATION)
    }

    pub fn start_for(&self, fault: &PodFault, duration: Duration) -> Result<()> {
        let request = FaultRequest::Start {
            id: FAULT_ID.to_owned(),
            duration_ms: duration.as_millis().try_into()?,
            lease_ms: None,
            required_disks: Vec::new(),
            fault: fault.clone(),
        };

        self.send(&request).map(drop)
    }

    pub fn stop(&self) -> Result<()> {
        self.send(&stop_request()).map(drop)
    }

    /// Whether the target connects to its peer. It is an error if the agent cannot try.
    pub fn connects(&self) -> Result<bool> {
        let probe = FaultRequest::Probe { address: self.peer_address, port: PORT, http_path: None, timeout_ms: 1000 };

        Ok(self.send(&probe)?.error.is_none())
    }

    /// Whether a shell script succeeds in the target. It is an error if the script cannot be run.
    pub fn succeeds(&self, script: &str) -> Result<bool> {
        let script = format!("({script}) >&2; echo $?");
        let status = self.cluster.kubectl(&["exec", "target", "--", "sh", "-c", &script])?.ok()?;

        Ok(status.trim().parse::<u8>().with_context(|| format!("{status:?} is no exit status"))? == 0)
    }

    pub fn run(&self, script: &str) -> Result<()> {
        ensure!(self.succeeds(script)?, "`{script}` failed in the target");
        Ok(())
    }

    /// Reads the state on this machine, so it needs neither the agent nor the master. A restart of the container does
    /// not pass for the end of a pause, because the process must be the same one.
    pub fn is_in_state(&self, state: ProcessState) -> Result<bool> {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.process)).context("the container has ended")?;

        Ok(status.contains(match state {
            ProcessState::Stopped => "State:\tT",
            ProcessState::Sleeping => "State:\tS",
        }))
    }

    pub fn wait_for_state(&self, description: &str, state: ProcessState) -> Result<()> {
        self.wait(description, || self.is_in_state(state))
    }

    pub fn helper(&self) -> Result<Option<FaultHelper>> {
        let processes = run("ps", &["-e", "-ww", "-o", "pid=,cputimes=,rss=,args="])?;
        let Some(line) = processes.lines().find(|line| line.contains(" fault ") && line.contains(&self.uid)) else {
            return Ok(None);
        };

        let fields: Vec<&str> = line.split_whitespace().collect();
        let [pid, cpu_seconds, resident_kib] = fields.first_chunk().context("ps printed too few fields")?;
        Ok(Some(FaultHelper {
            pid: Pid::from_raw(pid.parse()?),
            cpu_seconds: cpu_seconds.parse()?,
            resident_kib: resident_kib.parse()?,
        }))
    }

    /// Waits until the cluster's files back exactly `count` loop devices.
    pub fn wait_for_loop_devices(&self, description: &str, count: usize) -> Result<()> {
        let directory = format!("{}/", self.cluster.dir().display());

        self.wait(description, || {
            let all = run("losetup", &["--list"])?;
            let devices: Vec<&str> = all.lines().filter(|line| line.contains(&directory)).collect();
            ensure!(devices.len() == count, "expected {count} devices, found {devices:?}");
            Ok(true)
        })
    }

    /// Kills a host's raftsman process, but not its pods.
    pub fn kill_process(&self, host: &str) -> Result<()> {
        self.cluster.host("kill --process", host)
    }

    /// Starts the node, and waits until its agent serves fault requests and the target reaches its peer.
    pub fn start_node(&self) -> Result<()> {
        self.cluster.host("start", NODE)?;
        self.wait("the target connects under the new agent", || self.connects())
    }
}
