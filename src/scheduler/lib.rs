//! The scheduler: which node runs which pod.
//!
//! What lives here: an index of nodes and pods kept from changes, the rules (one file or folder each), the queue of pending
//! pods, preemption, the configuration of all that, and the driver that turns decisions into plans. Everything is pure. What must
//! not: I/O, clocks, randomness, and anything that moves pods which have a node already, but for those that make room for more
//! important ones.

mod actions;
mod amounts;
mod config;
mod constraint;
mod demand;
mod devices;
mod disk;
mod driver;
#[cfg(test)]
mod extremes_tests;
mod index;
mod news;
mod opinions;
mod panel;
mod pending;
mod preemption;
mod reasons;
#[cfg(test)]
mod reservation_tests;
mod row;
mod rules;
mod scheduler;
mod supply;
mod term;
#[cfg(test)]
mod testing;
mod volumes;

pub use amounts::Amounts;
pub use config::{Configuration, Extender, ExtenderTls};
pub use constraint::Constraint;
pub use demand::{Choice, Demand};
pub use driver::SchedulerDriver;
pub use index::{Index, NodeInfo};
pub use news::{AllNews, News};
pub use opinions::{Answer, Ask, Clearing, Opinions, Question, Said, Victim};
pub use pending::Pending;
pub use preemption::Preemption;
pub use rules::{Judge, Prepared, Refusal, Rule, RuleSet};
pub use scheduler::{Decision, Scheduler};
pub use volumes::VolumeDemand;
