//! The scheduler: assigns pods to nodes, like kube-scheduler.
//!
//! This crate holds the incrementally maintained index of nodes and pods, the plugins (one file or directory each), the
//! queue of pending pods, preemption, the configuration, and the driver that turns decisions into plans. It is pure: no
//! I/O or randomness, and only metrics read a clock. It never moves bound pods, except for preemption.

mod actions;
mod amounts;
mod batch;
mod config;
mod connected;
mod constraint;
mod cycle_state;
mod devices;
mod disk;
mod driver;
mod events;
mod extender;
mod index;
mod metrics;
mod parser;
mod plugins;
mod pod_info;
mod preemption;
mod queue;
mod reasons;
mod replicated;
mod scheduler;
mod term;
#[cfg(test)]
mod testing;
mod volume_supply;
mod volumes;

pub use amounts::Amounts;
pub use config::{Configuration, Extender, ExtenderTls};
pub use constraint::SpreadConstraint;
pub use driver::{SchedulerDriver, Standby};
pub use events::{ClusterEvent, ClusterEvents};
pub use extender::{
    ExtenderCall, ExtenderRequest, ExtenderResponse, ExtenderResults, NodeResults, NodeVictims, Victim,
};
pub use index::{Assumption, Index, IsConnected, NodeInfo};
pub use metrics::SchedulerMetrics;
pub use plugins::{NodeEvaluator, Plugin, PluginMask, PreFilterResult, Rejection};
pub use pod_info::{Placement, PodInfo, Requirements};
pub use preemption::Preemption;
pub use queue::SchedulingQueue;
pub use scheduler::{Decision, Scheduler};
pub use volumes::{VolumeClaimError, VolumeRequirements};
