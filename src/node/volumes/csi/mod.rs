//! Container Storage Interface (CSI) volumes.
//!
//! A driver's registrar announces it on a socket ([`registration`]). A volume is staged once per node and published for
//! each pod ([`mounting`]). Each operation is persisted before it is requested ([`record`]), so that this agent or the
//! next can undo it. A fenced pod's volumes can be fenced with it ([`fencing`]).

mod driver;
mod drivers;
mod error;
mod fencing;
mod fencing_state;
mod file_system;
mod maintenance;
mod mounting;
mod record;
mod registration;
mod stats;
#[cfg(test)]
mod tests;
mod volume;
mod volume_limits;

pub use drivers::CsiDrivers;
pub use error::{CsiError, FencingError};
pub use fencing::{FencingOutcome, PodFencing};
pub use maintenance::maintain_volumes;
pub use registration::PluginHandler;
pub use volume::CsiVolume;
pub(super) use volume::pending_attachment;

#[cfg(test)]
pub(crate) mod fake;
