//! Requests from a pod's network. This process sends them, so that no client's CPU time counts as the cluster's.

use anyhow::{Context, anyhow};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RecordType};
use nix::sched::{CloneFlags, setns};
use serde_json::Value;
use std::fs::File;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::timeout;

/// A packet that is sent before its rule exists may get no response.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(250);

/// Creates a socket in a network namespace, where it stays. A thread of its own enters the namespace.
pub(super) fn socket_in<T: Send>(namespace: &Path, create: fn() -> std::io::Result<T>) -> anyhow::Result<T> {
    let file = File::open(namespace).with_context(|| format!("cannot open {}", namespace.display()))?;
    let enter_and_create = || {
        setns(&file, CloneFlags::CLONE_NEWNET)?;
        anyhow::Ok(create()?)
    };

    std::thread::scope(|scope| scope.spawn(enter_and_create).join()).map_err(|_| anyhow!("a thread panicked"))?
}

pub(super) struct PodNetwork {
    /// The directory in `/proc` of the pod's container.
    process: PathBuf,
}

impl PodNetwork {
    /// Finds the process of a running pod's container by its cgroup.
    pub(super) fn of(pod: &Value) -> anyhow::Result<Self> {
        let uid = pod["metadata"]["uid"].as_str().context("the pod has no UID")?;
        let is_container = |process: &PathBuf| {
            let cgroups = std::fs::read_to_string(process.join("cgroup")).unwrap_or_default();
            cgroups.contains(&format!("/pod{uid}/"))
        };

        let process = std::fs::read_dir("/proc")?.flatten().map(|entry| entry.path()).find(is_container);
        Ok(Self { process: process.with_context(|| format!("no process is in the cgroup of pod {uid}"))? })
    }

    /// Connects to the pod's DNS server.
    pub(super) async fn resolver(&self) -> anyhow::Result<Resolver> {
        let settings = std::fs::read_to_string(self.process.join("root/etc/resolv.conf"))?;
        let server = settings.lines().find_map(|line| line.strip_prefix("nameserver "));
        let server: IpAddr = server.context("the pod has no DNS server")?.parse()?;

        let socket = socket_in(&self.process.join("ns/net"), || std::net::UdpSocket::bind("0.0.0.0:0"))?;
        socket.set_nonblocking(true)?;
        let socket = UdpSocket::from_std(socket)?;
        socket.connect((server, 53)).await?;

        Ok(Resolver { socket })
    }

    /// Whether an HTTP request for `host` succeeds at this address.
    pub(super) async fn is_served(&self, address: SocketAddr, host: &str) -> anyhow::Result<bool> {
        let socket = socket_in(&self.process.join("ns/net"), TcpSocket::new_v4)?;
        let request = async {
            let mut stream = socket.connect(address).await?;
            stream.write_all(format!("GET / HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n").as_bytes()).await?;

            let mut response = String::new();
            stream.read_to_string(&mut response).await?;
            std::io::Result::Ok(response)
        };

        let response = timeout(RESPONSE_TIMEOUT, request).await;
        Ok(matches!(response, Ok(Ok(response)) if response.split(' ').nth(1) == Some("200")))
    }
}

pub(super) struct Resolver {
    socket: UdpSocket,
}

impl Resolver {
    /// The first IPv4 address of a name; `None` if it has none, or the server does not respond.
    pub(super) async fn look_up(&self, name: &str) -> anyhow::Result<Option<IpAddr>> {
        let mut request = Message::query();
        request.add_query(Query::query(Name::from_ascii(name)?, RecordType::A));
        self.socket.send(&request.to_vec()?).await?;

        let mut buffer = [0; 512];
        let Ok(length) = timeout(RESPONSE_TIMEOUT, self.socket.recv(&mut buffer)).await else { return Ok(None) };
        let response = Message::from_vec(&buffer[..length?])?;

        Ok(response.answers.iter().find_map(|record| record.data.ip_addr()))
    }
}
