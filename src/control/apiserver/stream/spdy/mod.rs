//! A SPDY/3.1 server, limited to what Kubernetes clients use: multiplexed streams on one connection. kubectl uses it
//! for port forwarding, directly or inside a WebSocket, and older clients use it for exec. The protocol is otherwise
//! obsolete, so no crate implements a server.

mod dictionary;
pub(crate) mod frame;
pub(crate) mod headers;
mod session;
#[cfg(test)]
mod tests;

pub(super) use session::{Failure, SpdyConnection, SpdyStream, StreamWriter, open};
