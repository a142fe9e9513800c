//! The cluster's one list of problems, which `raftsman status`, the dashboard, metrics and alerts all show.
//!
//! Every master computes the list, so that it is there when the leader or the quorum is not. The pure `rules` judge one
//! object each, or the masters' reports. The `tracker` applies them to the objects that change. The [`ProblemMonitor`]
//! joins both into a `snapshot`, and filters that for each user. `alerts` tells the configured receivers.
//!
//! To add a problem, write a rule. A leader task that finds one by I/O reports it with
//! [`raftsman_master_base::LeaderStatus::set_problems`].

mod alerts;
mod monitor;
mod rules;
mod snapshot;
mod survey;
#[cfg(test)]
mod tests;
mod tracker;

pub use monitor::ProblemMonitor;
pub use survey::{MasterSurveyor, Survey, Surveyor};
