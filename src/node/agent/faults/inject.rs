//! Resolves a fault to a pod's interface, cgroups and disks, and applies it.

use super::{FaultError, rules};
use raftsman_api::faults::{DISK_ANNOTATION, PodFault};
use raftsman_network::faults::{DropFilter, DropRule, Shape, Shaper};
use raftsman_network::{LinuxConfig, host_veth_name};
use raftsman_node_volumes::fault_disk;
use raftsman_node_volumes::fault_mount::{self, FaultMount};
use raftsman_runtime::faults::disk::{self, Disk};
use raftsman_runtime::faults::{ActiveEffect, Effect, container_cgroup, kill};
use raftsman_runtime::interface::{ContainerPhase, ContainerStatus, PodStatus, Pods};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::net::IpAddr;
use std::num::NonZeroU64;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;

/// Dropping these ends the fault, and may block.
pub(super) type Guards = Vec<Guard>;

pub(super) struct Guard {
    _resource: Box<dyn Send>,
}

/// A volume with a file system of its own.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Storage {
    Disk(Disk),
    Replicated(FaultMount),
}

impl Storage {
    fn mount_point(&self) -> PathBuf {
        match self {
            Self::Disk(disk) => disk.mount_point(),
            Self::Replicated(mount) => mount.mount_point(),
        }
    }

    fn device(&self) -> io::Result<u64> {
        match self {
            Self::Disk(disk) => disk.device(),
            Self::Replicated(mount) => Ok(mount.mount_point().metadata()?.dev()),
        }
    }

    /// Holds back the recovery of a fault disk.
    fn lock(&self) -> io::Result<Option<File>> {
        match self {
            Self::Disk(disk) => disk.lock().map(Some),
            Self::Replicated(_) => Ok(None),
        }
    }
}

pub(super) struct Target<'a> {
    pub pods: &'a dyn Pods,
    pub pod: PodStatus,
    pub cgroup_parent: &'a str,
    pub journal_dir: &'a Path,
    pub state_dir: &'a Path,
    pub duration: Duration,
}

