//! Holds packets back in user space, for kernels with or without netem.

use std::io;
use std::sync::mpsc::{Sender, SyncSender, channel, sync_channel};
use std::time::Instant;

const MAX_QUEUED_PACKETS: usize = 16_384;

/// Sends packets in order, each at its due time. When it is dropped, it sends the remaining ones at once.
pub struct DelayLine {
    queue: SyncSender<(Instant, Vec<u8>)>,
    _open: Sender<()>,
}

impl DelayLine {
    /// Starts the thread that calls `send`.
    pub fn start(mut send: impl FnMut(&[u8]) + Send + 'static) -> io::Result<Self> {
        let (queue, packets) = sync_channel::<(Instant, Vec<u8>)>(MAX_QUEUED_PACKETS);
        let (open, closed) = channel::<()>();

        std::thread::Builder::new().name("delay-line".to_owned()).spawn(move || {
            for (due, packet) in packets {
                let _ = closed.recv_timeout(due.saturating_duration_since(Instant::now()));
                send(&packet);
            }
        })?;

        Ok(Self { queue, _open: open })
    }

    /// Queues a packet, or drops it if the queue is full.
    pub fn push(&self, due: Instant, packet: &[u8]) {
        let _ = self.queue.try_send((due, packet.to_vec()));
    }
}
