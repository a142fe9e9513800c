//! The node agent, raftsman's kubelet: runs the pods that are assigned to one node.
//!
//! This crate holds the stream to the masters, the pod lifecycle planner (`plan`, pure) and its executor
//! (`pod_worker`), the translation of pods into runtime specs (`spec`), probes, eviction, fencing, the Services and
//! peers for the `network` crate, and the gRPC service that masters call for logs, exec, attach and port-forward.
//! `agent` starts them all, together with `node-volumes`, `node-devices` and `node-monitoring`.
//!
//! It must not handle processes, namespaces or images (`runtime`), netlink or nftables (`network`), scheduling
//! decisions, or the Kubernetes API: the agent calls the masters over gRPC, except to renew its certificate.

mod agent;
mod conn_sync;
mod encryption;
mod error;
mod events;
mod eviction;
mod faults;
mod fencing;
mod host_addresses;
mod host_name;
mod images;
mod kernel_settings;
mod local_directories;
mod logs;
mod main_loop;
mod network;
mod node_status;
mod plan;
mod plugins;
mod pod_worker;
mod probe;
mod replicated_volumes;
mod reservations;
mod resolv_conf;
mod service;
mod span;
mod spec;
mod static_pods;
mod stream;
mod tenant;
mod tokens;

pub use agent::{Agent, AgentEvent, AgentEventHandler, Dependencies};
pub use error::AgentError;
pub use raftsman_api::master_exit::MasterExit;

#[cfg(any(test, feature = "testing"))]
pub mod testing;
