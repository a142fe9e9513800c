//! `raftsman logs`: prints the logs of a pod, of the pods of a workload or selector, or searches the whole cluster.
//! `-f` fails over between masters.

mod command;
mod follow;
mod pod_watch;
mod resume;
mod search;

pub use command::{LogsOptions, run};

#[cfg(test)]
mod tests;
