//! The node's resolver: cluster names from the services, everything else from upstream. It is a process of its own.

mod answer;
mod cache;
mod exchange;
mod figures;
mod launch;
mod outside;
pub mod process;
mod protocol;
mod resolver;
mod server;
mod slots;
mod stranger;
mod table;
mod upstream;
mod wire;

pub use launch::{ResolverProgram, end};
pub use resolver::{PORT, Resolver};

#[cfg(test)]
mod answer_tests;
