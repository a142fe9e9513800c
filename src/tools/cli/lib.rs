//! Client commands: get, apply, create, describe, delete, logs, exec, scale, backup, and PKI for hosts.
//!
//! Contains the kubectl-compatible verbs, the commands that administer a cluster, and the initial PKI of a cluster.
//! Kubeconfig handling, failover between masters and output formats belong in `client`, commands that only work on the
//! cluster's own machine in `local`, and rules about objects in `resources`.

pub mod access;
pub mod apply;
pub mod backup;
pub mod check;
mod command;
pub mod completion;
pub mod confirm;
pub mod create;
pub mod data_dir;
pub mod delete;
pub mod describe;
pub mod encryption;
pub mod exec;
pub mod federation;
pub mod flags;
pub mod frozen;
pub mod get;
pub mod help;
pub mod images;
pub mod join;
pub mod kubectl;
pub mod logs;
pub mod machine;
pub mod manifest;
pub mod masters;
pub mod members;
pub mod orphans;
pub mod pki;
pub mod placement;
pub mod pods;
pub mod raw;
pub mod resources;
pub mod scale;
pub mod simulate;
pub mod status;
pub mod support;
pub mod top;
pub mod version;
pub mod volume;

pub use command::{Command, CompletionOptions, run};
