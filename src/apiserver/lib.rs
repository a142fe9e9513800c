//! The HTTPS front and the one write path.
//!
//! What lives here: routing, discovery, authentication, authorization, admission, the verbs, watches, streaming
//! subresources, and [`write::Api`], which requests, controllers, the scheduler and node streams all write through. What
//! must not: what a kind means (that is `raftsman_api`), how a transaction is replicated (`raftsman_store`), and any
//! decision of a controller.

pub mod admission;
mod aggregate;
mod audit;
pub mod auth;
mod backup;
mod bootstrap;
#[cfg(test)]
mod cache_tests;
mod cbor;
mod config;
mod fairness;
mod http;
mod kept;
mod kinds;
pub mod outside;
mod protobuf;
mod reach;
mod read;
mod stream;
mod unique;
mod usage;
pub mod write;

pub use aggregate::{answering, purge_namespace, read_group};
pub use audit::Auditor;
pub use auth::policy::make_default_roles;
pub use backup::BackupSource;
pub use bootstrap::{bootstrap, first_objects};
pub use config::ApiConfig;
pub use http::{Clients, Connected, Operation, Operations, Server, ServerError, TlsPems, own_versions};
pub use reach::{Destination, Trust, Webhooks};
pub use stream::{NodeClients, NodeTls};
pub use usage::{Measured, usage_of};
