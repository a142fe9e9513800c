//! Relays DNS to a resolver on the container's loopback interface, such as Docker's 127.0.0.11.
//!
//! Hosts and pods have loopback interfaces of their own. They already look for the server behind a loopback resolver in
//! systemd-resolved's file, so the relay is announced there.

use super::proxy::TcpProxy;
use anyhow::Context;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpListener, UdpSocket};
use tokio::sync::Semaphore;

/// Link-local, so that it overlaps neither the engine's ranges nor the cluster's.
const RELAY_IP: Ipv4Addr = Ipv4Addr::new(169, 254, 53, 1);
const DNS_PORT: u16 = 53;
const LOOPBACK_INDEX: u32 = 1;
const UPSTREAM_CONF_DIR: &str = "/run/systemd/resolve";
const MAX_DATAGRAM_BYTES: usize = 65_535;
const MAX_PENDING_QUERIES: usize = 256;
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Starts the relay if the container's resolver needs one. It runs until the process exits.
pub(super) async fn relay_loopback_resolver() -> anyhow::Result<()> {
    let resolv_conf = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let Some(resolver_ip) = resolv_conf.lines().find_map(nameserver).filter(Ipv4Addr::is_loopback) else {
        return Ok(());
    };

    start_relay((resolver_ip, DNS_PORT).into(), &resolv_conf)
        .await
        .with_context(|| format!("relay DNS from {RELAY_IP} to the container's resolver {resolver_ip}"))
}

fn nameserver(line: &str) -> Option<Ipv4Addr> {
    line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok()
}

async fn start_relay(resolver: SocketAddr, resolv_conf: &str) -> anyhow::Result<()> {
    let (connection, netlink, _) = rtnetlink::new_connection()?;
    tokio::spawn(connection);
    netlink.address().replace_ip(LOOPBACK_INDEX, RELAY_IP.into(), 32).execute().await?;

    let udp_socket = UdpSocket::bind((RELAY_IP, DNS_PORT)).await?;
    let tcp_proxy = TcpProxy::start(TcpListener::bind((RELAY_IP, DNS_PORT)).await?, vec![resolver]);
    tokio::spawn(async move {
        let _tcp_proxy = tcp_proxy;
        relay_udp(Arc::new(udp_socket), resolver).await;
    });

    let settings: Vec<&str> = resolv_conf.lines().filter(|line| !line.starts_with("nameserver")).collect();
    fs::create_dir_all(UPSTREAM_CONF_DIR)?;
    fs::write(format!("{UPSTREAM_CONF_DIR}/resolv.conf"), format!("nameserver {RELAY_IP}\n{}\n", settings.join("\n")))?;
    Ok(())
}

/// Drops queries that fail or exceed the limit; clients repeat them.
async fn relay_udp(socket: Arc<UdpSocket>, resolver: SocketAddr) {
    let pending_queries = Arc::new(Semaphore::new(MAX_PENDING_QUERIES));
    let mut buffer = vec![0; MAX_DATAGRAM_BYTES];

    loop {
        let Ok((length, client)) = socket.recv_from(&mut buffer).await else { continue };
        let Ok(permit) = Arc::clone(&pending_queries).try_acquire_owned() else { continue };

        let query = buffer[..length].to_vec();
        let socket = Arc::clone(&socket);
        tokio::spawn(async move {
            if let Ok(Ok(response)) = tokio::time::timeout(QUERY_TIMEOUT, exchange(&query, resolver)).await {
                let _ = socket.send_to(&response, client).await;
            }
            drop(permit);
        });
    }
}

async fn exchange(query: &[u8], resolver: SocketAddr) -> io::Result<Vec<u8>> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    socket.connect(resolver).await?;
    socket.send(query).await?;

    let mut response = Vec::with_capacity(MAX_DATAGRAM_BYTES);
    socket.recv_buf(&mut response).await?;
    Ok(response)
}
