//! The Kubernetes API server: the HTTPS frontend and the single write path.
//!
//! This crate has routing, discovery, authentication, authorization, admission, the verbs, watches, streaming
//! subresources, and [`write::Api`], through which requests, controllers, the scheduler and node streams all write. It
//! must not contain the semantics of kinds (`resources`) or controller logic. It reaches storage through the
//! [`raftsman_state::store::Store`] trait and must not depend on `store`, so that it builds without RocksDB.

pub mod admission;
mod aggregate;
mod allocator;
mod audit;
pub mod auth;
mod backup;
mod blocking;
mod bootstrap;
mod catalog;
mod config;
mod derived;
mod dialer;
mod fairness;
pub mod fuzzing;
mod http;
mod read;
mod shares;
mod stream;
mod usage;
pub mod webhook_client;
pub mod write;

pub use aggregate::{check_api_services, local_group_priority, purge_namespace, read_group};
pub use audit::{AuditError, Auditor};
pub use auth::policy::create_default_roles;
pub use backup::{BackupSource, ReadKeyError};
pub use bootstrap::{bootstrap, bootstrap_objects};
pub use catalog::local_group_versions;
pub use config::ApiConfig;
pub use dialer::{Destination, HttpWebhookClient, Io, RequestError, Trust};
pub use http::{ClientGuard, ConnectedClients, Operation, Operations, Server, ServerError, ServerTls, ServerTlsError};
pub use stream::{NodeAddress, NodeChannel, NodeClients, NodeTls, NodeTunnels, node_address};
pub use usage::{ContainerMeasurement, PodMeasurement, pod_usage};
