//! Runtime abstraction for time, tasks, threads and randomness. A real master uses Tokio and the operating system. A
//! simulation ([`Executor`]) uses a clock per member, seeded random numbers, and tasks that are frozen or killed with
//! their member.
//!
//! No other code in this crate calls `tokio::spawn`, `tokio::time`, `spawn_blocking`, `std::thread` or a `std` clock,
//! and every `select!` is `biased`. So a simulation of the real code depends only on its seed.

mod context;
mod executor;
mod join;
mod pipeline;
mod random;
mod runner;
mod scoped;
mod suspended;
mod time;

pub(crate) use context::Context;
use context::current;
pub use executor::Stuck;
pub(crate) use executor::{Executor, current_executor};
pub(crate) use join::{AbortHandle, JoinError, JoinHandle};
pub(crate) use pipeline::{in_parallel, pipeline};
pub(crate) use random::{MemberRng, random};
pub(crate) use runner::{Runner, Worker, blocking, spawn, spawn_global, spawn_in, step, thread_sleep};
pub(crate) use suspended::suspended_time;
pub(crate) use time::{
    Elapsed, Instant, Sleep, Timeout, sleep, sleep_until, timeout, timeout_at, true_time, unix_time,
};
