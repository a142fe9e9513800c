//! Volumes through the crate's public interface: seeded simulations, single scenarios in the same simulated world, and
//! the real disk and transport.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod limits;
mod real;
mod scenarios;
mod simulation;
mod world;
