//! Kubernetes API kinds and object machinery, free of I/O.
//!
//! Contains the registry of kinds, one strategy per kind (defaults, validation, update rules, printer columns, indexed
//! fields), selectors, quantities, patches, field ownership and OpenAPI. Must not use sockets, disks, clocks (time is
//! passed in) or the store, nor make decisions that depend on another object.

pub mod backend;
pub mod bootstrap_token;
pub mod certificates;
pub mod cron;
pub mod devices;
pub mod disruption;
pub mod fencing;
pub mod flow_control;
pub mod indexes;
pub mod isolation;
pub mod load_balancer;
pub mod node_affinity;
pub mod orphans;
pub mod pod;
mod pod_state;
pub mod propagation;
pub mod references;
pub mod simulation;
pub mod taints;
pub mod token_secret;
pub mod version;
pub mod volumes;
pub mod workloads;
