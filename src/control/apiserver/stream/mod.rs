//! Streaming subresources of pods (log, exec, attach, portforward, proxy): relays between a client and the pod's node
//! agent (gRPC, mutual TLS).

mod channels;
mod detach;
mod events;
mod exec;
mod exec_spdy;
mod fault;
mod host_report;
mod location;
mod log_search;
mod logs;
mod node_channel;
mod node_connector;
mod nodes;
mod portforward;
mod portforward_websocket;
mod proxy;
pub(crate) mod spdy;
mod tunnel;
mod websocket;

pub(crate) use events::EventSocket;
pub(crate) use exec::connect;
pub(crate) use fault::fault;
pub use location::address as node_address;
pub(crate) use logs::logs;
pub use node_channel::NodeChannel;
pub use node_connector::{NodeAddress, NodeTunnels};
pub use nodes::{NodeClients, NodeTls};
pub(crate) use proxy::{Proxied, node_proxy, proxy};
pub(crate) use websocket::is_websocket_upgrade;
