//! Keeps the netlink socket that owns the node's [owned tables](crate::policy::OwnedTables) open between agents.
//!
//! The kernel deletes those tables when the socket's last descriptor is closed. The resolver is the one process per
//! node that outlives the agent, so it holds a descriptor, and gives it to the next agent. It never uses the socket.
//!
//! The descriptor does not survive the resolver's exec of another binary. That is deliberate: a release that does not
//! know the tables could neither update nor delete them. An agent takes the socket before it orders the exec.
//!
//! The exchange is one byte in each direction. The request may carry a socket to hold, and the response carries the
//! one that is held.

use nix::errno::Errno;
use nix::sys::socket::{MsgFlags, recv};
use parking_lot::Mutex;
use raftsman_sys::{bind_listener, connect_path, recv_with_fds, send_with_fds};
use std::io;
use std::os::fd::{AsRawFd as _, OwnedFd, RawFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Name of the listening socket in the resolver's directory.
const SOCKET: &str = "table-owner";
/// A stalled resolver delays the agent's start by this much.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);

/// The resolver's side.
#[derive(Default)]
pub struct Holder {
    held: Mutex<Option<OwnedFd>>,
}

impl Holder {
    /// Serves agents on a thread of its own.
    pub fn listen(self: &Arc<Self>, directory: &Path) -> io::Result<()> {
        let listener = bind_listener(&directory.join(SOCKET))?;

        let holder = Arc::clone(self);
        let serve = move || {
            for agent in listener.incoming() {
                if let Err(error) = agent.and_then(|agent| holder.serve(&agent)) {
                    tracing::warn!(%error, "failed to exchange the nftables owner socket with an agent");
                    std::thread::sleep(ACCEPT_RETRY_DELAY);
                }
            }
        };
        std::thread::Builder::new().name("table-owner".to_owned()).spawn(serve).map(drop)
    }

    fn serve(&self, agent: &UnixStream) -> io::Result<()> {
        let offered = receive(agent)?;

        let mut held = self.held.lock();
        if offered.is_some() {
            *held = offered;
        }
        send(agent, held.as_ref())
    }

    /// Closes the socket. The tables are gone when this returns, unless an agent has the socket too.
    pub fn release(&self) {
        self.held.lock().take();
    }
}

/// Returns the socket that an earlier agent left with the resolver. A resolver of release 0.2.0 has none.
pub async fn retrieve(directory: PathBuf) -> Option<OwnedFd> {
    match exchange(directory, None).await {
        Ok(held) => held,
        Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::ConnectionRefused) => None,
        Err(error) => {
            tracing::warn!(%error, "failed to get the nftables owner socket from the DNS resolver; using a new one");
            None
        }
    }
}

/// Leaves the socket with the resolver, in place of the one that it has.
pub async fn deposit(directory: PathBuf, socket: Arc<OwnedFd>) -> io::Result<()> {
    exchange(directory, Some(socket)).await.map(drop)
}

async fn exchange(directory: PathBuf, socket: Option<Arc<OwnedFd>>) -> io::Result<Option<OwnedFd>> {
    let exchange = move || {
        let resolver = connect_path(&directory.join(SOCKET))?;
        send(&resolver, socket.as_deref())?;
        receive(&resolver)
    };
    tokio::task::spawn_blocking(exchange).await.map_err(io::Error::other)?
}

fn send(peer: &UnixStream, socket: Option<&OwnedFd>) -> io::Result<()> {
    let descriptors: Vec<RawFd> = socket.map(OwnedFd::as_raw_fd).into_iter().collect();
    send_with_fds(peer, &[0], &descriptors).map(drop)
}

fn receive(peer: &UnixStream) -> io::Result<Option<OwnedFd>> {
    peer.set_read_timeout(Some(EXCHANGE_TIMEOUT))?;
    // Waits for the byte, because `recv_with_fds` does not block.
    while recv(peer.as_raw_fd(), &mut [0], MsgFlags::MSG_PEEK) == Err(Errno::EINTR) {}

    match recv_with_fds(peer, &mut [0])? {
        (0, _) => Err(io::ErrorKind::UnexpectedEof.into()),
        (_, mut descriptors) => Ok(descriptors.pop()),
    }
}
