//! Integration tests against the real kernel and file system. Require root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod fence;
mod images;
mod kit;
mod pods;
mod volume_fence;
