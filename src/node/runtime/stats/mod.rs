//! Resource usage of the host and its pods, from cgroup accounting.

mod counter_file;
mod counters;
mod idle;
mod meter;
mod parse;
mod sample;
mod sampler;
mod usage;

pub use counters::{
    ActivityCounters, CounterScope, CounterSource, DeviceNumber, DiskCounters, InterfaceCounters, MemoryCounters,
    ResourceCounters, ThrottlingCounters, TrafficCounters,
};
pub(crate) use meter::Meter;
pub(crate) use sample::Sample;
pub(crate) use sampler::Sampler;
pub use usage::{ContainerUsage, MachineUsage, PodUsage, Usage};
