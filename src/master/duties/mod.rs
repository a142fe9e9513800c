//! What only the leader does: begins with a leadership, ends with it.

mod adapters;
mod backend;
mod carriers;
mod executor;
mod extenders;
mod kubernetes;
mod lead;
mod local_services;
mod ready;
mod services;
mod signing;
pub(crate) mod tables;
mod usages;
mod views;

pub use executor::ApiExecutor;
pub use extenders::Scheduling;
pub use lead::Duties;
pub use ready::ReadyClient;
pub use views::StoreViews;
