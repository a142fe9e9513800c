//! The keys of a resync. They are only listed here: a key gets a queue entry when it is popped.

use super::{Origin, Popped, WorkQueue};
use crate::WorkKey;
use raftsman_util::fair_queue::FairQueue;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Resync {
    keys: FairQueue<WorkKey>,
    /// The keys are to be listed again, once the current ones have been popped.
    is_requested: bool,
    pub due: Option<Duration>,
    pub running: usize,
}

impl Resync {
    pub fn promote(&mut self, now: Duration) {
        self.is_requested |= self.due.take_if(|due| *due <= now).is_some();
    }
}

impl WorkQueue {
    /// Requests a resync for `due`, unless one is already requested for earlier.
    pub(crate) fn request_resync(&mut self, due: Duration) {
        self.resync.due = Some(self.resync.due.map_or(due, |earlier| earlier.min(due)));
    }

    /// Whether the caller must now list the keys and pass them to [`Self::begin_resync`]. A resync in progress is
    /// finished first, so that repeated requests cannot starve its last keys.
    pub(crate) fn take_resync_request(&mut self) -> bool {
        self.resync.keys.is_empty() && std::mem::take(&mut self.resync.is_requested)
    }

    pub(crate) fn begin_resync(&mut self, keys: FairQueue<WorkKey>) {
        self.resync.keys = keys;
    }

    /// Whether there are keys to list or to pop.
    pub(crate) fn has_resync_work(&self) -> bool {
        if self.resync.keys.is_empty() { self.resync.is_requested } else { self.has_resync_capacity() }
    }

    fn has_resync_capacity(&self) -> bool {
        self.running.limit.is_none_or(|limit| self.resync.running < limit)
    }

    /// The next key of the resync that is neither ready nor running.
    pub(crate) fn pop_resync(&mut self) -> Option<Popped> {
        while self.has_resync_capacity() {
            let key = self.resync.keys.pop()?;
            match self.items.get_mut(&key) {
                // Its plan may predate the changes that were missed.
                Some(item) if item.running.is_some() => item.dirty = true,
                Some(item) if item.ready => {}
                _ => {
                    self.resync.running += 1;
                    return Some(self.start(key, Origin::Resync));
                }
            }
        }

        None
    }
}
