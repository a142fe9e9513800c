//! Wires the node agent's components together and runs them.

mod dependencies;
mod tasks;
mod wiring;

pub use dependencies::Dependencies;

use crate::encryption::{SecretCipher, move_keys, protect_pod_files};
use crate::error::AgentError;
use crate::eviction::GracefulShutdown;
use crate::fencing::{FencingMonitor, FencingService, LeaseState};
use crate::main_loop::MainLoop;
use crate::network::{HostPortTable, existing_host_ports};
use crate::service::{UsageHistory, serve};
use crate::stream::{Cache, Client, DesiredState, Identity};
use futures::future::LocalBoxFuture;
use parking_lot::RwLock;
use raftsman_config::HostConfig;
use raftsman_logs::host::HostLogs;
use raftsman_node_host::state_dir;
use raftsman_node_objects::cache::ObjectCache;
use raftsman_util::panic_guard::catch_async;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tasks::Tasks;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use wiring::Wiring;

/// Progress that the host's service manager needs to know.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AgentEvent {
    /// The runtime is open and the node's port is served. No master need be reachable.
    Started,
    /// The machine is shutting down. The agent exits once its pods have stopped, after `timeout` at the latest.
    StoppingPods { timeout: Duration },
}

pub type AgentEventHandler = Arc<dyn Fn(AgentEvent) + Send + Sync>;

/// The node agent.
pub struct Agent;

impl Agent {
    /// Runs with this host's runtime and network until `shutdown`. Pods keep running afterwards, unless the machine
    /// is shutting down.
    ///
    /// # Errors
    /// The host or the configuration is unsuitable; the message says how to fix it.
    pub fn run(
        config: HostConfig,
        logs: HostLogs,
        shutdown: CancellationToken,
        on_event: AgentEventHandler,
    ) -> LocalBoxFuture<'static, Result<(), AgentError>> {
        Box::pin(async move {
            let deps = Dependencies::for_host(&config).await?;
            Self::run_with(config, deps, logs, shutdown, on_event).await
        })
    }

    /// Runs with the given dependencies until `shutdown`.
    ///
    /// # Errors
    /// Certificates are missing, or the port is in use.
    pub async fn run_with(
        config: HostConfig,
        deps: Dependencies,
        logs: HostLogs,
        shutdown: CancellationToken,
        on_event: AgentEventHandler,
    ) -> Result<(), AgentError> {
        let cluster_dns = wiring::cluster_dns(&config)?;
        let identity = Identity::load(&config.pki.dir)?;
        let state = state_dir(&config);
        create_dir(&state)?;

        // Load what is on disk first, so that pods run without the masters.
        let cache = Arc::new(RwLock::new(ObjectCache::default()));
        let (event_tx, events) = mpsc::unbounded_channel();
        let sources = wiring::static_pod_sources(&config, deps.pods.as_ref()).await?;
        let static_pods = sources.load();
        cache.write().set_static_pods(static_pods.pods());

        let stored = Cache::open(state.join("desired"))?.with_cipher(Arc::new(SecretCipher::open(&config)));
        let desired = DesiredState::new(&config.name, stored, Arc::clone(&cache), event_tx.clone());
        let pod_file_protection = protect_pod_files(desired.cipher(), Arc::clone(&deps.pods));
        let key_migration = move_keys(desired.cipher(), config.clone());
        let fencing = FencingService::new(&config.name);
        let lease = Arc::new(LeaseState::open(&config, Arc::clone(&deps.pods), fencing.ledger()));
        let host_ports = HostPortTable::new(existing_host_ports(deps.pods.as_ref(), &cache).await);

        let address = SocketAddr::new(config.address, config.ports.node);
        let client = Client::new(&config, identity.clone(), desired, &lease);
        let wiring = Wiring::new(config, deps, &client, cache, cluster_dns, host_ports, logs)?;
        let history = Arc::<UsageHistory>::default();
        let services = wiring.services(&client, fencing, Arc::clone(&history));
        let kubelet_api = Arc::clone(&services.kubelet_api);

        let stop = CancellationToken::new();
        let tunnels = client.tunnel_requests.tunnels(identity.clone());
        let server = serve(services, &identity, address, tunnels, stop.clone()).await?;
        wiring::lease_renewer(&client, lease).start(stop.clone())?;

        let (network_tx, network_changes) = mpsc::unbounded_channel();
        let monitor = wiring.fencing_monitor(&client);
        let mut tasks = Tasks::default();
        tasks.spawn(server);
        tasks.spawn(pod_file_protection);
        tasks.spawn(key_migration);
        wiring.start_monitoring(&mut tasks, &client, kubelet_api);
        wiring.start_network(&mut tasks, &client, network_changes);
        wiring.start_load_balancer(&mut tasks, &client);
        tasks.supervise("node-fencing-monitor", monitor.clone(), FencingMonitor::run);
        tasks.spawn(sources.run(static_pods, event_tx.clone()));
        wiring.start_storage_and_devices(&mut tasks, &client, event_tx.clone());
        wiring.start_logs(&mut tasks, &client);
        wiring.start_resource_management(&mut tasks, &client, event_tx.clone(), history);
        on_event(AgentEvent::Started);

        let graceful_shutdown = wiring.graceful_shutdown(&client, event_tx.clone());
        tasks.spawn(stop_after(shutdown, graceful_shutdown, stop.clone(), on_event));
        wiring.start_status_reporter(&mut tasks, &client);
        wiring.start_certificate_renewal(&mut tasks, &client);

        let main_loop = MainLoop::new(wiring.main_loop_context(&client), events, network_tx);
        let stream = tokio::spawn(tasks::run_stream(client, stop.clone()));
        if stop.run_until_cancelled(monitor.wait_unless_own_cache()).await.is_some() {
            main_loop.run(stop.clone()).await;
        }

        // Let the stream persist its position first.
        stop.cancel();
        let _ = stream.await;
        tasks.shutdown().await;
        Ok(())
    }
}

/// Cancels `stop` after `shutdown`. If the host is shutting down, everything keeps running until the last pod has
/// terminated.
async fn stop_after(
    shutdown: CancellationToken,
    graceful_shutdown: GracefulShutdown,
    stop: CancellationToken,
    on_event: AgentEventHandler,
) {
    shutdown.cancelled().await;

    let on_begin = |timeout| on_event(AgentEvent::StoppingPods { timeout });
    catch_async("node", "graceful node shutdown", graceful_shutdown.run(on_begin)).await;

    stop.cancel();
}

fn create_dir(dir: &Path) -> Result<(), AgentError> {
    std::fs::create_dir_all(dir).map_err(|error| AgentError::file(dir, error))
}

#[cfg(test)]
mod tests;
