//! A listening socket on the VIP that can be paused without refusing connections, by dropping SYN packets.

use socket2::{Domain, Protocol, SockFilter, SockRef, Socket, Type};
use std::io;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use tokio::net::TcpListener;

/// Length of the accept queue.
const BACKLOG: i32 = 1024;

/// Classic BPF over the TCP header: byte 13 has the flags, 2 is SYN; 0 drops the packet.
const NO_SYN: [SockFilter; 4] = {
    const LOAD_BYTE: u16 = (libc::BPF_LD | libc::BPF_B | libc::BPF_ABS) as u16;
    const JUMP_IF_SET: u16 = (libc::BPF_JMP | libc::BPF_JSET | libc::BPF_K) as u16;
    const RETURN: u16 = (libc::BPF_RET | libc::BPF_K) as u16;
    [
        SockFilter::new(LOAD_BYTE, 0, 0, 13),
        SockFilter::new(JUMP_IF_SET, 0, 1, 2),
        SockFilter::new(RETURN, 0, 0, 0),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
    ]
};

/// A socket that keeps listening whether open or closed, so that the kernel never refuses a connection.
#[derive(Debug)]
pub struct SynGate(OwnedFd);

impl SynGate {
    /// Listens on an address that need not be assigned to this host (`IP_FREEBIND`). Starts closed: the address may be
    /// left over from an earlier run, whose clients should reach the next holder.
    ///
    /// # Errors
    /// The address is in use.
    pub fn listen(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        if address.is_ipv4() {
            socket.set_freebind_v4(true)?;
        } else {
            socket.set_freebind_v6(true)?;
        }

        // Earlier connections that linger in the kernel must not prevent the bind.
        socket.set_reuse_address(true)?;
        socket.set_nonblocking(true)?;
        socket.attach_filter(&NO_SYN)?;

        socket.bind(&address.into())?;
        socket.listen(BACKLOG)?;
        Ok(Self(socket.into()))
    }

    /// Resumes accepting connections and returns a listener for them.
    pub(crate) fn open(&self) -> io::Result<TcpListener> {
        match SockRef::from(&self.0).detach_filter() {
            Err(error) if error.raw_os_error() != Some(libc::ENOENT) => return Err(error),
            _ => {} // It was open.
        }
        TcpListener::from_std(self.0.try_clone()?.into())
    }

    /// Makes the kernel drop the SYN of new connections: the client retransmits it a second later and reaches the next
    /// holder. Existing connections are unaffected.
    pub(crate) fn close(&self) -> io::Result<()> {
        SockRef::from(&self.0).attach_filter(&NO_SYN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpStream;

    #[tokio::test]
    async fn listens_on_unassigned_address() {
        // TEST-NET-1 (RFC 5737).
        let gate = SynGate::listen("192.0.2.1:0".parse().unwrap()).unwrap();
        assert_eq!(gate.open().unwrap().local_addr().unwrap().ip().to_string(), "192.0.2.1");
    }

    #[tokio::test]
    async fn closed_gate_neither_refuses_nor_breaks_connections() {
        let gate = SynGate::listen("127.0.0.1:0".parse().unwrap()).unwrap();
        let listener = gate.open().unwrap();
        let address = listener.local_addr().unwrap();

        let mut client = TcpStream::connect(address).await.unwrap();
        gate.close().unwrap();
        let (mut server, _) = listener.accept().await.unwrap();
        drop(listener);

        client.write_all(b"?").await.unwrap();
        let mut byte = [0];
        server.read_exact(&mut byte).await.unwrap();
        server.write_all(b"!").await.unwrap();
        client.read_exact(&mut byte).await.unwrap();

        // A new connection is neither accepted nor refused until the gate reopens.
        let new = tokio::spawn(TcpStream::connect(address));
        tokio::task::yield_now().await;
        assert!(!new.is_finished());

        let listener = gate.open().unwrap();
        new.await.unwrap().unwrap();
        listener.accept().await.unwrap();
    }
}
