//! What a stranger can send, each as a function of bytes that panics when something is wrong. libFuzzer calls them from
//! `chaos-tests/fuzz`, and the ordinary tests with seeded mutations.
//! Each step of a target also asserts a limit on what it allocates, and [`run`] gives it a small stack.
//!
//! The API server's own readers are compiled into this crate from their files: its crate would bring RocksDB along, which takes a
//! quarter of an hour to build for a fuzzer and reads nothing of a stranger's.
#![allow(clippy::unwrap_used, reason = "a panic is how a target tells what it found")]
#![allow(dead_code, unused_imports, reason = "of the API server's files only what reads is used")]

mod auth;
mod bodies;
#[path = "../../../src/apiserver/cbor/mod.rs"]
mod cbor;
mod limits;
mod object;
#[path = "../../../src/apiserver/protobuf/mod.rs"]
mod protobuf;
mod spdy;
mod texts;
mod tokens;
mod usage;

pub use auth::rbac;
pub use bodies::{cbor, json, patch, protobuf, yaml};
pub use limits::run;
pub use spdy::spdy;
pub use texts::{cel, quantity, selector};
pub use tokens::token;
pub use usage::Usage;
