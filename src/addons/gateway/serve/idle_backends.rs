//! One worker's idle HTTP/1 connections to one endpoint.

use crate::serve::http1::Connection;
use crate::serve::slots::Slot;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// As many as a worker of ingress-nginx keeps for all endpoints.
const MAX_IDLE_CONNECTIONS: usize = 320;
/// A pod may close an idle connection just as a request is sent on it. A request that cannot be retried therefore only
/// reuses a connection that has been idle for less than this.
const NON_RETRYABLE_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// Servers close idle connections after 5 s or more.
const IDLE_TIMEOUT: Duration = Duration::from_secs(60);

/// Which idle connections a request may take.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reuse {
    /// The request can be retried, so it is harmless if the pod closes the connection at this moment.
    Any,
    /// Only one that the pod is unlikely to be closing.
    RecentOnly,
}

/// Most recently used last.
#[derive(Debug, Default)]
pub struct IdleBackends(Mutex<Vec<IdleConnection>>);

#[derive(Debug)]
struct IdleConnection {
    connection: Connection,
    since: Instant,
}

impl IdleBackends {
    /// Keeps the connection if there is room. `slot` is released when the connection leaves or closes.
    pub fn put(&self, connection: Connection, slot: Option<Slot>) {
        let mut connections = self.0.lock();
        if connections.len() >= MAX_IDLE_CONNECTIONS {
            connections.retain(|idle| !idle.connection.is_closed());
        }

        if connections.len() < MAX_IDLE_CONNECTIONS {
            connection.set_idle_slot(slot);
            connections.push(IdleConnection { connection, since: Instant::now() });
        }
    }

    pub fn take(&self, reuse: Reuse) -> Option<Connection> {
        let mut connections = self.0.lock();
        while connections.pop_if(|idle| idle.connection.is_closed()).is_some() {}

        let max_idle = match reuse {
            Reuse::Any => IDLE_TIMEOUT,
            Reuse::RecentOnly => NON_RETRYABLE_IDLE_TIMEOUT,
        };
        if let Some(idle) = connections.pop_if(|idle| idle.since.elapsed() <= max_idle) {
            idle.connection.set_idle_slot(None);
            return Some(idle.connection);
        }

        if reuse == Reuse::Any {
            // The other connections are older still.
            connections.clear();
        }
        None
    }

    pub fn clear(&self) {
        self.0.lock().clear();
    }
}
