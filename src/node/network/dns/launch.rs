//! Finds the running resolver process, or starts one.

use crate::dns::process;
use crate::dns::protocol::{self, ControlRequest, ControlResponse, ResolverConfig};
use crate::interface::{ControlError, NetworkError, ResolverError};
use crate::links::Namespace;
use socket2::{Domain, Protocol, Socket, Type};
use std::fs::{DirBuilder, File};
use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::os::unix::net::{UnixListener, UnixStream as StdStream};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::net::UnixStream;
use tokio::time::timeout;

/// A resolver process that does not respond within this time is considered broken.
const CONTROL_TIMEOUT: Duration = Duration::from_secs(20);

/// An exiting resolver process releases its sockets within this time.
const BIND_RETRY_TIMEOUT: Duration = Duration::from_secs(1);

/// How to launch and reach the node's resolver process.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolverLauncher {
    pub program: PathBuf,
    /// The arguments that precede the directory.
    pub arguments: Vec<String>,
    /// Holds the control socket and the log. One per network namespace.
    pub directory: PathBuf,
}

impl ResolverLauncher {
    /// Launches the current binary with [`process::COMMAND`].
    pub fn new(directory: impl Into<PathBuf>) -> Self {
        Self {
            // Not `/proc/self`: another process may be asked to exec this path.
            program: format!("/proc/{}/exe", std::process::id()).into(),
            arguments: vec![process::COMMAND.to_owned()],
            directory: directory.into(),
        }
    }

    fn arguments(&self) -> Vec<PathBuf> {
        self.arguments.iter().map(PathBuf::from).chain([self.directory.clone()]).collect()
    }

    /// Connects to the resolver that an earlier agent started, if any. If it runs a different binary, it is first told
    /// to exec this one.
    pub async fn find(&self) -> Result<Option<ControlClient>, ControlError> {
        let Ok(mut client) = ControlClient::open(&self.directory) else {
            return Ok(None);
        };
        if client.is_running(&self.program)? {
            return Ok(Some(client));
        }

        let request = ControlRequest::Become { program: self.program.clone(), arguments: self.arguments() };
        // A successful exec closes the connection.
        if let Ok(Err(reason)) = client.try_call(&request).await {
            return Err(ControlError::Rejected(reason));
        }

        let client = ControlClient::open(&self.directory)?;
        if client.is_running(&self.program)? { Ok(Some(client)) } else { Err(ControlError::OtherBinary) }
    }

    /// Whether a resolver runs that rejects `config` for its address. Any other takes it over.
    pub(super) async fn listens_elsewhere(&self, config: ResolverConfig) -> bool {
        let Ok(mut client) = ControlClient::open(&self.directory) else {
            return false;
        };

        matches!(client.call(&ControlRequest::Names(config)).await, Err(ControlError::Rejected(_)))
    }

    /// Starts a resolver process in `namespace`.
    pub(super) async fn start(
        &self,
        namespace: &Namespace,
        sockets: DnsSockets,
    ) -> Result<ControlClient, NetworkError> {
        let program = self.program.clone();
        let directory = self.directory.clone();
        let arguments = self.arguments();

        let start = move || {
            let DnsSockets { udp, tcp, .. } = sockets;
            let control =
                bind_control_socket(&directory).map_err(|source| ResolverError::ControlSocket { directory, source })?;

            let mut command = process::command(&program, &arguments);
            // In its own process group, so that Ctrl-C on the agent's terminal does not reach it.
            command.stdin(control).stdout(udp).stderr(tcp).process_group(0);
            let mut child = command.spawn().map_err(|source| ResolverError::Spawn { program, source })?;

            // Reaped by this process while it lives, and by init afterwards.
            std::thread::spawn(move || child.wait());
            Ok(())
        };

        namespace.run(start).await?;
        Ok(ControlClient::open(&self.directory).map_err(ResolverError::Connect)?)
    }

    /// Returns the resolver's Prometheus metrics, or an empty string if it is not running.
    ///
    /// # Errors
    /// The resolver does not respond.
    pub async fn metrics(&self) -> Result<String, NetworkError> {
        let Ok(mut client) = ControlClient::open(&self.directory) else {
            return Ok(String::new());
        };

        let metrics = client.call(&ControlRequest::Figures).await.map_err(ResolverError::Metrics)?;
        Ok(metrics.unwrap_or_default())
    }

