//! `raftsman logs`: prints the logs of a pod, of the pods of a workload or selector, or searches the whole cluster.
//! `-f` fails over between masters.
//!
//! A master searches the retained logs (`retained`). Without a filter on lines or time, or where a host keeps no logs,
//! `search` reads the log of each existing pod instead.

mod command;
mod escaping;
mod event_line;
mod follow;
mod options;
mod pod_watch;
mod preflight;
mod printer;
mod resume;
mod retained;
mod search;
mod workload;

pub use command::run;
pub use options::LogsOptions;

#[cfg(test)]
mod tests;