impl Target<'_> {
    pub(super) async fn inject(&self, fault: PodFault) -> Result<Guards, FaultError> {
        if self.pod.fence.as_ref().is_some_and(|fence| fence.frozen) {
            return Err(FaultError::NotRunning("the pod is fenced and".to_owned()));
        }

        if let Some(peers) = rules::peers(&fault) {
            self.check_peers(peers)?;
        }

        match fault {
            PodFault::Delay { peers, latency_ms } => {
                self.shape(peers, Shape::Delay(Duration::from_millis(latency_ms))).await
            }
            PodFault::Bandwidth { peers, bits_per_second } => {
                let rate = NonZeroU64::new(bits_per_second).unwrap_or(NonZeroU64::MIN);
                self.shape(peers, Shape::BitsPerSecond(rate)).await
            }
            PodFault::Loss { peers, direction, percent } => {
                self.filter(DropRule::Traffic { peers, direction, percent }).await
            }
            PodFault::Partition { peers, direction } => {
                self.filter(DropRule::Traffic { peers, direction, percent: 100 }).await
            }
            PodFault::DnsFailure => self.filter(DropRule::DnsQueries).await,
            PodFault::ContainerKill { container } => {
                let groups = self.cgroups(container.as_deref())?;
                blocking(move || groups.iter().try_for_each(|group| kill(group)).map(|()| Guards::new())).await
            }
            PodFault::ContainerPause { container } => self.apply(container, Effect::Pause).await,
            PodFault::CpuPressure { container, workers } => self.apply(container, Effect::BurnCpu { workers }).await,
            PodFault::MemoryPressure { container, bytes } => {
                check_memory(bytes.saturating_mul(self.cgroups(container.as_deref())?.len() as u64))?;
                self.apply(container, Effect::HoldMemory { bytes }).await
            }
            PodFault::VolumeSlow { volume, iops } => {
                let mut guards = Guards::new();
                for disk in self.disks(volume).await? {
                    let effect = Effect::LimitWrites { device: disk.device()?, iops };
                    guards.extend(self.apply(None, effect).await?);
                }
                Ok(guards)
            }
            PodFault::VolumeFail { volume } => {
                let disks = self.disks(volume).await?;
                let restarts = self.apply(None, Effect::KillAtEnd).await?;
                let state_dir = self.state_dir.to_owned();
                blocking(move || fail(&disks, &state_dir, restarts)).await
            }
            PodFault::VolumeFull { volume } => {
                let disks = self.disks(volume).await?;
                blocking(move || disks.iter().map(|disk| disk::fill(&disk.mount_point()).map(guard)).collect()).await
            }
            PodFault::PowerCut => {
                let groups = self.cgroups(None)?;
                let disks = self.disks(None).await?;
                blocking(move || cut_power(&disks, &groups).map(|()| Guards::new())).await
            }
        }
    }

    pub(super) fn require_disks(&self, volumes: &[String]) -> Result<(), FaultError> {
        let disks = self.disks_of(&self.pod)?;
        match volumes.iter().find(|volume| !disks.contains_key(volume.as_str())) {
            Some(volume) => Err(missing_disk(&format!("volume {volume:?}"))),
            None => Ok(()),
        }
    }

    fn check_peers(&self, peers: &[IpAddr]) -> Result<(), FaultError> {
        netns(&self.pod)?;

        if peers.iter().any(|peer| self.pod.addresses.iter().any(|own| own.is_ipv4() == peer.is_ipv4())) {
            return Ok(());
        }
        Err(FaultError::Refused("no peer is in an IP family of the pod".to_owned()))
    }

    async fn shape(&self, peers: Option<Vec<IpAddr>>, shape: Shape) -> Result<Guards, FaultError> {
        let netns = netns(&self.pod)?;
        let shaper = Shaper::start(&netns, &self.pod.addresses, peers.as_deref(), shape).await?;
        Ok(vec![guard(shaper)])
    }

    async fn filter(&self, rule: DropRule) -> Result<Guards, FaultError> {
        netns(&self.pod)?;

        let veth = host_veth_name(&LinuxConfig::default().prefix, &self.pod.spec.uid);
        let addresses = self.pod.addresses.clone();
        let filter = spawn_blocking(move || DropFilter::start(&veth, &addresses, &rule)).await??;
        Ok(vec![guard(filter)])
    }

    async fn apply(&self, container: Option<String>, effect: Effect) -> Result<Guards, FaultError> {
        let groups = self.cgroups(container.as_deref())?;
        let duration = self.duration;
        let journal_dir = self.journal_dir.to_owned();

        blocking(move || {
            groups.iter().map(|group| ActiveEffect::start(effect, group, duration, &journal_dir).map(guard)).collect()
        })
        .await
    }

    fn cgroups(&self, name: Option<&str>) -> Result<Vec<String>, FaultError> {
        let groups: Vec<String> = self
            .pod
            .containers
            .iter()
            .filter(|container| is_running(container) && name.is_none_or(|name| name == container.name))
            .map(|container| container_cgroup(self.cgroup_parent, &self.pod.spec.uid, &container.id))
            .collect();

        if groups.is_empty() {
            let subject = name.map_or_else(|| "the pod".to_owned(), |name| format!("container {name:?}"));
            return Err(FaultError::NotRunning(subject));
        }
        Ok(groups)
    }

    /// By volume name.
    fn disks_of(&self, pod: &PodStatus) -> io::Result<BTreeMap<String, Storage>> {
        let pod_dir = self.pods.pod_dir(&pod.spec.uid);
        let disks = fault_disk::of_pod(&pod_dir).into_iter().map(|(name, disk)| (name, Storage::Disk(disk)));
        let mounts = if pod.spec.has_volume_lease { fault_mount::of_pod(self.state_dir, &pod_dir)? } else { [].into() };

        Ok(disks.chain(mounts.into_iter().map(|(name, mount)| (name, Storage::Replicated(mount)))).collect())
    }

    async fn disks(&self, volume: Option<String>) -> Result<BTreeSet<Storage>, FaultError> {
        self.cgroups(None)?;

        let mut by_name = self.disks_of(&self.pod)?;
        by_name.retain(|name, _| volume.as_ref().is_none_or(|volume| volume == name));

        let disks: BTreeSet<Storage> = by_name.into_values().collect();
        if disks.is_empty() {
            let subject = volume.map_or_else(|| "the pod".to_owned(), |name| format!("volume {name:?}"));
            return Err(missing_disk(&subject));
        }

        for other in self.pods.pods().await? {
            let is_neighbour = other.spec.uid != self.pod.spec.uid && other.containers.iter().any(is_running);
            if is_neighbour && self.disks_of(&other)?.values().any(|disk| disks.contains(disk)) {
                return Err(FaultError::Refused(format!(
                    "pod {} uses the same volume and would be hit too",
                    other.spec.name
                )));
            }
        }

        Ok(disks)
    }
}

