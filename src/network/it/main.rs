//! The data plane for real: hosts and pods are network namespaces on a bridge. Needs root.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod backends;
mod balanced;
mod families;
mod firewall;
mod host_ports;
mod isolation;
mod lab;
mod life;
mod names;
mod policies;
mod reach;
mod repair;
mod resolving;
mod sctp;
mod stub_resolver;
mod traffic;
mod updates;
mod vip;
