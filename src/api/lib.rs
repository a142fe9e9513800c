//! Kubernetes API kinds and object machinery, free of I/O.
//!
//! Contains the registry of kinds, one strategy per kind (defaults, validation, update rules, printer columns, indexed
//! fields), selectors, quantities, patches, field ownership and OpenAPI. Must not use sockets, disks, clocks (time is
//! passed in) or the store, nor make decisions that depend on another object.

pub mod backend;
pub mod bootstrap_token;
pub mod bounds;
pub mod cause;
pub mod cel;
pub mod certificates;
pub mod conditions;
pub mod config;
pub mod crd;
pub mod cron;
pub mod devices;
pub mod disruption;
pub mod duration;
pub mod fencing;
pub mod flow_control;
pub mod format;
pub mod indexes;
pub mod isolation;
pub mod jsonpath;
pub mod kind;
mod kinds;
pub mod limits;
pub mod load_balancer;
pub mod managed_fields;
pub mod meta;
pub mod meta_validation;
pub mod names;
pub mod node_affinity;
pub mod openapi;
pub mod orphans;
pub mod patch;
pub mod pod;
pub mod pod_security;
mod pod_state;
pub mod propagation;
pub mod quantity;
pub mod quota;
pub mod references;
pub mod registry;
pub mod reviews;
pub mod schema;
pub mod selector;
pub mod simulation;
pub mod status;
pub mod strict;
pub mod time;
pub mod token_secret;
pub mod value;
pub mod version;
pub mod volumes;
pub mod workloads;
pub mod yaml;
