//! The master's part of cluster logs: keeps copies for other hosts, collects Events, copies its own logs, and connects
//! a search to the hosts.
//!
//! Storage, replication and the search itself are in `raftsman_logs`, which knows nothing of the cluster's state.

mod copy;
mod events;
mod ingest;
mod lost_hosts;
mod search;

pub use search::search_coordinator;

use raftsman_config::{HostConfig, Role};
use raftsman_logs::host::HostLogs;
use raftsman_logs::model::NamespaceRef;
use raftsman_logs::replicate::{self, CopyTargets};
use raftsman_master_base::{Identity, Peers, encrypted};
use raftsman_pki::{HostCredentials, MASTERS_GROUP};
use raftsman_proto::v1::log_copies_server::LogCopiesServer;
use raftsman_state::store::Store;
use raftsman_state::{Key, Resource, View};
use raftsman_store::RaftStore;
use raftsman_util::panic_guard::restart_on_panic;
use raftsman_util::task::SpawnBoxed;
use std::sync::Arc;
use tokio::task::JoinSet;
use tonic::service::Routes;
use tonic::{Request, Status};

/// Adds the services for logs to those of the peer port.
pub fn add_services(routes: Routes, config: &HostConfig, logs: &HostLogs, store: Arc<dyn Store>) -> Routes {
    if !logs.config.is_enabled() {
        return routes;
    }
    let routes = routes.add_service(raftsman_logs::search::server(logs.store.clone(), masters_only(store.clone())));
    if config.tiebreaker {
        return routes;
    }
    routes.add_service(LogCopiesServer::new(ingest::CopyService::new(logs, store)))
}

fn masters_only(
    store: Arc<dyn Store>,
) -> impl Fn(Request<()>) -> Result<Request<()>, Status> + Clone + Send + Sync + 'static {
    move |request| {
        let identity = Identity::from_request(&request)?;
        identity.require_group(MASTERS_GROUP)?;
        identity.require_current(&store.view(), Role::Master)?;
        Ok(request)
    }
}

/// Starts the tasks for logs that only masters have. Dropping the set stops them.
pub fn spawn(
    config: &HostConfig,
    logs: &HostLogs,
    store: &Arc<RaftStore>,
    member: u64,
    credentials: &HostCredentials,
) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    if !logs.config.is_enabled() {
        return tasks;
    }

    let targets: Arc<dyn CopyTargets> = Arc::new(copy::PeerTargets {
        host: logs.host.clone(),
        store: store.clone(),
        members: store.members(),
        // Separate channels, so that copies do not delay requests to members.
        peers: Peers::new(credentials, store.members()),
    });
    let copied = logs.clone();
    tasks.spawn_boxed(restart_on_panic("log-copies", move || replicate::run(copied.clone(), targets.clone())));

    if !logs.config.sinks.is_empty() {
        let logs = logs.clone();
        let store = store.clone();
        tasks.spawn_boxed(restart_on_panic("log-lost-hosts", move || {
            lost_hosts::run(logs.clone(), store.clone(), store.members())
        }));
    }

    // The log store is not encrypted.
    if !encrypted::resources(&config.encryption).contains(&Resource::from("events")) {
        let logs = logs.clone();
        let store = store.clone();
        tasks.spawn_boxed(restart_on_panic("log-events", move || events::run(logs.clone(), store.clone(), member)));
    }

    tasks
}

/// The namespace that has this name now.
fn current_namespace(view: &View, name: &str) -> NamespaceRef {
    let object = view.get(&Key::new(&Resource::from("namespaces"), "", name));
    NamespaceRef { name: name.to_owned(), uid: object.map(|object| object.meta.uid.to_string()) }
}

#[cfg(test)]
mod tests;
