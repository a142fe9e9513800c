//! Typed helpers on Kubernetes kinds, and the contracts between masters and nodes.
//!
//! This crate holds what several components must compute alike: pod resource totals, taints, node affinity, disruption
//! budgets, fencing rules, NetworkPolicies as nodes receive them, and shared labels and annotations. It does no I/O and
//! reads no clock (time is passed in). Defaults and validation belong in `resources`, and machinery that is independent
//! of any kind in `apimachinery`.

pub mod access;
pub mod backend;
pub mod bootstrap_token;
pub mod certificates;
pub mod clusterset;
pub mod cron;
pub mod devices;
pub mod disruption;
pub mod faults;
pub mod federation;
pub mod fencing;
pub mod flow_control;
pub mod heartbeat;
pub mod indexes;
pub mod isolation;
pub mod lineage;
pub mod load_balancer;
pub mod master_exit;
pub mod nat;
pub mod node_affinity;
pub mod node_labels;
pub mod orphans;
pub mod placement;
pub mod pod;
mod pod_state;
pub mod problems;
pub mod propagation;
pub mod references;
pub mod release;
pub mod replicated;
pub mod simulation;
pub mod taints;
pub mod tenant;
pub mod token_secret;
pub mod version;
pub mod volumes;
pub mod workloads;
