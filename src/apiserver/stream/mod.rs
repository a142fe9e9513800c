//! Streaming parts of pods: a client on one side, the pod's node (gRPC, mutual TLS) on the other.

mod channelled;
mod channels;
mod commands;
mod detach;
mod events;
mod exec;
mod forward;
mod logs;
mod node_channel;
mod nodes;
mod place;
mod proxy;
mod socket;
mod spdy;
mod tunnel;

pub(crate) use events::EventSocket;
pub(crate) use exec::connect;
pub(crate) use logs::logs;
pub use nodes::{NodeClients, NodeTls};
pub(crate) use place::address as node_address;
pub(crate) use proxy::{Proxied, admit_proxy, proxy};
pub(crate) use socket::is_asked_for;
