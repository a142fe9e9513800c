//! Runtime abstraction for time, tasks, threads and randomness. A real process uses Tokio and the operating system. A
//! simulation ([`Executor`]) uses a clock per member, seeded random numbers, and tasks that are frozen or killed with
//! their member.
//!
//! No code that builds on it calls `tokio::spawn`, `tokio::time`, `spawn_blocking`, `std::thread` or a `std` clock,
//! and every `select!` is `biased`. So a simulation of the real code depends only on its seed.

mod adapter;
mod context;
mod executor;
mod join;
mod pipeline;
mod random;
mod runner;
mod scoped;
mod suspended;
mod time;

pub use adapter::RaftRuntime;
pub use context::Context;
use context::current;
pub use executor::Stuck;
pub use executor::{Executor, current_executor};
pub use join::{AbortHandle, JoinError, JoinHandle};
pub use pipeline::{in_parallel, pipeline};
pub use random::{MemberRng, random};
pub use runner::{Runner, TaskThread, Worker, blocking, spawn, spawn_global, spawn_in, step, thread_sleep};
pub use suspended::suspended_time;
pub use time::{Elapsed, Instant, Sleep, Timeout, sleep, sleep_until, timeout, timeout_at, true_time, unix_time};
