//! Operations on individual masters: status, quorum, rolling restart and upgrade.

mod choice;
mod probe;
mod rolling;
mod roster;
mod upgrade;

pub use choice::ClusterChoice;
pub use probe::{MasterStatus, probe_masters, vip_holder};
pub use rolling::{Restart, RestartStep, RollingRestart, restart_all};
pub use roster::{MasterEndpoint, Roster};
pub use upgrade::Upgrade;

#[cfg(test)]
pub(crate) use probe::tests;
