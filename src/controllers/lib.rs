//! The built-in controllers, as in kube-controller-manager: they reconcile the cluster with its objects.
//!
//! Each controller is one file or directory, with a pure [`Controller::plan`] over a `View`. Plans and actions are
//! plain data, and the [`Runner`] executes them on the leader. This crate does no I/O (the runner works through
//! [`Executor`], [`ViewSource`] and [`Clock`]), and planners use no clocks or randomness. The scheduler is a separate
//! crate.

mod action;
mod aggregation;
mod autoscaler;
mod bootstrap_objects;
mod bootstrap_tokens;
mod cluster_roles;
mod controller;
mod crd;
mod cron_job;
mod daemon_set;
mod deployment;
mod disruption;
mod endpoints;
mod event_ttl;
mod events;
mod executor;
pub mod fencing;
mod fencing_witnesses;
mod flow_control;
mod garbage_collector;
mod heartbeats;
mod history;
mod ingress_class;
mod int_or_percent;
mod job;
mod job_ttl;
mod load_balancer;
mod namespace;
mod node_ipam;
mod node_leases;
mod node_lifecycle;
pub mod objects;
mod ownership;
pub mod panic_guard;
mod patch;
mod permissions;
mod plan;
mod plan_executor;
mod pod_counts;
mod pod_gc;
pub mod pods;
mod policy_type_checking;
mod queue;
mod replicas;
mod resource_claim;
mod resource_quota;
mod root_ca;
mod runner;
mod scale;
mod selector;
mod selector_index;
mod service_accounts;
mod service_cidrs;
mod settings;
mod simulation;
mod stateful_set;
mod subject;
mod taint_eviction;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod token_secrets;
mod volumes;
mod worker;

use raftsman_api::conditions;

pub use action::{Action, EventSpec, EventType, ObjectRef};
pub use autoscaler::{
    AdapterMetrics, ContainerUsage, MetricQuery, MetricResponses, MetricsApi, PodUsage, UsageSource, UsageTable,
    autoscaled_pods,
};
pub use controller::Controller;
pub use events::{EventCorrelator, EventRecorder, EventSource, record as record_event};
pub use executor::{Clock, ExecuteError, Executor, SystemClock, ViewSource};
pub use heartbeats::{HeartbeatTable, Heartbeats};
pub use ownership::controller_of;
pub use patch::{between as patch_between, diff as patch_difference, status as patch_status};
pub use plan::{Failure, Now, Plan};
pub use raftsman_api::propagation::Propagation;
pub use raftsman_state::Key;
pub use runner::{Limits, Runner};
pub use settings::{Settings, all};
pub use taint_eviction::tolerates;
pub use token_secrets::SignToken;
pub use volumes::matching_volumes;

/// A work queue item, usually the key of the object to reconcile.
pub type WorkKey = Key;
