//! The member process.

use super::kv::KvService;
use super::settings::Settings;
use crate::proto::bench::kv_server::KvServer;
use anyhow::Context;
use futures::StreamExt;
use raftsman_pki::{HostCredentials, Pems};
use raftsman_store::{MemberAddress, RaftStore, StoreConfig};
use raftsman_util::coalesce::CoalescingIo;
use std::path::Path;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

/// Serves until SIGTERM, or until the store stops.
pub(crate) async fn serve(path: &Path) -> anyhow::Result<()> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let settings: Settings =
        serde_json::from_slice(&text).with_context(|| format!("{}: invalid member settings", path.display()))?;
    let filter = tracing_subscriber::EnvFilter::try_from_env("RAFTSMAN_LOG")
        .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new("info,openraft=error"));
    tracing_subscriber::fmt().with_env_filter(filter).with_ansi(false).with_writer(std::io::stderr).init();

    let own = settings
        .peers
        .iter()
        .find(|peer| peer.id == settings.member)
        .context("this member is not listed among the peers")?;
    let peers = TcpListener::bind(own.address).await.context("failed to bind the peer port")?;
    let clients = TcpListener::bind(settings.clients).await.context("failed to bind the client port")?;
    let tls = HostCredentials::from(Pems { ca: settings.ca, certificate: settings.certificate, key: settings.key });
    let members =
        settings.peers.into_iter().map(|peer| MemberAddress { id: peer.id, name: peer.name, address: peer.address });
    let mut config = StoreConfig::new("bench", settings.member, members.collect(), settings.data, tls.clone());
    config.lease_reads = settings.reads == raftsman_config::ReadMode::Lease;
    config.set_thread_priority = raftsman_sys::set_thread_realtime;
    let store = RaftStore::open(config).await?;
    let mut port = store.serve_peers(peers, &tls, Routes::default(), || false)?;

    let kv = KvServer::new(KvService::new(store.clone()));
    let server = Server::builder().add_service(kv);
    let incoming = TcpIncoming::from(clients).with_nodelay(Some(true));
    let incoming = incoming.map(|connection| connection.map(CoalescingIo::new));
    let mut term = signal(SignalKind::terminate())?;
    let mut ended = store.ended();
    let result = tokio::select! {
        served = server.serve_with_incoming(incoming) => served.context("the client server failed"),
        reason = port.ended() => Err(anyhow::anyhow!("the peer server stopped: {reason}")),
        Ok(error) = ended.wait_for(Option::is_some) => {
            Err(anyhow::anyhow!("the store stopped: {}", error.as_ref().map(ToString::to_string).unwrap_or_default()))
        }
        _ = term.recv() => Ok(()),
    };
    store.shutdown().await;
    port.stop().await;
    result
}