/// The pod's own network namespace.
pub(super) fn netns(pod: &PodStatus) -> Result<PathBuf, FaultError> {
    if pod.spec.host_network {
        return Err(FaultError::Refused("the pod uses hostNetwork, so its network is the node's".to_owned()));
    }

    let is_connected = !pod.released && !pod.addresses.is_empty();
    pod.netns.clone().filter(|_| is_connected).ok_or_else(|| FaultError::NotRunning("the pod".to_owned()))
}

fn missing_disk(subject: &str) -> FaultError {
    FaultError::Refused(format!(
        "{subject} has no fault disk: let `raftsman chaos` create the workload and its local-path claims from -f, or \
         annotate the pod with `{DISK_ANNOTATION}: 1Gi` before the volume is first used"
    ))
}

fn is_running(container: &ContainerStatus) -> bool {
    matches!(container.phase, ContainerPhase::Running { .. })
}

fn guard<T: Send + 'static>(value: T) -> Guard {
    Guard { _resource: Box::new(value) }
}

async fn blocking(work: impl FnOnce() -> io::Result<Guards> + Send + 'static) -> Result<Guards, FaultError> {
    Ok(spawn_blocking(work).await??)
}

/// Keeps pressure in a container without a memory limit from evicting other pods.
fn check_memory(bytes: u64) -> Result<(), FaultError> {
    let meminfo = std::fs::read_to_string("/proc/meminfo")?;
    let field = meminfo.lines().find_map(|line| line.strip_prefix("MemAvailable:")?.split_whitespace().next());
    let limit = field.and_then(|kib| kib.parse::<u64>().ok()).unwrap_or(0) * 1024 / 2;

    if bytes > limit {
        return Err(FaultError::Refused(format!(
            "memory pressure may take {} MiB, half of what the node has available",
            limit >> 20
        )));
    }
    Ok(())
}

fn fail(disks: &BTreeSet<Storage>, state_dir: &Path, restarts: Guards) -> io::Result<Guards> {
    let mut guards = Guards::new();
    for disk in disks {
        let _lock = disk.lock()?;
        guards.push(match disk {
            Storage::Disk(disk) => guard(disk.prevent_recovery()?),
            Storage::Replicated(mount) => guard(mount.cut_on_drop(state_dir)?),
        });

        // Unlike a power cut, this fault keeps earlier writes.
        raftsman_sys::sync_file_system(&File::open(disk.mount_point())?)?;
        disk::shut_down(&disk.mount_point())?;
    }

    // Dropped last, so that the new containers can recover the disks.
    guards.extend(restarts);
    Ok(guards)
}

/// Kills first, so that the application sees no I/O error. The locks hold its restart back until the disks are down.
fn cut_power(disks: &BTreeSet<Storage>, groups: &[String]) -> io::Result<()> {
    let _locks = disks.iter().map(Storage::lock).collect::<io::Result<Vec<_>>>()?;

    groups.iter().try_for_each(|group| kill(group))?;
    disks.iter().try_for_each(|disk| match disk {
        Storage::Disk(disk) => disk::shut_down(&disk.mount_point()),
        Storage::Replicated(mount) => mount.cut(),
    })
}
