//! HTTPS: paths and queries into calls, objects into the form that the client asked for.

pub(crate) mod answer;
mod backup;
mod body;
mod browser;
mod components;
mod connected;
mod dashboard;
mod discovery;
mod drain;
mod eviction;
mod feeds;
mod follow;
mod front;
mod guests;
mod health;
mod intake;
mod metrics;
mod negotiate;
mod openapi;
mod operations;
mod panics;
mod params;
mod path;
mod render;
mod resources;
mod server;
mod slots;
mod store_status;
mod table;
mod tls;
mod turns;
mod verbs;
mod version;
mod watch;
mod writes;

pub(crate) use answer::Answer;
pub(crate) use body::{Body, BrokenOff, relayed, whole};
pub use connected::{Clients, Connected};
pub use discovery::own_versions;
pub(crate) use front::{Asked, Front};
pub use operations::{Operation, Operations};
pub(crate) use params::Params;
pub(crate) use path::{Path, parse};
pub use server::{Server, ServerError};
pub use tls::TlsPems;

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod audit_tests;
#[cfg(test)]
mod cbor_tests;
#[cfg(test)]
mod client;
#[cfg(test)]
mod custom_tests;
#[cfg(test)]
mod dashboard_tests;
#[cfg(test)]
mod drain_tests;
#[cfg(test)]
mod fairness_tests;
#[cfg(test)]
mod http_tests;
#[cfg(test)]
mod moving_tests;
#[cfg(test)]
mod node_tests;
#[cfg(test)]
mod operations_tests;
#[cfg(test)]
mod panics_tests;
#[cfg(test)]
mod policy_tests;
#[cfg(test)]
mod protobuf_tests;
#[cfg(test)]
mod running;
#[cfg(test)]
mod strangers_tests;
#[cfg(test)]
mod tls_tests;
#[cfg(test)]
mod watch_tests;
