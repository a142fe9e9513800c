//! A tunnel worker thread: encrypts packets from this node's pods and decrypts datagrams from other nodes.

use super::Shared;
use super::batch::Batch;
use super::peer::{Decrypted, MAX_OVERHEAD};
use super::peers::Peers;
use boringtun::noise::handshake::parse_handshake_anon;
use boringtun::noise::{Packet, Tunn, TunnResult};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use quinn_udp::{RecvMeta, UdpSocketState};
use raftsman_api::backend::PublicKey;
use std::io::{self, ErrorKind, IoSliceMut};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};
use tun_rs::{GROTable, IDEAL_BATCH_SIZE, SyncDevice, VIRTIO_NET_HDR_LEN};

/// The largest IP packet, including those that the kernel coalesces.
const MAX_PACKET_LEN: usize = 65_536;
/// Reads in one direction before the other gets its turn.
const MAX_READS_PER_POLL: usize = 8;
/// The protocol's timers have a resolution of one second.
const TIMER_INTERVAL: Duration = Duration::from_secs(1);

/// Owns one TUN queue and one UDP socket.
pub struct Worker {
    shared: Arc<Shared>,
    device: SyncDevice,
    socket: UdpSocket,
    state: UdpSocketState,
    batch: Batch,
    /// Exactly one worker runs the rekey timers.
    runs_timers: bool,
    mtu: usize,
}

impl Worker {
    pub fn new(
        shared: Arc<Shared>,
        device: SyncDevice,
        socket: UdpSocket,
        mtu: u32,
        runs_timers: bool,
    ) -> io::Result<Self> {
        let state = UdpSocketState::new((&socket).into())?;
        let mtu = usize::try_from(mtu).unwrap_or(MAX_PACKET_LEN).min(MAX_PACKET_LEN);
        Ok(Self { shared, device, socket, state, batch: Batch::new(mtu + MAX_OVERHEAD), runs_timers, mtu })
    }

    /// Runs until the tunnel stops.
    pub fn run(mut self) {
        if let Err(error) = self.event_loop() {
            // The interface was removed. The next verification of the host's network recreates it.
            tracing::warn!(%error, "tunnel worker failed");
            self.shared.broken.store(true, Ordering::Relaxed);
        }
    }

    fn event_loop(&mut self) -> io::Result<()> {
        let mut outbound = OutboundBuffers::new(self.mtu);
        let mut inbound = InboundBuffers::new();
        let mut last_tick = Instant::now();

        loop {
            let live = self.runs_timers && self.shared.peers.read().iter().any(|peer| peer.is_live());
            let timeout = if live { PollTimeout::from(1000_u16) } else { PollTimeout::NONE };
            let mut fds = [
                PollFd::new(self.device.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.socket.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.shared.stop.as_fd(), PollFlags::POLLIN),
                PollFd::new(self.shared.local.waker.as_fd(), PollFlags::POLLIN),
            ];
            // Only the timer thread polls the waker.
            let fd_count = if self.runs_timers { 4 } else { 3 };

            match poll(fds.get_mut(..fd_count).unwrap_or_default(), timeout) {
                Err(nix::Error::EINTR) => continue,
                polled => {
                    polled?;
                }
            }

            let [packets, datagrams, stop, woken] = fds.map(|fd| fd.any().unwrap_or(true));
            if stop {
                return Ok(());
            }

            if woken && self.runs_timers {
                let _ = self.shared.local.waker.read();
            }

            let peers = Arc::clone(&self.shared.peers.read());
            if woken && self.runs_timers {
                self.send_initial_handshakes(&peers);
            }
            if packets {
                self.process_outbound(&peers, &mut outbound)?;
            }
            if datagrams {
                self.process_inbound(&peers, &mut inbound)?;
            }

            if self.runs_timers && last_tick.elapsed() >= TIMER_INTERVAL {
                last_tick = Instant::now();
                self.tick(&peers);
            }
        }
    }

