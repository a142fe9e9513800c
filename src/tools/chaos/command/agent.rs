//! Requests to node agents: the faults that they apply to a pod, and probes from a pod's network.

use super::inventory::{Inventory, OwnedPod, elements, text};
use super::kinds::FaultKind;
use super::reference::Reference;
use super::step::Step;
use anyhow::{Context, bail, ensure};
use raftsman_api::faults::{Direction, FaultRequest, FaultResponse, PodFault};
use raftsman_client::connect::Cluster;
use serde_json::Value;
use std::convert::Infallible;
use std::net::IpAddr;
use std::time::{Duration, Instant};

const START_TIMEOUT: Duration = Duration::from_secs(60);
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a fault outlasts this command or the masters. Longer than an election.
const LEASE: Duration = Duration::from_secs(10);
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const RENEW_TIMEOUT: Duration = Duration::from_secs(3);

/// The step's fault with defaults for its parameters; `None` if no agent applies it.
fn pod_fault(step: &Step, peers: Option<Vec<IpAddr>>) -> Option<PodFault> {
    let direction = if step.one_way == Some(true) { Direction::To } else { Direction::Both };
    let container = step.container.clone();
    let volume = step.volume.clone();

    Some(match step.fault {
        FaultKind::Delay => {
            PodFault::Delay { peers, latency_ms: step.latency.map_or(200, |time| time.0.as_millis() as u64) }
        }
        FaultKind::Bandwidth => {
            PodFault::Bandwidth { peers, bits_per_second: u64::from(step.kbit.unwrap_or(1000)) * 1000 }
        }
        FaultKind::Loss => PodFault::Loss { peers, direction, percent: step.percent.unwrap_or(10) },
        FaultKind::Partition => PodFault::Partition { peers, direction },
        FaultKind::DnsFailure => PodFault::DnsFailure,
        FaultKind::ContainerKill => PodFault::ContainerKill { container },
        FaultKind::ContainerPause => PodFault::ContainerPause { container },
        FaultKind::CpuPressure => PodFault::CpuPressure { container, workers: step.workers.unwrap_or(1) },
        FaultKind::MemoryPressure => {
            PodFault::MemoryPressure { container, bytes: u64::from(step.mebibytes.unwrap_or(256)) << 20 }
        }
        FaultKind::VolumeSlow => PodFault::VolumeSlow { volume, iops: step.iops.unwrap_or(10) },
        FaultKind::VolumeFail => PodFault::VolumeFail { volume },
        FaultKind::VolumeFull => PodFault::VolumeFull { volume },
        FaultKind::PowerCut => PodFault::PowerCut,
        _ => return None,
    })
}

/// The addresses of the peer's pods other than `pod`, and a Service's cluster IPs.
async fn peer_addresses(inventory: &Inventory, peer: &Reference, pod: &OwnedPod) -> anyhow::Result<Vec<IpAddr>> {
    let object = inventory.read(peer).await?;
    let pods = inventory.pods_of(peer).await?;

    let others = pods.iter().filter(|other| other.uid() != pod.uid());
    let pod_ips = others.flat_map(|other| elements(&other.object["status"]["podIPs"])).map(|entry| &entry["ip"]);
    let all = pod_ips.chain(elements(&object["spec"]["clusterIPs"]));
    let addresses: Vec<IpAddr> = all.filter_map(|address| text(address).parse().ok()).collect();

    ensure!(!addresses.is_empty(), "peer {peer} has no address besides that of pod {}", pod.name());
    Ok(addresses)
}

/// The claims that a fault of all volumes must reach. A power cut that spared one would hide a missing fsync.
fn required_disks(pod: &OwnedPod, step: &Step) -> Vec<String> {
    if !step.fault.needs_disk() || step.volume.is_some() {
        return Vec::new();
    }

    let spec = &pod.object["spec"];
    let mounts = elements(&spec["containers"]).iter().flat_map(|container| elements(&container["volumeMounts"]));
    let writable: Vec<&str> =
        mounts.filter(|mount| mount["readOnly"] != true).map(|mount| text(&mount["name"])).collect();

    let is_claim = |volume: &&Value| volume["persistentVolumeClaim"].is_object() || volume["ephemeral"].is_object();
    let claims = elements(&spec["volumes"]).iter().filter(is_claim).map(|volume| text(&volume["name"]));
    claims.filter(|name| writable.contains(name)).map(str::to_owned).collect()
}

