//! Records metrics and the access log exactly once per request, however it ends.

use crate::serve::access_log::{AccessLogger, RequestRecord, ResponseRecord};
use crate::serve::client::Client;
use crate::serve::policy::ConnectionPermit;
use crate::serve::routing::{ActiveRoute, RoutingState};
use crate::serve::slots::Slot;
use crate::serve::worker::Worker;
use bytes::Bytes;
use http::StatusCode;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;

/// Collects a request's outcome and records it on drop.
#[derive(Debug)]
pub struct RequestGuard {
    worker: Arc<Worker>,
    client: Arc<Client>,
    record: Option<RequestRecord>,
    started: Instant,
    route: Arc<ActiveRoute>,
    /// Counts the request against its tenant's share.
    slot: Option<Arc<Slot>>,
    pub status: StatusCode,
    /// Response body bytes sent so far.
    pub bytes: u64,
    /// The endpoint that responded.
    pub pod: Option<SocketAddr>,
    /// Counts the request against the route's connection limit.
    pub permit: Option<ConnectionPermit>,
}

impl RequestGuard {
    pub fn new(
        worker: &Arc<Worker>,
        routing: &Arc<RoutingState>,
        client: &Arc<Client>,
        record: Option<RequestRecord>,
    ) -> Self {
        let started = Instant::now();
        client.request_started(worker.shared.clock.at(started));

        Self {
            worker: Arc::clone(worker),
            client: Arc::clone(client),
            record,
            started,
            route: Arc::clone(routing.route(None)),
            slot: None,
            // nginx's code for a client that disconnects before the response.
            status: StatusCode::from_u16(499).unwrap_or(StatusCode::BAD_REQUEST),
            bytes: 0,
            pod: None,
            permit: None,
        }
    }

    /// Attributes the request to its route. Fails with the text of the response if the namespace is at a limit.
    pub fn admit(&mut self, active: &Arc<ActiveRoute>, tenant_slots: usize) -> Result<(), &'static str> {
        self.route = Arc::clone(active);
        if active.is_over_limit {
            return Err("the route's namespace exceeds its share of the gateway's memory: see its Events");
        }

        if active.is_tenant {
            let slot = self.worker.shared.tenant_slots.acquire(active.route.namespace(), tenant_slots);
            self.slot = Some(slot.map(Arc::new).ok_or("the route's namespace has too many requests in flight")?);
        }
        Ok(())
    }

    /// Keeps a tenant's request counted for as long as this part of its response waits in a send buffer.
    pub fn count_until_sent(&self, data: Bytes) -> Bytes {
        match &self.slot {
            Some(slot) => Bytes::from_owner(CountedBytes { data, _slot: Arc::clone(slot) }),
            None => data,
        }
    }
}

struct CountedBytes {
    data: Bytes,
    _slot: Arc<Slot>,
}

impl AsRef<[u8]> for CountedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.data
    }
}

impl Drop for RequestGuard {
    fn drop(&mut self) {
        let now = Instant::now();
        self.client.request_finished(self.worker.shared.clock.at(now));

        let duration = now.saturating_duration_since(self.started);
        let ActiveRoute { route, stats, .. } = &*self.route;
        let name = if route.name.is_empty() { "-" } else { route.name.as_str() };
        stats.record(self.status, duration, self.bytes);

        let Some(record) = &self.record else { return };
        let end = ResponseRecord { status: self.status, bytes: self.bytes, duration, route: name, pod: self.pod };
        if self.worker.log().add(self.worker.index, record, &end) {
            let worker = Arc::clone(&self.worker);
            // No runtime means that the process is exiting, which flushes the log.
            if let Ok(runtime) = tokio::runtime::Handle::try_current() {
                runtime.spawn(async move {
                    tokio::time::sleep(AccessLogger::FLUSH_INTERVAL).await;
                    worker.log().flush(worker.index);
                });
            }
        }
    }
}
