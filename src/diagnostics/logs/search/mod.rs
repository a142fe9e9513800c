//! Searches one host's logs, and merges the results of several.
//!
//! A search has two phases. The master first asks every host which records it holds of the selected streams. It then
//! authorizes each stream and assigns every record to exactly one holder, so the results need no deduplication, and
//! another holder can take over from one that fails. Following repeats the second phase whenever a host lists new records.
//!
//! ```text
//! HTTP (api, query) -> coordinator -> catalog (who reads what) -> merge <- service <- scan <- window <- lines, matcher
//!                                                                   '---- archive (OpenSearch)
//! ```
//!
//! A master reaches its own store through its peer port, like any other.

pub mod api;
mod archive;
mod catalog;
mod coordinator;
mod counts;
mod field_filter;
mod host;
mod lines;
mod listing;
mod matcher;
mod merge;
mod names;
mod order;
mod output;
mod prefilter;
mod query;
mod ranges;
mod scan;
mod service;
#[cfg(test)]
mod tests;
mod window;

pub use archive::Archive;
pub use coordinator::{Access, Coordinator, SearchError};
pub use host::{Host, HostDirectory, LogHost, Messages};
pub use names::{controller_kind, is_pod_pattern};
pub use query::{Instance, Query, QueryError};
pub use service::{LogSearchService, server};
