//! The resolver process, a re-exec of this binary. It outlives the agent that started it and keeps the last state it
//! was sent, so DNS keeps working while the agent is down.

use crate::dns::protocol::{self, ControlRequest, ControlResponse};
use crate::dns::server::{ServerState, serve_tcp, serve_udp};
use crate::dns::table_owner::Holder;
use crate::interface::ServiceUpdate;
use raftsman_util::task;
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::net::{TcpListener, UdpSocket, UnixListener, UnixStream};

/// The subcommand that runs this binary as the node's resolver.
pub const COMMAND: &str = "name-resolver";

/// Name of the log file in the resolver's directory.
pub const LOG: &str = "log";

/// Runs the resolver until it is told to exit, logging to `directory`. Call it early in `main`: stdin is the control
/// socket, stdout the UDP DNS socket and stderr the TCP DNS listener. Passed this way, the sockets survive an exec and
/// no query is lost. `on_start` is called once, after stderr has been redirected to the log.
///
/// # Errors
/// The standard streams are not these sockets, or the log cannot be written.
pub fn main(directory: &Path, on_start: impl FnOnce()) -> io::Result<()> {
    let sockets = Arc::new(Sockets::take(directory)?);
    on_start();
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run(sockets, directory))
}

/// The sockets that are inherited across execs.
struct Sockets {
    control: OwnedFd,
    udp: OwnedFd,
    tcp: OwnedFd,
}

impl Sockets {
    /// Takes the sockets from the standard streams, and replaces those with `/dev/null` and the log.
    fn take(directory: &Path) -> io::Result<Self> {
        let own = |stream: &dyn AsFd| stream.as_fd().try_clone_to_owned();
        let sockets = Self { control: own(&io::stdin())?, udp: own(&io::stdout())?, tcp: own(&io::stderr())? };
        let dev_null = std::fs::OpenOptions::new().read(true).write(true).open("/dev/null")?;

        // Appending, so that writes start over when a rotation truncates the file.
        let log = std::fs::OpenOptions::new().create(true).append(true).open(directory.join(LOG))?;
        log.set_len(0)?;

        nix::unistd::dup2_stdin(&dev_null)?;
        nix::unistd::dup2_stdout(&dev_null)?;
        nix::unistd::dup2_stderr(&log)?;

        Ok(sockets)
    }

    /// Execs another binary with the same sockets. Returns only on failure.
    fn exec(&self, program: &Path, arguments: &[PathBuf]) -> io::Error {
        let stream = |socket: &OwnedFd| socket.try_clone().map(Stdio::from);
        match (stream(&self.control), stream(&self.udp), stream(&self.tcp)) {
            (Ok(control), Ok(udp), Ok(tcp)) => {
                command(program, arguments).stdin(control).stdout(udp).stderr(tcp).exec()
            }
            (Err(error), ..) | (_, Err(error), _) | (.., Err(error)) => error,
        }
    }
}

/// Builds the resolver's command, without its sockets.
pub fn command(program: &Path, arguments: &[PathBuf]) -> Command {
    let mut command = Command::new(program);
    command.arg0("raftsman").args(arguments).env_clear().current_dir("/");
    command
}

async fn run(sockets: Arc<Sockets>, directory: &Path) -> io::Result<()> {
    // Peer credentials name the process that last called `listen`, which so far is the agent that created the socket.
    socket2::SockRef::from(&sockets.control).listen(128)?;
    let control = UnixListener::from_std(sockets.control.try_clone()?.into())?;

    let table_owner = Arc::new(Holder::default());
    if let Err(error) = table_owner.listen(directory) {
        tracing::warn!(%error, "cannot hold the nftables owner socket for the agent");
    }

    let is_serving = AtomicBool::new(false);
    let resolver = Arc::new(Resolver { sockets, state: Arc::default(), is_serving, table_owner });
    tracing::info!(directory = %directory.display(), "DNS resolver started; waiting for configuration");

    loop {
        match control.accept().await {
            Ok((agent, _)) => {
                task::spawn(Arc::clone(&resolver).serve_agent(agent));
            }
            Err(error) => {
                tracing::warn!(%error, "failed to accept an agent connection");
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
            }
        }
    }
}

struct Resolver {
    sockets: Arc<Sockets>,
    state: Arc<ServerState>,
    is_serving: AtomicBool,
    table_owner: Arc<Holder>,
}

impl Resolver {
    async fn serve_agent(self: Arc<Self>, mut agent: UnixStream) {
        while let Ok(request) = protocol::read::<ControlRequest>(&mut agent).await {
            let response = self.handle(request);
            if protocol::write(&mut agent, &response).await.is_err() {
                break;
            }
        }
    }

    fn handle(&self, request: ControlRequest) -> ControlResponse {
        match request {
            ControlRequest::Become { program, arguments } => {
                tracing::info!(program = %program.display(), "re-executing as another binary");
                return Err(self.sockets.exec(&program, &arguments).to_string());
            }
            ControlRequest::End => {
                // The caller takes the closed connection as proof that nothing is left.
                self.table_owner.release();
                std::process::exit(0)
            }
            ControlRequest::Names(names) => {
                let address = self.address().map_err(|error| error.to_string())?;
                if address != names.address {
                    return Err(format!("the resolver listens on {address}"));
                }

                let hosts = &names.outside.hosts;
                self.state.table.write().configure(&names.domain, names.address.ip(), names.ranges, hosts);
                self.state.table.write().set_stub_domains(names.outside.stub_domains.keys().map(String::as_str));
                self.state.forwarder.configure(&names.outside);
            }
            ControlRequest::Services(services) => {
                let is_full = matches!(services, ServiceUpdate::All(_));
                self.state.table.write().update(services);
                if is_full && !self.is_serving.swap(true, Ordering::Relaxed) {
                    self.start_serving().map_err(|error| format!("failed to start serving DNS: {error}"))?;
                }
            }
            ControlRequest::Tenants(tenants) => self.state.set_tenants(&tenants),
            ControlRequest::Figures => return Ok(Some(self.state.forwarder.metrics())),
        }

        Ok(None)
    }

    fn address(&self) -> io::Result<std::net::SocketAddr> {
        std::net::UdpSocket::from(self.sockets.udp.try_clone()?).local_addr()
    }

    fn start_serving(&self) -> io::Result<()> {
        let udp = UdpSocket::from_std(self.sockets.udp.try_clone()?.into())?;
        let tcp = TcpListener::from_std(self.sockets.tcp.try_clone()?.into())?;
        task::spawn(serve_udp(Arc::new(udp), Arc::clone(&self.state)));
        task::spawn(serve_tcp(tcp, Arc::clone(&self.state)));
        Ok(())
    }
}
