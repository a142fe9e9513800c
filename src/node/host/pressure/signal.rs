//! Eviction signals and node pressure conditions, with the kubelet's names.

use jiff::Timestamp;
use std::collections::BTreeMap;

/// An eviction signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// `memory.available`.
    Memory,
    /// `nodefs.available`: the filesystem that pods write to.
    NodeFs,
    /// `nodefs.inodesFree`.
    NodeFsInodes,
    /// `imagefs.available`: the filesystem that holds images.
    ImageFs,
    /// `imagefs.inodesFree`.
    ImageFsInodes,
    /// `pid.available`.
    Pids,
}

/// A node pressure condition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(clippy::enum_variant_names, reason = "these are the conditions' types")]
pub enum Condition {
    MemoryPressure,
    /// Low on disk space or inodes.
    DiskPressure,
    PIDPressure,
}

/// Active conditions and when each began.
pub type PressureConditions = BTreeMap<Condition, Timestamp>;

/// The observed value of one signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Observation {
    pub available: u64,
    pub capacity: u64,
}

/// All signals at one moment.
pub type Observations = BTreeMap<Signal, Observation>;

impl Signal {
    pub const ALL: [Self; 6] =
        [Self::Memory, Self::NodeFs, Self::NodeFsInodes, Self::ImageFs, Self::ImageFsInodes, Self::Pids];

    /// Parses the kubelet's signal name.
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|signal| signal.name() == name)
    }

    /// The kubelet's signal name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Memory => "memory.available",
            Self::NodeFs => "nodefs.available",
            Self::NodeFsInodes => "nodefs.inodesFree",
            Self::ImageFs => "imagefs.available",
            Self::ImageFsInodes => "imagefs.inodesFree",
            Self::Pids => "pid.available",
        }
    }

    /// The node condition that this signal sets.
    pub fn condition(self) -> Condition {
        match self {
            Self::Memory => Condition::MemoryPressure,
            Self::Pids => Condition::PIDPressure,
            Self::NodeFs | Self::NodeFsInodes | Self::ImageFs | Self::ImageFsInodes => Condition::DiskPressure,
        }
    }

    /// The resource name used in eviction messages.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::NodeFs | Self::ImageFs => "ephemeral-storage",
            Self::NodeFsInodes | Self::ImageFsInodes => "inodes",
            Self::Pids => "pids",
        }
    }

    pub fn is_bytes(self) -> bool {
        matches!(self, Self::Memory | Self::NodeFs | Self::ImageFs)
    }
}

impl Condition {
    /// The type in `status.conditions`.
    pub fn name(self) -> &'static str {
        match self {
            Self::MemoryPressure => "MemoryPressure",
            Self::DiskPressure => "DiskPressure",
            Self::PIDPressure => "PIDPressure",
        }
    }
}
