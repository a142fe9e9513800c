//! Node-local DNS resolver. Serves cluster names from the Services and forwards all other queries upstream. Runs as a
//! separate process.

mod cache;
mod caches;
mod exchange;
mod forwarder;
mod launch;
mod lookup;
mod metrics;
pub mod port_mapping;
pub mod process;
mod protocol;
mod resolver;
mod server;
mod slots;
mod table;
pub mod table_owner;
#[cfg(test)]
mod tests;
mod upstream;
mod wire;

pub use launch::{ResolverLauncher, stop};
pub use resolver::{Binding, PORT, Resolver};
