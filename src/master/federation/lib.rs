//! Federation on a master: the routes below `/raftsman/v1/federation`, and the leader's tasks.
//!
//! The decisions are in `raftsman_federation`; this crate does the I/O.

mod client;
mod hub;
mod link;
mod liveness;
mod member;
mod metrics;
mod mirror;
mod objects;
mod operations;
mod session;
#[cfg(test)]
mod tests;

use objects::Objects;
use parking_lot::Mutex;
use raftsman_apiserver::write::Api;
use raftsman_config::HostConfig;
use raftsman_federation::membership::Registration;
use raftsman_master_base::LeaderStatus;
use raftsman_pki::HostCredentials;
use raftsman_state::store::Members;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::watch;
use tokio::time::Instant;

pub struct Federation {
    /// For requests, which any master serves. Leader tasks fence their writes by their term.
    objects: Objects,
    registration: Registration,
    api_port: u16,
    credentials: HostCredentials,
    members: watch::Receiver<Arc<Members>>,
    status: Arc<LeaderStatus>,
    /// On the hub's leader: each member's last heartbeat.
    heartbeats: Mutex<BTreeMap<String, Instant>>,
}

impl Federation {
    pub fn new(
        api: Arc<Api>,
        config: &HostConfig,
        credentials: HostCredentials,
        members: watch::Receiver<Arc<Members>>,
        status: Arc<LeaderStatus>,
    ) -> Self {
        let registration = Registration {
            cluster_id: config.cluster_id.clone(),
            pod_cidrs: config.network.pod_cidr.iter().copied().collect(),
            service_cidrs: config.network.service_cidr.iter().copied().collect(),
        };
        let objects = Objects::new(api, None);
        let api_port = config.ports.api;

        Self { objects, registration, api_port, credentials, members, status, heartbeats: Mutex::default() }
    }

    pub fn metrics(&self) -> String {
        metrics::render(&self.objects.api.store().view())
    }
}
