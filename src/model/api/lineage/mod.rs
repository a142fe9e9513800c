//! Decides whose state a host holds, and what follows if it is not the expected one.
//!
//! Keys and the cluster ID do not tell: a master that is installed again from its issued directory has both. All
//! decisions here are pure. The store, the node streams, the agent and `raftsman serve` observe and execute.

pub mod boot;
pub mod data_dir;
pub mod history;
pub mod volume;

#[cfg(test)]
mod tests;
