//! Pod tests against the real kernel. Require root.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, missing_docs, reason = "a test fails by panicking")]

#[path = "../kit/mod.rs"]
mod kit;

mod bench;
mod common;
mod isolation;
mod lifecycle;
mod netns;
mod output;
mod release;
mod rootfs;
mod seccomp;
mod shared_pid;
mod shutdown;
mod streams;
mod survival;
mod unified;
mod usage;
mod userns;