    /// Encrypts packets from the TUN interface and sends them to peers.
    fn process_outbound(&mut self, peers: &Peers, buffers: &mut OutboundBuffers) -> io::Result<()> {
        let udp = (&self.socket, &self.state);

        for _ in 0..MAX_READS_PER_POLL {
            let OutboundBuffers { raw, packets, sizes } = buffers;
            let count = match self.device.recv_multiple(raw, packets, sizes, 0) {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // The interface is gone.
                Err(error) if error.raw_os_error().is_some() => return Err(error),
                // Drop a malformed packet from the kernel.
                Err(_) => continue,
            };

            for (packet, size) in packets.iter().zip(sizes.iter()).take(count) {
                let Some(packet) = packet.get(..*size) else { continue };
                let peer = Tunn::dst_address(packet).and_then(|to| peers.by_allowed_ip(to));
                if let Some(peer) = peer.filter(|_| packet.len() <= self.mtu) {
                    self.batch.add(udp, peer.config.endpoint, |out| peer.encrypt(packet, out));
                }
            }
        }

        self.batch.send(udp);
        Ok(())
    }

    /// Decrypts datagrams from peers and writes them to the TUN interface.
    fn process_inbound(&mut self, peers: &Peers, buffers: &mut InboundBuffers) -> io::Result<()> {
        let udp = (&self.socket, &self.state);

        for _ in 0..MAX_READS_PER_POLL {
            let received = {
                let mut slices: Vec<_> = buffers.datagrams.iter_mut().map(|buffer| IoSliceMut::new(buffer)).collect();
                self.state.recv((&self.socket).into(), &mut slices, &mut buffers.metas)
            };
            let count = match received {
                Ok(count) => count,
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                // For example an ICMP error from a node whose agent is restarting.
                Err(_) => continue,
            };

            for (bytes, meta) in buffers.datagrams.iter().zip(&buffers.metas).take(count) {
                let datagrams = bytes.get(..meta.len).unwrap_or_default().chunks(meta.stride.max(1));
                for datagram in datagrams {
                    let packet = buffers.decrypted.get_mut(buffers.ready);
                    let Some(packet) = packet else { continue };
                    packet.resize(VIRTIO_NET_HDR_LEN + datagram.len() + MAX_OVERHEAD, 0);
                    let Some(out) = packet.get_mut(VIRTIO_NET_HDR_LEN..) else { continue };

                    if let Some(length) =
                        handle_datagram(&self.shared, peers, udp, &mut self.batch, meta.addr, datagram, out)
                    {
                        packet.truncate(VIRTIO_NET_HDR_LEN + length);
                        buffers.ready += 1;
                    }

                    if buffers.ready == buffers.decrypted.len() {
                        write_to_tun(&self.device, buffers.ready, &mut buffers.decrypted, &mut buffers.table)?;
                        buffers.ready = 0;
                    }
                }
            }
        }

        write_to_tun(&self.device, buffers.ready, &mut buffers.decrypted, &mut buffers.table)?;
        buffers.ready = 0;
        self.batch.send(udp);
        Ok(())
    }

    fn send_initial_handshakes(&mut self, peers: &Peers) {
        let udp = (&self.socket, &self.state);
        for peer in peers.iter() {
            self.batch.add(udp, peer.config.endpoint, |out| peer.initial_handshake(out));
        }
        self.batch.send(udp);
    }

    fn tick(&mut self, peers: &Peers) {
        let udp = (&self.socket, &self.state);
        self.shared.local.limiter.reset_count();
        for peer in peers.iter().filter(|peer| peer.is_live()) {
            self.batch.add(udp, peer.config.endpoint, |out| peer.tick(out));
        }
        self.batch.send(udp);
    }
}

