//! CPU and memory usage of the host and its pods, from cgroup accounting.

mod meter;
mod sample;
mod sampler;
mod usage;

pub(crate) use sample::Sample;
pub(crate) use sampler::Sampler;
pub use usage::{ContainerUsage, MachineUsage, PodUsage, Usage};
