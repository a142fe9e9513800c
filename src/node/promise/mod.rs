//! The node's promise to the masters: renewed on a thread and a connection of its own, written where every pod's supervisor
//! sees it. And which pods run by it.

mod fencing;
mod keeper;
mod ledger;
mod monitor;
mod renewals;
mod service;
mod state;
mod vouches;

pub use fencing::{Fencing, has_begun};
pub use keeper::Keeper;
pub use ledger::VouchLedger;
pub use monitor::Monitor;
pub use renewals::Renewals;
pub use service::FencingService;
pub use state::{PromiseState, Standing};

#[cfg(test)]
mod fencing_tests;
#[cfg(test)]
mod history_tests;
#[cfg(test)]
mod simulation_tests;
