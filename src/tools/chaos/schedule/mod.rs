//! Fault schedules: which faults are injected, and when. Plain values, read from a file or generated.

mod isolated;
mod spec;
mod target;

pub use isolated::IsolatedFault;
pub use spec::{FaultSpec, Schedule, Step};
pub use target::{HostSelector, resolve};