/// Decrypts a datagram and queues any replies. Returns the length of the inner packet.
fn handle_datagram(
    shared: &Shared,
    peers: &Peers,
    udp: (&UdpSocket, &UdpSocketState),
    batch: &mut Batch,
    from: SocketAddr,
    datagram: &[u8],
    out: &mut [u8],
) -> Option<usize> {
    let peer = match Tunn::parse_incoming_packet(datagram).ok()? {
        Packet::HandshakeInit(_) => {
            shared.local.limiter.reset_count();
            let mut cookie = [0; MAX_OVERHEAD];
            let verified = shared.local.limiter.verify_packet(Some(from.ip()), datagram, &mut cookie);

            let initiation = match verified {
                Ok(Packet::HandshakeInit(initiation)) => initiation,
                // Under load: send a cookie challenge, so that the sender proves its address first.
                Err(TunnResult::WriteToNetwork(cookie)) => {
                    let _ = udp.0.send_to(cookie, from);
                    return None;
                }
                _ => return None,
            };

            let handshake = parse_handshake_anon(&shared.local.private, &shared.local.public, &initiation).ok()?;
            peers.by_key(PublicKey(handshake.peer_static_public))?
        }
        Packet::HandshakeResponse(response) => peers.by_receiver_index(response.receiver_idx)?,
        Packet::PacketCookieReply(reply) => peers.by_receiver_index(reply.receiver_idx)?,
        Packet::PacketData(data) => match peers.by_receiver_index(data.receiver_idx) {
            Some(peer) => peer,
            None => {
                restart_handshake(peers, udp, batch, from);
                return None;
            }
        },
    };

    let endpoint = peer.config.endpoint;
    let mut replies = Vec::new();
    let decrypted = peer.decrypt(from.ip(), datagram, out, |response| replies.push(response.to_vec()));

    for response in replies {
        batch.add(udp, endpoint, |out| {
            out.get_mut(..response.len())?.copy_from_slice(&response);
            Some(response.len())
        });
    }

    match decrypted {
        Decrypted::Packet(length) => Some(length),
        Decrypted::NoPacket => None,
        Decrypted::UnknownSession => {
            restart_handshake(peers, udp, batch, from);
            None
        }
    }
}

/// Starts a new handshake right away with a peer that uses a session key lost in this process's restart.
fn restart_handshake(peers: &Peers, udp: (&UdpSocket, &UdpSocketState), batch: &mut Batch, from: SocketAddr) {
    if let Some(peer) = peers.by_endpoint_ip(from.ip()) {
        batch.add(udp, peer.config.endpoint, |out| peer.initiate_handshake(out));
    }
}

/// Writes decrypted packets to the TUN interface.
fn write_to_tun(device: &SyncDevice, ready: usize, decrypted: &mut [Vec<u8>], table: &mut GROTable) -> io::Result<()> {
    let Some(packets) = decrypted.get_mut(..ready).filter(|packets| !packets.is_empty()) else { return Ok(()) };
    match device.send_multiple(table, packets, VIRTIO_NET_HDR_LEN) {
        Err(error) if error.raw_os_error() == Some(libc::EBADFD) => Err(error),
        // Packets that the kernel rejects are lost, as on any link.
        _ => Ok(()),
    }
}

struct OutboundBuffers {
    raw: Vec<u8>,
    packets: Vec<Vec<u8>>,
    sizes: Vec<usize>,
}

impl OutboundBuffers {
    fn new(mtu: usize) -> Self {
        let packets = vec![vec![0; mtu]; IDEAL_BATCH_SIZE];
        Self { raw: vec![0; VIRTIO_NET_HDR_LEN + MAX_PACKET_LEN], packets, sizes: vec![0; IDEAL_BATCH_SIZE] }
    }
}

struct InboundBuffers {
    datagrams: Vec<Vec<u8>>,
    metas: Vec<RecvMeta>,
    /// Packets for the kernel; the first `ready` are filled.
    decrypted: Vec<Vec<u8>>,
    ready: usize,
    table: GROTable,
}

impl InboundBuffers {
    fn new() -> Self {
        const RECV_BATCH_SIZE: usize = 8;
        Self {
            datagrams: vec![vec![0; MAX_PACKET_LEN]; RECV_BATCH_SIZE],
            metas: vec![RecvMeta::default(); RECV_BATCH_SIZE],
            // With capacity for GRO to coalesce packets.
            decrypted: (0..IDEAL_BATCH_SIZE).map(|_| Vec::with_capacity(MAX_PACKET_LEN)).collect(),
            ready: 0,
            table: GROTable::default(),
        }
    }
}
