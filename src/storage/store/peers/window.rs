//! Decides with which members this one speaks the protocol of the oldest supported release.
//!
//! Requests of that release cannot be told from those of the releases before it, and neither side reports its version.
//! The cluster level tells them apart instead: once it has reached [`OLDEST_PEER`], every member has run a supported
//! release, and an older binary stops by itself at the entry that raised the level.
//!
//! Below that level, this member therefore names its cluster in a way that only its own release understands, and demands
//! the same of its callers. Masters that were all stopped and upgraded then form a quorum on old data, while a master that
//! still runs an old binary neither gets nor gives a vote or an entry. Asking each peer for its version would not be
//! enough, because its process can be replaced between the question and the next request.

use crate::raft::Published;
use raftsman_state::level::{OLDEST_PEER, cluster_level, member_level};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct Window {
    published: Arc<Published>,
    /// Another master has reported a cluster level of at least [`OLDEST_PEER`].
    is_confirmed: AtomicBool,
}

impl Window {
    pub(crate) fn new(published: Arc<Published>) -> Self {
        Self { published, is_confirmed: AtomicBool::new(false) }
    }

    /// See [`crate::RaftStore::confirm_cluster_level`].
    pub(crate) fn confirm(&self) {
        self.is_confirmed.store(true, Ordering::Release);
    }

    /// Whether `member` may take part with the oldest supported release.
    pub(crate) fn admits_oldest_release(&self, member: u64) -> bool {
        let view = self.published.view();
        if cluster_level(&view) < OLDEST_PEER {
            return self.is_confirmed.load(Ordering::Acquire);
        }

        // The level may have been raised without a member that was down; see the master's `level` module.
        member_level(&view, member).is_none_or(|level| level >= OLDEST_PEER)
    }
}
