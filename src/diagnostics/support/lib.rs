//! A host's part of a support bundle. Secrets are removed here, before anything leaves the host that has them.
//!
//! Structured data passes an allowlist, so a field that is added later is redacted until someone lists it. Free text can
//! only be searched for what looks like a secret.

mod allowlist;
mod config;
mod logs;
mod report;
mod scrub;

pub use allowlist::Allowlist;
pub use logs::LogSource;
pub use report::{HostReport, MAX_REPORT_BYTES, ReportService};
pub use scrub::Scrubber;

/// Stands in for a value that was removed.
pub const REDACTED: &str = "<redacted>";
