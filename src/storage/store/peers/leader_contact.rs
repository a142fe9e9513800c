//! Tracks the last contact with each leader, to time campaigns and to explain leader changes.

use crate::rt::Instant;
use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Debug, Default)]
pub(crate) struct LeaderContacts {
    state: Mutex<State>,
    transfer: Notify,
    heartbeat: Notify,
}

#[derive(Debug, Default)]
struct State {
    last: Option<Contact>,
    /// The current leader has offered leadership to this member.
    transfer_offered: bool,
    former: Option<FormerLeader>,
}

#[derive(Debug, Clone, Copy)]
struct Contact {
    term: u64,
    leader: u64,
    at: Instant,
}

/// The leader before the current one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FormerLeader {
    pub(crate) leader: u64,
    /// Time from its last contact to the first of its successor.
    pub(crate) contact_gap: Duration,
    /// Whether it offered leadership to this member.
    pub(crate) transferred: bool,
}

impl LeaderContacts {
    /// Records a contact from the leader of `term`.
    pub(crate) fn record(&self, term: u64, leader: u64, now: Instant) {
        let mut state = self.state.lock();
        match state.last {
            // A message that was in flight when a new leader was elected.
            Some(last) if last.term > term => return,
            Some(last) if last.term < term => {
                let transferred = std::mem::take(&mut state.transfer_offered);
                let contact_gap = if now > last.at { now - last.at } else { Duration::ZERO };
                state.former = Some(FormerLeader { leader: last.leader, contact_gap, transferred });
            }
            _ => {}
        }

        state.last = Some(Contact { term, leader, at: now });
    }

    /// Wakes the tasks that wait for a heartbeat. Called when this member receives one, or sends one as the leader.
    pub(crate) fn notify_heartbeat(&self) {
        self.heartbeat.notify_waiters();
    }

    /// Completes at the next call of [`Self::notify_heartbeat`], for which the Raft thread is awake anyway.
    pub(crate) async fn next_heartbeat(&self) {
        self.heartbeat.notified().await;
    }

    /// Records that the leader asked this member to take over.
    pub(crate) fn record_transfer(&self) {
        self.state.lock().transfer_offered = true;
        self.transfer.notify_one();
    }

    /// Whether the current leader has announced a transfer, which ends the lease that this member grants it.
    pub(crate) fn is_transferring(&self) -> bool {
        self.state.lock().transfer_offered
    }

    /// Completes after a call of [`Self::record_transfer`]. Only one task may wait.
    pub(crate) async fn transfer_recorded(&self) {
        self.transfer.notified().await;
    }

    /// When a leader was last heard from; `None` if this process knows of none.
    pub(crate) fn last_contact(&self) -> Option<Instant> {
        self.state.lock().last.map(|contact| contact.at)
    }

    /// When the leader of `term` was last heard from; `None` unless it is the newest leader known.
    pub(crate) fn last_contact_in(&self, term: u64) -> Option<Instant> {
        self.state.lock().last.filter(|contact| contact.term == term).map(|contact| contact.at)
    }

    /// The previous leader; `None` if this process knows of none.
    pub(crate) fn former(&self) -> Option<FormerLeader> {
        self.state.lock().former
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_contact_gap_and_transfer_of_former_leader() {
        let start = Instant::now();
        let at = |ms: u64| start + Duration::from_millis(ms);
        let contacts = LeaderContacts::default();

        contacts.record(1, 7, at(0));
        contacts.record(1, 7, at(30));
        assert_eq!(contacts.former(), None);

        contacts.record(2, 8, at(250));
        contacts.record(1, 7, at(251));
        contacts.record(2, 8, at(280));
        assert_eq!((contacts.last_contact_in(2), contacts.last_contact_in(3)), (Some(at(280)), None));
        let contact_gap = Duration::from_millis(220);
        assert_eq!(contacts.former(), Some(FormerLeader { leader: 7, contact_gap, transferred: false }));

        contacts.record_transfer();
        assert!(contacts.is_transferring());
        assert_eq!(futures::FutureExt::now_or_never(contacts.transfer_recorded()), Some(()));

        contacts.record(3, 9, at(290));
        assert!(!contacts.is_transferring());
        let contact_gap = Duration::from_millis(10);
        assert_eq!(contacts.former(), Some(FormerLeader { leader: 8, contact_gap, transferred: true }));

        contacts.record(4, 8, at(300));
        assert_eq!(contacts.former().map(|former| former.transferred), Some(false), "an offer counts once");
    }
}
