//! The agent's reconciliation: one worker per pod, plus Services and peers for the node's network, all driven by
//! events.

mod adopt;
mod csi;
mod devices;
mod directories;
mod dns;
mod env_files;
mod execute;
mod grant;
mod health_check;
mod hooks;
mod host_ports;
mod images;
mod load_balancer;
mod main_loop;
mod mirrors;
mod network;
mod network_policy;
mod probes;
mod report;
mod services;
mod shared;
mod storage_limits;
mod termination;
#[cfg(test)]
mod tests;
mod tokens;
mod volume_setup;
mod worker;

pub use directories::reconcile_directories;
pub use host_ports::existing_host_ports;
#[cfg(test)]
pub use host_ports::host_ports;
pub use load_balancer::LoadBalancerAnnouncer;
pub use main_loop::MainLoop;
pub use network::{pod_cidr, pod_cidrs};
pub use network_policy::AppliedPolicies;
pub use shared::Shared;
