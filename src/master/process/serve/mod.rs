//! Starts a master: opens the store, serves the API, peers and nodes, and runs the leader tasks.
//!
//! [`serve`] lists the steps of start-up, and [`Running::shut_down`] those of shutdown. Every task belongs to a `JoinSet`
//! that aborts it when dropped, so a failed step stops what the earlier ones have started, in reverse order.

mod api_server;
mod listeners;
mod master;
mod peer_port;
mod running;
mod storage;
mod tasks;
mod virtual_ip;

use crate::MasterError;
use crate::store_config::own_master;
use api_server::{KeyRotations, ServerFactory};
use futures::future::LocalBoxFuture;
use listeners::Listeners;
use master::Master;
use raftsman_config::HostConfig;
use raftsman_logs::host::HostLogs;
use raftsman_master_leader::ReadyClient;
use raftsman_pki::PkiDirectory;
use running::Running;
use std::sync::Arc;
use storage::Storage;
use tokio_util::sync::CancellationToken;
use virtual_ip::VipTasks;

/// Runs this host's master until `shutdown` fires. It then transfers leadership and the virtual IP, finishes requests
/// in flight, and stops the store last. Calls `on_started` once the store is open and the ports are served, with or
/// without a quorum.
///
/// # Errors
/// The error that prevented startup or stopped the master.
pub fn run(
    config: HostConfig,
    logs: HostLogs,
    shutdown: CancellationToken,
    on_started: Box<dyn FnOnce()>,
) -> LocalBoxFuture<'static, Result<(), MasterError>> {
    Box::pin(serve(config, logs, shutdown, on_started))
}

async fn serve(
    config: HostConfig,
    logs: HostLogs,
    shutdown: CancellationToken,
    on_started: Box<dyn FnOnce()>,
) -> Result<(), MasterError> {
    let me = own_master(&config)?.clone();
    let pki = PkiDirectory::open(&config.pki)?;
    let listeners = Listeners::bind(&config).await?;

    let storage = Storage::open(&config, me.id, pki.credentials(), listeners.vip.as_ref(), &shutdown).await?;
    let Some(storage) = storage else { return Ok(()) };
    let master = Master::new(config, me.id, pki, storage, logs, shutdown)?;

    // Peers and nodes.
    let heartbeats = master.start_heartbeat_relay()?;
    let backups = master.scheduled_backups();
    let member_status = master.member_status(backups.status());
    let isolation_warnings = tasks::spawn_isolation_warnings(member_status.clone());
    let routing = master.spawn_router();
    let vip_release = CancellationToken::new();
    let peer_port = master.serve_peer_port(listeners.peer, &heartbeats, member_status.clone(), &vip_release)?;

    // Keys and leader tasks.
    let ready = ReadyClient::new(&master.credentials).map_err(MasterError::CaCertificate)?;
    let key_fetch = master.spawn_key_fetch();
    let leader_tasks = master.spawn_leader_tasks(ready);

    // Clients.
    let rotations = KeyRotations::new(&master, member_status.clone());
    let problems = master.problem_monitor(member_status.clone(), rotations.ca.clone());
    let server_factory = Arc::new(ServerFactory::new(&master, &rotations, member_status, problems.clone())?);
    let api_shutdown = CancellationToken::new();
    let api_servers = server_factory.spawn_servers(listeners.api, &api_shutdown);
    let vip = match listeners.vip {
        Some(binding) => master.spawn_vip_tasks(binding, server_factory, &vip_release).await?,
        None => VipTasks::default(),
    };

    tracing::info!(master = me.name, id = me.id, address = %master.config.address, "serving");
    on_started();

    let object_backups = backups.status();
    let mut backup_tasks = backups.spawn();
    master.volume_backups.spawn(&mut backup_tasks, object_backups);
    let log_tasks = master.spawn_log_tasks();
    let problem_tasks = problems.spawn(&master.config, master.leader_status.clone());

    let mut running = Running {
        problem_tasks,
        log_tasks,
        backup_tasks,
        vip,
        api_servers,
        api_shutdown,
        leader_tasks,
        key_fetch,
        peer_port,
        vip_release,
        _routing: routing,
        isolation_warnings,
        heartbeats,
    };
    let stop_reason = running.wait(&master, &rotations).await;
    running.shut_down(&master).await;

    stop_reason.map_or(Ok(()), |reason| Err(MasterError::Stopped(reason)))
}
