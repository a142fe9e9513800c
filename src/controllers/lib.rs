//! Controllers: what makes the cluster become what its objects say.
//!
//! What lives here: one file or folder a controller, each a pure [`Controller::plan`] over a `View`; plans and actions as
//! plain data; the [`Runner`] that executes plans on the leader. What must not: I/O of any kind (the runner works through
//! [`Executor`], [`Views`] and [`Clock`]), clocks or randomness in planners, and the scheduler, which has its own room.

mod action;
mod aggregation;
mod autoscaler;
mod bootstrap_tokens;
mod cluster_roles;
mod controller;
mod cron_job;
mod daemon_set;
mod definitions;
mod deployment;
mod devices;
mod disruption;
mod endpoints;
mod event_ttl;
mod events;
mod executor;
pub mod fencing;
mod fencing_witnesses;
mod first_objects;
mod flow_control;
mod garbage;
mod hands;
mod heartbeats;
mod history;
mod ingress_class;
mod job;
mod job_ttl;
mod lane;
mod load_balancer;
mod namespace;
mod node_ipam;
mod node_leases;
mod node_lifecycle;
pub mod objects;
mod ownership;
pub mod panics;
mod patch;
mod plan;
mod pod_gc;
pub mod pods;
mod policy_types;
mod queue;
mod replicas;
mod resource_quota;
mod rights;
mod root_ca;
mod runner;
mod scale;
mod selected;
mod selector;
mod service_accounts;
mod service_cidrs;
mod settings;
mod share;
mod simulation;
mod stateful_set;
mod subject;
mod taint_eviction;
mod tally;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod token_secrets;
mod volumes;

use raftsman_api::conditions;

pub use action::{Action, EventType, Note, ObjectRef};
pub use autoscaler::{
    ContainerUse, MetricAnswers, MetricQuery, MetricsApi, PodUse, Readings, UsageTable, Usages, autoscaled,
};
pub use controller::Controller;
pub use events::{Correlator as EventCorrelator, Scribe, Source as EventSource, record as record_event};
pub use executor::{Clock, ExecuteError, Executor, SystemClock, Views};
pub use heartbeats::{HeartbeatTable, Heartbeats};
pub use ownership::controller_of;
pub use patch::{between as patch_between, difference as patch_difference, status as patch_status};
pub use plan::{Failure, Now, Plan};
pub use raftsman_api::propagation::Propagation;
pub use raftsman_state::Key;
pub use runner::{Limits, Runner};
pub use settings::{Settings, all};
pub use taint_eviction::tolerates;
pub use token_secrets::SignToken;
pub use volumes::volumes_that_fit;

/// What a queue holds: mostly the key of the object to reconcile.
pub type WorkKey = Key;
