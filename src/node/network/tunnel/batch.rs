//! Batches datagrams to one peer into as few system calls as possible (UDP GSO).

use nix::poll::{PollFd, PollFlags, poll};
use quinn_udp::{Transmit, UdpSocketState};
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::AsFd;

/// The kernel's limit for one send.
const MAX_BATCH_BYTES: usize = 65_000;
/// How long to wait for a full send queue before dropping the batch.
const SEND_TIMEOUT_MS: u8 = 20;

/// Pending datagrams. All but the last have the same length.
pub struct Batch {
    bytes: Vec<u8>,
    max_datagram_len: usize,
    end: usize,
    segment_len: usize,
    count: usize,
    destination: Option<SocketAddr>,
}

impl Batch {
    pub fn new(max_datagram_len: usize) -> Self {
        Self {
            bytes: vec![0; MAX_BATCH_BYTES + max_datagram_len],
            max_datagram_len,
            end: 0,
            segment_len: 0,
            count: 0,
            destination: None,
        }
    }

    /// Appends the datagram that `write` produces, if any. Flushes first if it cannot join the batch.
    pub fn add(
        &mut self,
        udp: (&UdpSocket, &UdpSocketState),
        to: SocketAddr,
        write: impl FnOnce(&mut [u8]) -> Option<usize>,
    ) {
        if self.destination != Some(to)
            || self.end + self.max_datagram_len > MAX_BATCH_BYTES
            || self.count >= udp.1.max_gso_segments()
        {
            self.send(udp);
            self.destination = Some(to);
        }

        let Some(length) = self.bytes.get_mut(self.end..).and_then(write) else { return };
        if self.count > 0 && length > self.segment_len {
            let start = self.end;
            self.send(udp);
            self.bytes.copy_within(start..start + length, 0);
            self.destination = Some(to);
        }

        if self.count == 0 {
            self.segment_len = length;
        }
        self.end += length;
        self.count += 1;

        if length < self.segment_len {
            self.send(udp);
        }
    }

    /// Sends the pending datagrams.
    pub fn send(&mut self, (socket, state): (&UdpSocket, &UdpSocketState)) {
        let end = std::mem::take(&mut self.end);
        let count = std::mem::take(&mut self.count);
        let (Some(destination), Some(contents)) = (self.destination.take(), self.bytes.get(..end)) else { return };
        if count == 0 {
            return;
        }

        let segment_size = (count > 1).then_some(self.segment_len);
        let transmit = Transmit { destination, ecn: None, contents, segment_size, src_ip: None };
        let would_block = |sent: &std::io::Result<()>| {
            sent.as_ref().is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock)
        };

        let mut sent = state.try_send(socket.into(), &transmit);
        if would_block(&sent) {
            let _ = poll(&mut [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)], SEND_TIMEOUT_MS);
            sent = state.try_send(socket.into(), &transmit);
        }

        if let Err(error) = sent {
            // The original senders will retransmit.
            tracing::debug!(%destination, %error, "failed to send tunnel packets");
        }
    }
}
