//! `raftsman logs`: prints the logs of a pod, of the pods of a workload or selector, or searches the whole cluster.
//! `-f` fails over between masters.
//!
//! A master searches the retained logs (`retained`). Where it cannot, because a host is older or the cluster keeps no
//! logs, `search` reads the log of each existing pod.

mod command;
mod follow;
mod pod_watch;
mod printer;
mod resume;
mod retained;
mod search;

pub use command::{LogsOptions, run};

#[cfg(test)]
mod tests;
