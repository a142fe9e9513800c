//! Leader tasks, which start and stop with leadership.

mod address_hook;
mod announcers;
mod api_services;
pub(crate) mod backend;
mod built_in;
mod ca_publishers;
mod executor;
mod extenders;
mod fencing;
mod kubernetes_endpoints;
mod local_services;
pub(crate) mod metrics;
mod metrics_adapters;
mod node_summaries;
mod pod_metrics;
mod quorum;
mod ready;
mod signing;
mod standby;
mod status;
pub(crate) mod tables;
mod tasks;
mod views;
mod works;

pub use api_services::ApiServices;
pub use executor::ApiExecutor;
pub use extenders::Scheduling;
pub use ready::ReadyClient;
pub use signing::CsrSigner;
pub use status::LeaderStatus;
pub use tasks::{EVENT_TTL, LeaderTasks, TERMINATED_POD_THRESHOLD};
pub use views::StoreViews;
