//! A CA for the tests of this crate and of the agent. [`crate::kubelet_api::fakes`] has a server and a client.
#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]
#![allow(clippy::new_without_default, reason = "no test needs a default")]

mod pki;

pub use pki::TestPki;
