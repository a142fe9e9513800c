//! Ways from a master to what runs in the cluster: a port of a pod, through the pod's own node, since masters need not be part of the
//! pods' network.

mod client;
mod fetch;
mod https;
mod pipe;
mod place;
mod tls;

pub use client::Webhooks;
pub(crate) use fetch::get;
pub use https::Destination;
pub(crate) use pipe::open;
pub(crate) use place::{Named, Place};
pub use tls::Trust;
pub(crate) use tls::{Io, wrap};
