//! Data plane integration tests: hosts and pods are network namespaces on a bridge. Needs root.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod backends;
mod cluster_dns;
mod connectivity;
mod dns_availability;
mod dual_stack;
mod federation;
mod firewall;
mod guard;
mod host_ports;
mod lab;
mod lifecycle;
mod load_balancer;
mod network_policy;
mod peer_updates;
mod repair;
mod sctp;
mod service_cidrs;
mod stub_resolver;
mod traffic;
mod traffic_policy;
mod updates;
mod vip;
