//! Tests of the path to another node.

use std::net::SocketAddr;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PathTest {
    /// A TCP connection is accepted.
    Accepts(SocketAddr),
    /// A TCP connection is accepted or refused.
    Responds(SocketAddr),
    /// This host has a route other than a blackhole. Sends nothing.
    HasRoute(SocketAddr),
}
