//! Searches one host's logs, and merges the results of several.
//!
//! Every host registers `search::server(reader, masters_only)` with its gRPC server: `reader` is an `Arc<dyn LogReader>`,
//! and `masters_only` a tonic interceptor that rejects every caller except a current master. A master reaches its own
//! store through its peer port too.

pub mod api;
