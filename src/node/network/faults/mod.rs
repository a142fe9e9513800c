//! Network faults of one pod. Each belongs to a file descriptor, so the kernel ends it when this process dies.

mod delay_line;
mod filter;
mod shaper;

pub use delay_line::DelayLine;
pub use filter::{DropFilter, DropRule};
pub use shaper::{Shape, Shaper};
