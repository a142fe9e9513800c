//! Tests on real FUSE connections and loop devices. They require root.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test's helpers fail by panicking")]

mod kit;
mod lifecycle;
mod replicated;
mod restarts;
mod teardown;
mod writer;
