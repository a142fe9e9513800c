//! Fuzz targets for untrusted input. Each is a function of bytes that panics on a bug. libFuzzer calls them from
//! `chaos-tests/fuzz`, and the ordinary tests call them with seeded mutations. Each step of a target also asserts an
//! allocation limit, and [`run`] gives it a small stack.
//!
//! The API server's decoders are compiled into this crate from their source files. Depending on its crate would pull in
//! RocksDB, which takes a quarter of an hour to build for a fuzzer and parses no untrusted input.
#![allow(clippy::unwrap_used, reason = "targets report findings by panicking")]
#![allow(dead_code, unused_imports, reason = "only the decoding parts of the API server's files are used")]

mod auth;
mod bodies;
mod limits;
mod object;
mod parsers;
mod spdy;
mod tokens;
mod usage;

pub use auth::rbac;
pub use bodies::{cbor, json, patch, protobuf, yaml};
pub use limits::run;
pub use parsers::{cel, quantity, selector};
pub use spdy::spdy;
pub use tokens::token;
pub use usage::Usage;
