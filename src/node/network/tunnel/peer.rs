//! A tunnel peer and its WireGuard session.

use super::PrivateKey;
use crate::links::backends::EncryptedPeer;
use boringtun::noise::errors::WireGuardError::{InvalidAeadTag, NoCurrentSession, WrongIndex};
use boringtun::noise::rate_limiter::RateLimiter;
use boringtun::noise::{Tunn, TunnResult};
use boringtun::x25519;
use nix::sys::eventfd::{EfdFlags, EventFd};
use parking_lot::Mutex;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Buffer space for the protocol's per-packet overhead, and for its longest control message.
pub const MAX_OVERHEAD: usize = 256;

/// Minimum interval between handshakes that no outgoing packet triggered.
const MIN_HANDSHAKE_INTERVAL: Duration = Duration::from_secs(1);

/// This node's side of all sessions.
pub struct LocalNode {
    pub private: x25519::StaticSecret,
    pub public: x25519::PublicKey,
    /// Limits the work that unauthenticated senders can cause. Each session has its own limiter too, because all peers
    /// answer at once when a node starts.
    pub limiter: RateLimiter,
    /// Signalled when a session becomes active.
    pub waker: Arc<EventFd>,
}

impl LocalNode {
    /// `handshake_rate_limit` is the number of handshakes per second that are answered without a cookie challenge.
    ///
    /// # Errors
    /// The process has too many open files.
    pub fn new(key: &PrivateKey, handshake_rate_limit: u64) -> io::Result<Self> {
        let private = key.secret();
        let public = x25519::PublicKey::from(&private);
        let waker = EventFd::from_flags(EfdFlags::EFD_CLOEXEC | EfdFlags::EFD_NONBLOCK)?;
        Ok(Self { private, public, limiter: RateLimiter::new(&public, handshake_rate_limit), waker: Arc::new(waker) })
    }
}

/// The result of decrypting a datagram.
pub enum Decrypted {
    /// An IP packet of this length.
    Packet(usize),
    /// A control message, or a datagram that was dropped.
    NoPacket,
    /// Encrypted with a session key that this node does not have, perhaps because it restarted.
    UnknownSession,
}

/// The session with one peer.
pub struct Peer {
    pub config: EncryptedPeer,
    tunn: Mutex<Tunn>,
    /// The session's timers need to run.
    live: AtomicBool,
    /// Signalled when `live` becomes true.
    waker: Arc<EventFd>,
    last_handshake: Mutex<Option<Instant>>,
    /// The initial handshake has not been sent yet.
    needs_handshake: AtomicBool,
}

impl Peer {
    /// `index` is the session's unique ID, below 2^24.
    pub fn new(config: EncryptedPeer, index: u32, local: &LocalNode) -> Self {
        let public = x25519::PublicKey::from(config.key.0);
        let tunn = Tunn::new(local.private.clone(), public, None, None, index, None);
        let live = AtomicBool::new(false);
        let waker = Arc::clone(&local.waker);

        Self {
            config,
            tunn: Mutex::new(tunn),
            live,
            waker,
            last_handshake: Mutex::default(),
            needs_handshake: AtomicBool::new(true),
        }
    }

    fn wake(&self) {
        if !self.live.swap(true, Ordering::Relaxed) {
            // The write cannot overflow, because the reader resets the counter.
            let _ = self.waker.write(1);
        }
    }

    /// Encrypts a packet into `out`, which must be [`MAX_OVERHEAD`] longer than the packet, and returns the length to
    /// send. Without a session key the packet is queued, and the output is a handshake initiation.
    pub fn encrypt(&self, packet: &[u8], out: &mut [u8]) -> Option<usize> {
        self.wake();
        outgoing_len(&self.tunn.lock().encapsulate(packet, out))
    }

    /// Starts a handshake unless one is in progress or was just sent. Rate limited, because anyone can send
    /// undecryptable datagrams.
    pub fn initiate_handshake(&self, out: &mut [u8]) -> Option<usize> {
        let mut last_handshake = self.last_handshake.lock();
        if last_handshake.is_some_and(|last| last.elapsed() < MIN_HANDSHAKE_INTERVAL) {
            return None;
        }
        *last_handshake = Some(Instant::now());
        self.wake();
        outgoing_len(&self.tunn.lock().format_handshake_initiation(out, false))
    }

    /// Starts the first handshake, once. The peer may have tried before this node knew it, and would then wait 5 s.
    pub fn initial_handshake(&self, out: &mut [u8]) -> Option<usize> {
        if self.needs_handshake.swap(false, Ordering::Relaxed) { self.initiate_handshake(out) } else { None }
    }

    /// Decrypts a datagram into `out`. Datagrams for the peer are passed to `send`.
    pub fn decrypt(&self, from: IpAddr, datagram: &[u8], out: &mut [u8], mut send: impl FnMut(&[u8])) -> Decrypted {
        self.wake();

        let mut tunn = self.tunn.lock();
        let (length, sender) = match tunn.decapsulate(Some(from), datagram, out) {
            TunnResult::WriteToTunnelV4(packet, sender) => (packet.len(), IpAddr::V4(sender)),
            TunnResult::WriteToTunnelV6(packet, sender) => (packet.len(), IpAddr::V6(sender)),
            TunnResult::Err(NoCurrentSession | WrongIndex | InvalidAeadTag) => return Decrypted::UnknownSession,
            TunnResult::Err(_) => return Decrypted::NoPacket,
            control => {
                if let TunnResult::WriteToNetwork(reply) = control {
                    send(reply);
                }

                // Send the packets that were queued for the new session key.
                while let TunnResult::WriteToNetwork(queued) = tunn.decapsulate(None, &[], out) {
                    send(queued);
                }
                return Decrypted::NoPacket;
            }
        };

        let is_allowed = self.config.allowed_ips.iter().any(|range| range.contains(&sender));
        if is_allowed { Decrypted::Packet(length) } else { Decrypted::NoPacket }
    }

    /// Runs the rekey and expiry timers. Returns the length of a datagram to send, if any.
    pub fn tick(&self, out: &mut [u8]) -> Option<usize> {
        if !self.live.load(Ordering::Relaxed) {
            return None;
        }
        match self.tunn.lock().update_timers(out) {
            TunnResult::Err(_) => {
                self.live.store(false, Ordering::Relaxed);
                None
            }
            result => outgoing_len(&result),
        }
    }

    /// Whether [`Peer::tick`] needs to run.
    pub fn is_live(&self) -> bool {
        self.live.load(Ordering::Relaxed)
    }
}

fn outgoing_len(result: &TunnResult<'_>) -> Option<usize> {
    match result {
        TunnResult::WriteToNetwork(packet) => Some(packet.len()),
        _ => None,
    }
}
