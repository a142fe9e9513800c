//! The I/O of the leader's scheduler and controllers.
//!
//! Planners are pure, and [`ApiExecutor`] carries their plans out. The other modules are the tasks around them that cannot
//! be planners, because they ask nodes, masters or extension servers, or prepare a follower to take over.
//!
//! `raftsman_master` decides when each task starts and stops. Leader tasks that belong to a subject with its own crate,
//! such as the network or add-ons, are in that crate.

mod api_services;
pub mod built_in;
mod ca_publishers;
mod executor;
mod fencing;
mod kubernetes_endpoints;
mod machine_probes;
pub mod metrics;
pub mod node_summaries;
pub mod pod_metrics;
pub mod quorum;
pub mod standby;
#[cfg(test)]
mod stored_workload_tests;
mod views;
pub mod volume_metrics;

pub use api_services::ApiServices;
pub use ca_publishers::CaPublishers;
pub use executor::{ApiExecutor, MetricsAdapters, Scheduling, SchedulingError};
pub use fencing::SilenceChecks;
pub use kubernetes_endpoints::{EndpointReconciler, ReadyClient};
pub use machine_probes::MachineProbes;
pub use views::StoreViews;
