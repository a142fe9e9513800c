//! The room's door: the traits that the node agent plans against, and the plain data they speak.

mod container;
mod error;
mod fence;
mod images;
mod peers;
mod pod;
mod pods;
mod registries;
mod resize;
mod streams;

pub use container::{
    AppArmor, BlockDevice, ContainerPhase, ContainerSpec, ContainerStatus, ContainerUser, Exit, Limits, Mount,
    MountPropagation, MountSource, Security,
};
pub use error::RuntimeError;
pub use fence::{FenceStatus, Promise};
pub use images::{Collected, Collection, ImageConfig, ImageInfo, Images, ResolvedImage};
pub use peers::{Content, Peers};
pub use pod::{PodSpec, PodStatus, QosClass};
pub use pods::{Pods, RuntimeEvent};
pub use registries::{CredentialProvider, Mirror, PullSecret, Registries, RegistryHost};
pub use resize::{PodSize, Resize};
pub use streams::{AttachIo, ExecRequest, LogOptions, TerminalSize};

pub use crate::stats::{ContainerUsage, MachineUsage, PodUsage, Usage};
