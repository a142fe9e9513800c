//! What only the leader does: begins with a leadership, ends with it.

mod adapters;
mod backend;
mod built_in;
mod carriers;
mod executor;
mod extenders;
mod fencing;
mod kubernetes;
mod lead;
mod local_services;
mod ready;
mod services;
mod signing;
mod status;
pub(crate) mod tables;
mod usages;
mod views;

pub use executor::ApiExecutor;
pub use extenders::Scheduling;
pub use lead::Duties;
pub use ready::ReadyClient;
pub use status::DutyStatus;
pub use views::StoreViews;
