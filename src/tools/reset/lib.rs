//! `raftsman reset`: removes a host's pods, mounts, network state and data from its machine.
//!
//! Any configured directory may also hold files of others, so only entries that raftsman is known to create are
//! deleted; the rest is reported as kept. The configuration is deleted last, and only if all else succeeded, so the
//! command can be repeated. Killing cgroups and unmounting are shared with `raftsman down` (`cli::machine`).

mod command;
mod files;
mod host;
mod mounts;
mod pods;
mod processes;
mod service;
#[cfg(test)]
mod testing;

pub use command::{ResetOptions, run};
