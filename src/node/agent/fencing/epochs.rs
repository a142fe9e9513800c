//! The lease's current epoch, and the epoch in which fenced pods may run.

use super::LeaseEpoch;
use tokio::sync::watch;

/// A fenced pod may run in a new epoch of the lease only after a full sync in it, because the masters may have replaced
/// the pod while the lease was expired. The main loop marks an epoch as synced, and the pod workers wait for that.
#[derive(Clone)]
pub struct LeaseEpochs {
    current: watch::Receiver<LeaseEpoch>,
    synced: watch::Sender<u32>,
}

impl LeaseEpochs {
    pub fn new(current: watch::Receiver<LeaseEpoch>) -> Self {
        Self { current, synced: watch::Sender::new(0) }
    }

    pub fn current(&self) -> LeaseEpoch {
        *self.current.borrow()
    }

    /// The epoch since whose start the masters have sent a full sync.
    pub fn synced(&self) -> u32 {
        *self.synced.borrow()
    }

    pub fn subscribe_synced(&self) -> watch::Receiver<u32> {
        self.synced.subscribe()
    }

    pub fn mark_synced(&self, epoch: u32) {
        self.synced.send_if_modified(|synced| std::mem::replace(synced, epoch) != epoch);
    }
}
