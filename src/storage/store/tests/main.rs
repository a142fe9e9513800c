//! Integration tests of complete members: in one process over loopback with mutual TLS, killed in child processes, and
//! on damaged, full and read-only disks. They share one binary to save link time. Unit tests are beside the code.
#![allow(missing_docs, clippy::unwrap_used, clippy::expect_used, clippy::panic)]

mod backup;
mod cluster;
mod crash;
mod damage;
mod encryption;
mod faults;
mod harness;
mod levels;
mod membership;
mod metrics;
mod peers_file;
mod reclaim;
mod second_history;
mod simulated;
