//! Readiness, liveness and startup probes.

mod check;
mod dial;
mod error;
mod grpc;
mod http;
mod state;
mod target;
#[cfg(test)]
mod tests;
mod worker;

pub use check::{HookOutcome, run_hook};
pub use error::DownloadError;
pub use http::download;
pub use state::{Health, ProbeKind, ProbeResult, ProbeSettings, ResultCounter};
pub use target::{ProbeTarget, resolve_probe_target, resolve_target};
pub use worker::{ProbeEvent, ProbeTasks, Prober};