    /// Stops the process, if any, and removes its directory.
    pub async fn stop(&self) {
        let directory = self.directory.clone();
        if let Ok(Err(error)) = tokio::task::spawn_blocking(move || stop(&directory)).await {
            tracing::warn!(%error, "failed to stop the DNS resolver");
        }
    }
}

/// Stops the resolver that owns `directory` and removes the directory. Succeeds if there is none.
///
/// # Errors
/// The resolver does not exit.
pub fn stop(directory: &Path) -> io::Result<()> {
    let Ok(dir) = File::open(directory) else {
        return Ok(());
    };

    if let Ok(mut stream) = StdStream::connect(protocol::socket_path(&dir)) {
        stream.set_read_timeout(Some(CONTROL_TIMEOUT))?;
        stream.write_all(&protocol::encode_frame(&ControlRequest::End)?)?;
        // The connection closes when the process exits.
        match stream.read(&mut [0]) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => return Err(error),
            _ => {}
        }
    }

    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// A connection to the resolver's control socket.
pub struct ControlClient(UnixStream);

impl ControlClient {
    fn open(directory: &Path) -> io::Result<Self> {
        let stream = StdStream::connect(protocol::socket_path(&File::open(directory)?))?;
        stream.set_nonblocking(true)?;
        Ok(Self(UnixStream::from_std(stream)?))
    }

    /// Whether the peer process runs this binary: the same file, not just the same path.
    fn is_running(&self, program: &Path) -> io::Result<bool> {
        let pid = self.0.peer_cred()?.pid().ok_or_else(|| io::Error::other("the control socket has no peer PID"))?;
        let file =
            |path: &Path| std::fs::metadata(path).map(|meta| (meta.dev(), meta.ino(), meta.size(), meta.mtime_nsec()));
        Ok(file(Path::new(&format!("/proc/{pid}/exe")))? == file(program)?)
    }

    async fn try_call(&mut self, request: &ControlRequest) -> io::Result<ControlResponse> {
        let exchange = async {
            protocol::write(&mut self.0, request).await?;
            protocol::read(&mut self.0).await
        };
        timeout(CONTROL_TIMEOUT, exchange).await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
    }

    /// Sends a request and waits for the response.
    ///
    /// # Errors
    /// The request was rejected, or the process has exited.
    pub async fn call(&mut self, request: &ControlRequest) -> Result<Option<String>, ControlError> {
        self.try_call(request).await?.map_err(ControlError::Rejected)
    }

    /// Waits until the process exits. It never sends unsolicited data.
    pub async fn wait_for_exit(&self) {
        while self.0.readable().await.is_ok() {
            match self.0.try_read(&mut [0]) {
                // Readiness may be stale.
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                _ => return,
            }
        }
    }
}

/// Binds the control socket, accessible only to root.
fn bind_control_socket(directory: &Path) -> io::Result<OwnedFd> {
    DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
    let dir = File::open(directory)?;
    let path = protocol::socket_path(&dir);
    let _ = std::fs::remove_file(&path);
    let listener = UnixListener::bind(path)?;
    listener.set_nonblocking(true)?;
    Ok(listener.into())
}

/// The sockets on which a resolver serves. Queries wait in them until it does.
pub(super) struct DnsSockets {
    pub address: SocketAddr,
    udp: OwnedFd,
    tcp: OwnedFd,
}

impl DnsSockets {
    /// Retries on `AddrInUse`: a resolver that has just exited may hold the address briefly.
    pub fn bind_with_retry(address: SocketAddr) -> Result<Self, ResolverError> {
        let start = std::time::Instant::now();
        loop {
            match Self::bind(address) {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse && start.elapsed() < BIND_RETRY_TIMEOUT => {
                    std::thread::sleep(Duration::from_millis(10));
                }
                result => return result.map_err(|cause| ResolverError::Listen { address, cause }),
            }
        }
    }

    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        let udp = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        // A large buffer absorbs bursts of queries.
        udp.set_recv_buffer_size(1 << 20)?;

        let tcp = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        tcp.set_reuse_address(true)?;

        for socket in [&udp, &tcp] {
            socket.set_nonblocking(true)?;
            socket.bind(&address.into())?;
        }
        tcp.listen(128)?;

        Ok(Self { address, udp: udp.into(), tcp: tcp.into() })
    }
}
