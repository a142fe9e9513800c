//! Generated workloads. An app is one pod in a namespace of its own, with any owner, volume, constraint and policy.

mod manifest;

pub use manifest::{ATTACHING_DRIVER, IMAGE, LOCAL_DRIVER, LOCAL_DRIVER_KEY, SHARED_DIR, index_of, manifest};

use crate::sequence::{name, parse, pick};
use anyhow::{Error, Result};
use clap::ValueEnum;
use raftsman_store::sim::SimRng;
use std::fmt;
use std::str::FromStr;

/// The length of [`Trait::ShortToleration`].
pub const SHORT_TOLERATION_SECONDS: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Owner {
    Deployment,
    ReplicaSet,
    ReplicationController,
    StatefulSet,
    DaemonSet,
    Job,
    /// An operator's own kind, named like a built-in one. Nothing replaces its pod.
    Custom,
    Bare,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Volume {
    ConfigMap,
    EmptyDir,
    /// An `emptyDir` in memory.
    Memory,
    Ephemeral,
    HostPath,
    /// A `hostPath` PersistentVolume without node affinity.
    HostPathClaim,
    /// The same, on a directory that all hosts share.
    SharedPathClaim,
    /// A `local` PersistentVolume.
    LocalClaim,
    LocalPathClaim,
    Nfs,
    NfsClaim,
    /// Of a driver that attaches its volumes.
    CsiClaim,
    /// Of a driver for local disks, with its own topology key.
    LocalCsiClaim,
}

/// Where a volume's data is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// The pod writes nothing.
    Nowhere,
    /// It is deleted with the pod.
    Pod,
    /// Each node has its own, and nothing ties a pod to one of them.
    EachNode,
    /// The volume's node affinity names the node.
    OneNode,
    Network,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Trait {
    NodeSelector,
    NodeName,
    AntiAffinity,
    Spread,
    ShortToleration,
    EndlessToleration,
    NotSafeToEvict,
    /// `raftsman.io/fencing: freeze`.
    Freeze,
    /// `raftsman.io/fencing: kubernetes`.
    Unfenced,

    DenyIngress,
    /// Admits only the first app.
    AdmitFirst,
    DenyEgress,

    Tenant,
    /// Has an `emptyDir` for `/tmp` too.
    Tmp,
    /// Is created after the backup.
    Late,
}

const CONSTRAINTS: [Trait; 9] = [
    Trait::NodeSelector,
    Trait::NodeName,
    Trait::AntiAffinity,
    Trait::Spread,
    Trait::ShortToleration,
    Trait::EndlessToleration,
    Trait::NotSafeToEvict,
    Trait::Freeze,
    Trait::Unfenced,
];

const POLICIES: [Trait; 3] = [Trait::DenyIngress, Trait::AdmitFirst, Trait::DenyEgress];

/// Written as `deployment+empty-dir+tenant`: the owner, the volume, then the traits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct App {
    pub owner: Owner,
    pub volume: Volume,
    pub traits: Vec<Trait>,
}

impl App {
    pub fn generate(rng: &mut SimRng) -> Self {
        // Most rules concern the owners whose pods fail over.
        let owner = if rng.percent(50) {
            pick(rng, &[Owner::Deployment, Owner::StatefulSet])
        } else {
            pick(rng, Owner::value_variants())
        };
        let volume = pick(rng, Volume::value_variants());

        let mut traits = Vec::new();
        let groups: [(u64, &[Trait]); 5] =
            [(40, &CONSTRAINTS), (50, &POLICIES), (40, &[Trait::Tenant]), (25, &[Trait::Tmp]), (20, &[Trait::Late])];
        for (percent, group) in groups {
            if rng.percent(percent) {
                traits.push(pick(rng, group));
            }
        }

        // As in Kubernetes, a claim that waits for its first consumer stays unbound if the scheduler is bypassed.
        if matches!(volume, Volume::Ephemeral | Volume::LocalPathClaim) {
            traits.retain(|each| *each != Trait::NodeName);
        }

        Self { owner, volume, traits }
    }

    pub fn has(&self, wanted: Trait) -> bool {
        self.traits.contains(&wanted)
    }

    /// Whether a deleted pod gets a successor.
    pub fn is_replaced(&self) -> bool {
        !matches!(self.owner, Owner::Custom | Owner::Bare)
    }

    /// A local cluster has no file server and no CSI driver, so their volumes become the nearest kind that it has.
    pub fn for_real_hosts(self) -> Self {
        let volume = match self.volume {
            Volume::Nfs | Volume::NfsClaim | Volume::CsiClaim => Volume::SharedPathClaim,
            Volume::LocalCsiClaim => Volume::LocalClaim,
            volume => volume,
        };

        Self { volume, ..self }
    }
}

impl Volume {
    pub fn location(self) -> Location {
        match self {
            Self::ConfigMap => Location::Nowhere,
            Self::EmptyDir | Self::Memory | Self::Ephemeral => Location::Pod,
            Self::HostPath | Self::HostPathClaim => Location::EachNode,
            Self::LocalClaim | Self::LocalPathClaim | Self::LocalCsiClaim => Location::OneNode,
            Self::SharedPathClaim | Self::Nfs | Self::NfsClaim | Self::CsiClaim => Location::Network,
        }
    }

    /// Whether the pod names a claim. All claims are `ReadWriteOnce`.
    pub fn is_claim(self) -> bool {
        !matches!(self, Self::ConfigMap | Self::EmptyDir | Self::Memory | Self::Ephemeral | Self::HostPath | Self::Nfs)
    }
}

impl FromStr for App {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let mut words = text.split('+');
        let owner = parse(words.next().unwrap_or_default())?;
        let volume = parse(words.next().unwrap_or_default())?;

        Ok(Self { owner, volume, traits: words.map(parse).collect::<Result<_>>()? })
    }
}

impl fmt::Display for App {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{}", name(&self.owner), name(&self.volume))?;
        self.traits.iter().try_for_each(|each| write!(f, "+{}", name(each)))
    }
}
