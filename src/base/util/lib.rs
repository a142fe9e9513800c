//! Small helpers that several crates share and that know nothing of Kubernetes: atomic file writes, TLS and HTTP
//! clients, the choice of a proxy, JSON as Go reads it, the metrics registry, log output, error chains, the panic
//! guard, connection slots, a fair queue, locks by key, write coalescing, relays between connections, a seeded random
//! number generator, task spawning and the binary's version.

pub mod atomic_file;
pub mod coalesce;
pub mod connection_slots;
pub mod error;
pub mod fair_queue;
pub mod go_json;
pub mod http1;
pub mod keyed_locks;
pub mod log_file;
pub mod log_writer;
pub mod metrics;
pub mod panic_guard;
pub mod proxy;
pub mod relay;
pub mod splitmix;
pub mod task;
pub mod tls;
pub mod version;
