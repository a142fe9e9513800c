//! A member's Prometheus metrics and their text encoding.
//!
//! Names follow <https://prometheus.io/docs/practices/naming/>: seconds and bytes as units, `_total` for counters.

mod histogram;
mod registry;
mod text;

pub(crate) use histogram::Histogram;
pub(crate) use registry::{Metrics, QUEUES, Queue};
pub(crate) use text::TextEncoder;
