//! Cluster logs: the output of containers, Kubernetes Events and the hosts' own logs, kept after their source is gone.
//!
//! ```text
//! log files, Events, tracing -> collect -> store -> replicate -> a master's store
//!                                            |-> search (every host; a master merges the results)
//!                                            '-> ship (the origin only) -> OpenSearch, OTLP, syslog
//! ```
//!
//! Nothing here passes through Raft, blocks a container or decides who may read a log: the API server authorizes.

pub mod collect;
pub mod host;
pub mod line;
pub mod model;
pub mod replicate;
pub mod search;
pub mod ship;
pub mod store;