async fn send(api: &Cluster, pod: &OwnedPod, request: &FaultRequest) -> anyhow::Result<FaultResponse> {
    Ok(raftsman_client::faults::send(api, pod.namespace(), pod.name(), request).await?)
}

/// A fault that an agent has applied.
pub struct AgentFault {
    pod: OwnedPod,
    id: String,
    expires: Instant,
    renewed: Instant,
    ended_early: bool,
}

impl AgentFault {
    pub async fn start(inventory: &Inventory, pod: &OwnedPod, step: &Step) -> anyhow::Result<Self> {
        let peers = match &step.peer {
            Some(peer) => Some(peer_addresses(inventory, peer, pod).await?),
            None => None,
        };
        let fault = pod_fault(step, peers).context("no agent applies this fault")?;

        let id = format!("{:016x}", rand::random::<u64>());
        let request = FaultRequest::Start {
            id: id.clone(),
            duration_ms: step.length().as_millis() as u64,
            lease_ms: Some(LEASE.as_millis() as u64),
            required_disks: required_disks(pod, step),
            fault,
        };
        let response = tokio::time::timeout(START_TIMEOUT, send(&inventory.api, pod, &request)).await;
        response.with_context(|| format!("node {} does not respond", pod.node()))??;

        let now = Instant::now();
        Ok(Self { pod: pod.clone(), id, expires: now + step.length(), renewed: now, ended_early: false })
    }

    /// Renews the fault's lease until this future is dropped.
    pub async fn keep_alive(&mut self, api: &Cluster) -> Infallible {
        let request = FaultRequest::Renew { id: self.id.clone() };
        loop {
            tokio::time::sleep(RENEW_INTERVAL).await;

            let renewal = raftsman_client::faults::send(api, self.pod.namespace(), self.pod.name(), &request);
            let response = tokio::time::timeout(RENEW_TIMEOUT, renewal).await;
            if matches!(response, Ok(Ok(_))) {
                self.renewed = Instant::now();
            }

            let is_gone = matches!(&response, Ok(Err(error)) if error.code() == Some(404));
            if Instant::now() + RENEW_INTERVAL < self.expires {
                self.ended_early = is_gone || self.renewed.elapsed() > LEASE;
            }
        }
    }

    /// Whether the loss of its pod, its agent or the masters has ended the fault.
    pub fn ended_early(&self) -> bool {
        self.ended_early
    }

    /// An expired fault has ended even if another fault has removed its pod or node.
    pub async fn stop(self, api: &Cluster) -> anyhow::Result<()> {
        let request = FaultRequest::Stop { id: self.id };
        let response = tokio::time::timeout(STOP_TIMEOUT, send(api, &self.pod, &request)).await;

        let remaining = self.expires.saturating_duration_since(Instant::now());
        ensure!(
            matches!(response, Ok(Ok(_))) || remaining.is_zero(),
            "could not end the fault early; it ends by itself in {} s",
            remaining.min(LEASE).as_secs()
        );
        Ok(())
    }
}

/// A TCP or HTTP probe from a pod's network.
pub struct PodProbe {
    pub address: IpAddr,
    pub port: u16,
    pub http_path: Option<String>,
}

impl PodProbe {
    pub async fn check(&self, api: &Cluster, pod: &OwnedPod, timeout: Duration) -> anyhow::Result<()> {
        let request = FaultRequest::Probe {
            address: self.address,
            port: self.port,
            http_path: self.http_path.clone(),
            timeout_ms: timeout.as_millis() as u64,
        };

        let response = send(api, pod, &request).await?;
        match (response.error, response.status) {
            (Some(error), _) => bail!("{error}"),
            (None, Some(status @ 400..)) => bail!("status {status}"),
            (None, _) => Ok(()),
        }
    }
}

/// Resolves an IP address, or a Service's DNS name as a pod of `from` would.
pub async fn resolve_host(inventory: &Inventory, host: &str, from: &Reference) -> anyhow::Result<IpAddr> {
    if let Ok(address) = host.trim_matches(['[', ']']).parse() {
        return Ok(address);
    }

    let mut labels = host.split('.').map(str::to_owned);
    let name = labels.next().unwrap_or_default();
    let service = Reference { namespace: labels.next().or(from.namespace.clone()), kind: "service".to_owned(), name };

    let advice = || format!("{host}: from a pod, probe an IP address or a Service with a cluster IP, or use a command");
    let object = inventory.read(&service).await.with_context(advice)?;
    text(&object["spec"]["clusterIP"]).parse::<IpAddr>().ok().with_context(advice)
}
