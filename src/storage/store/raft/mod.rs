//! The openraft integration: types, state machine and configuration.

pub(crate) mod config;
mod machine;
pub(crate) mod types;
mod watermark;

pub(crate) use machine::{Published, StateMachine};
pub(crate) use watermark::Watermark;
