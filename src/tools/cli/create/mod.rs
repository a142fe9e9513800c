//! `raftsman create`: creates objects from manifests or from flags.

mod command;
mod data;
mod edit;
mod generator;
mod hash;
mod priority;
mod secret;
mod service;
#[cfg(test)]
mod tests;
mod workload;

pub use command::{CreateOptions, run};
