//! An in-memory fake of the container runtime, for the tests of this crate and of those that depend on it.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]
#![allow(clippy::new_without_default, reason = "no test needs a default")]

mod counters;
mod holds;
mod pods;

pub use holds::hold_claims;
pub use pods::FakePods;
