//! One worker's idle HTTP/1 connections to one endpoint.
//!
//! A single task watches all of them, and closes those that the backend closes or writes to. A server that shuts down
//! gracefully may be waiting for that.

use crate::serve::http1::Connection;
use crate::serve::slots::Slot;
use parking_lot::Mutex;
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

const MAX_IDLE_CONNECTIONS: usize = 256;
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

#[derive(Debug, Default)]
pub struct IdleBackends(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// Most recently used last.
    connections: Vec<IdleConnection>,
    watcher: Watcher,
}

#[derive(Debug)]
struct IdleConnection {
    connection: Box<Connection>,
    since: Instant,
    _slot: Option<Slot>,
}

#[derive(Debug, Default)]
enum Watcher {
    #[default]
    Absent,
    /// Its first poll will check every connection.
    Spawned,
    Waiting(Waker),
}

impl IdleBackends {
    /// Keeps the connection if there is room. `slot` is released when the connection leaves.
    pub fn put(&self, mut connection: Box<Connection>, slot: Option<Slot>) {
        let mut state = self.0.lock();
        if state.connections.len() >= MAX_IDLE_CONNECTIONS {
            return;
        }

        match &state.watcher {
            Watcher::Absent => {
                let watched = Arc::downgrade(&self.0);
                tokio::spawn(std::future::poll_fn(move |context| poll_watcher(&watched, context)));
                state.watcher = Watcher::Spawned;
            }
            Watcher::Spawned => {}
            Watcher::Waiting(waker) => {
                if !connection.is_usable(&mut Context::from_waker(waker)) {
                    return;
                }
            }
        }
        state.connections.push(IdleConnection { connection, since: Instant::now(), _slot: slot });
    }

    pub fn take(&self, reuse: Reuse) -> Option<Box<Connection>> {
        let mut state = self.0.lock();
        let max_idle = match reuse {
            Reuse::Any => IDLE_TIMEOUT,
            Reuse::RecentOnly => NON_RETRYABLE_IDLE_TIMEOUT,
        };

        if state.connections.last()?.since.elapsed() <= max_idle {
            return state.connections.pop().map(|idle| idle.connection);
        }

        if reuse == Reuse::Any {
            // The other connections are older still.
            state.connections.clear();
        }
        None
    }

    pub fn clear(&self) {
        self.0.lock().connections.clear();
    }
}

/// Completes when the endpoint is gone.
fn poll_watcher(state: &Weak<Mutex<State>>, context: &mut Context<'_>) -> Poll<()> {
    let Some(state) = state.upgrade() else { return Poll::Ready(()) };
    let mut state = state.lock();

    state.connections.retain_mut(|idle| idle.connection.is_usable(context));
    state.watcher = Watcher::Waiting(context.waker().clone());
    Poll::Pending
}

impl Drop for State {
    fn drop(&mut self) {
        if let Watcher::Waiting(waker) = &self.watcher {
            waker.wake_by_ref();
        }
    }
}
