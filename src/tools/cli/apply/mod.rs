//! `raftsman apply`: creates or updates objects by a three-way merge with the last applied configuration.

mod command;
mod conflict;
mod merge;

pub use command::{ApplyOptions, Outcome, apply_text, run};
pub(crate) use command::{namespace_of, with_last_applied};
pub use merge::{LAST_APPLIED, three_way};

#[cfg(test)]
mod tests;
