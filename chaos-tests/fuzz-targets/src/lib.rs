//! Fuzz targets for untrusted input. Each is a function of bytes that panics on a bug. libFuzzer calls them from
//! `chaos-tests/fuzz`, and the ordinary tests call them with seeded mutations. Each step of a target also asserts an
//! allocation limit, and [`run`] gives it a small stack.
#![allow(clippy::unwrap_used, reason = "targets report findings by panicking")]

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
