//! Renders a run as a self-contained HTML page and as a terminal summary. Pure: turns a record and its check results
//! into text.

mod chart;
mod diagnostics;
mod endurance;
mod html;
mod junit;
mod log_links;
mod model;
mod outages;
mod overall;
mod recovery;
mod saved;
mod terminal;

pub use diagnostics::{failed_requests_log, pod_states_log};
pub use endurance::{EnduranceReport, RoundResult};
pub use html::page;
pub use junit::junit;
pub use model::{ReportModel, RequestCounts, SecondStats};
pub use outages::{Cause, Outage, Phase};
pub use overall::overall;
pub use recovery::{Recovery, recoveries};
pub use saved::{RECORD_FILE, SavedCheck, SavedRequests, SavedRun, SavedTimes};
pub use terminal::summary;
