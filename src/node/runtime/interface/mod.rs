//! The runtime's public interface: the traits that the node agent uses, and their data types. Comparable to the CRI.

mod container;
mod error;
mod fence;
mod images;
mod node;
mod peers;
mod pod;
mod pods;
mod registries;
mod resize;
mod streams;

pub use container::{
    AppArmor, BlockDevice, ContainerPhase, ContainerSpec, ContainerStatus, ContainerUser, Exit, Hook, HookStage,
    Limits, Mount, MountPropagation, MountSource, Security,
};
pub use error::RuntimeError;
pub use fence::{FenceStatus, FencedVolume, FencingLease};
pub use images::{GcPolicy, GcResult, ImageConfig, ImageInfo, Images, ResolvedImage, Tenant};
pub use node::{NodeLimit, NodeUsage};
pub use peers::{BlobStream, ImagePeers};
pub use pod::{PodSpec, PodStatus, QosClass};
pub use pods::{DeletedFile, DeletedFiles, Pods, RuntimeEvent};
pub use registries::{CredentialProvider, Mirror, PullSecret, Registries, RegistryHost};
pub use resize::{PodSize, Resize};
pub use streams::{AttachIo, ExecRequest, LogOptions, TerminalSize};

pub use crate::stats::{
    ActivityCounters, ContainerUsage, CounterScope, CounterSource, DeviceNumber, DiskCounters, InterfaceCounters,
    MachineUsage, MemoryCounters, PodUsage, ResourceCounters, ThrottlingCounters, TrafficCounters, Usage,
};
