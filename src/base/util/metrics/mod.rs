//! Prometheus metrics on `prometheus-client`, served in the text format 0.0.4.
//!
//! A component keeps a [`Registry`] and declares each metric with the name under which it is served:
//!
//! ```text
//! let mut registry = Registry::default();
//! let restarts = registry.counter("restarts_total", "Number of restarts.");
//! let requests = registry.counter_family("requests_total", "Number of requests.", ["verb", "code"]);
//! restarts.inc();
//! requests.get(("GET", 200)).inc();
//! let text = registry.encode();
//! ```
//!
//! For values that are read from other state, fill a new registry on each scrape with the `const_*` methods.
//! The texts of several registries can be concatenated.

mod family;
mod histogram;
mod process;
mod registry;
#[cfg(test)]
mod tests;

pub use family::{Family, LabelValues};
pub use histogram::{Histogram, HistogramSnapshot};
pub use process::process_metrics;
pub use prometheus_client::metrics::counter::Counter;
pub use prometheus_client::metrics::gauge::Gauge;
pub use registry::{GaugeValue, Registry};
