//! Benchmark reports, as tables and as JSON.

mod goals;
mod machine;
mod rows;
mod table;

pub(crate) use goals::{DEFAULT_GOALS, Goal, GoalResult};
pub(crate) use machine::Machine;
pub(crate) use rows::{Ratios, Report, Restart, Row, Workload, medians, ratios};
pub(crate) use table::{comparison, print, rows_table, table};
