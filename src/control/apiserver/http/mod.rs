//! The HTTPS layer: routes paths and queries to API calls, and encodes objects in the format that the client requested.

mod backup;
mod body;
mod browser;
mod chunk_queue;
pub(crate) mod components;
mod connected;
mod connection;
mod connection_limit;
mod dashboard;
mod discovery;
mod drain;
pub(crate) mod etag;
mod event_cache;
mod eviction;
mod feeds;
mod handler;
mod health;
mod list_body;
mod log_access;
mod log_names;
mod logs;
mod metrics;
mod negotiate;
mod openapi;
mod operation_watch;
mod operations;
mod options;
mod panics;
mod params;
mod path;
mod render;
mod request_body;
mod request_memory;
mod resources;
pub(crate) mod response;
mod revocation;
mod scale;
mod server;
mod slow_body;
mod store_status;
mod subscribers;
mod summary;
mod table;
mod tls;
mod verbs;
mod version;
mod watch;
mod writes;

pub(crate) use body::{Body, BodyAborted, buffered, relayed};
pub use connected::{ClientGuard, ConnectedClients};
pub(crate) use connection::{MAX_HEADER_BYTES, MAX_HEADER_FIELDS};
pub(crate) use handler::{Handler, RequestContext};
pub(crate) use logs::searched_resource;
pub(crate) use metrics::Metrics;
pub use operations::{Operation, Operations};
pub(crate) use params::Params;
pub(crate) use path::{Path, parse};
pub(crate) use response::HttpResponse;
pub(crate) use revocation::UpgradeHandle;
pub use server::{Server, ServerError};
pub use tls::{ServerTls, ServerTlsError};

#[cfg(test)]
mod client;
#[cfg(test)]
mod test_server;

#[cfg(test)]
mod tests;
