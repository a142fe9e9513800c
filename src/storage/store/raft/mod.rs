//! The openraft integration: types, state machine and configuration.

pub(crate) mod config;
mod machine;
mod runtime;
pub(crate) mod types;
mod watermark;

pub(crate) use machine::{Published, StateMachine};
pub(crate) use runtime::StoreRuntime;
pub(crate) use watermark::Watermark;
