//! Switches openraft's election timer on only while this member may campaign by it.
//!
//! `member::campaign` starts a follower's first campaign, and the timer would preempt its turns. So a follower's timer
//! runs only once it has had no request from its leader for the lease plus the longest election timeout. A leader's
//! never runs, nor that of a member that does not vote yet or has stopped serving. Votes and leases compare clocks and
//! do not depend on the timer.

use crate::member::Core;
use crate::peers::LeaderContacts;
use crate::raft::config::Timing;
use crate::raft::types::Raft;
use crate::rt;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;
use std::convert::Infallible;
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Role {
    Leader,
    /// Follows a leader whose last request arrived `since_contact` ago. A leadership transfer ends its lease.
    Follower {
        since_contact: Duration,
        has_lease: bool,
    },
    /// May campaign at any time.
    Other,
}

/// The time until the timer is needed, unless the role changes first; `None` if it is never needed.
fn time_until_needed(role: Role, timing: Timing) -> Option<Duration> {
    match role {
        Role::Leader => None,
        Role::Follower { since_contact, has_lease: true } => Some(timing.last_campaign().saturating_sub(since_contact)),
        Role::Follower { since_contact, has_lease: false } => Some(timing.election_min.saturating_sub(since_contact)),
        Role::Other => Some(Duration::ZERO),
    }
}

/// Switches the timer on and off.
pub(crate) async fn switch_election_timer(core: &Core, raft: &Raft) -> Infallible {
    let timing = Timing::from_profile(core.config.profile);
    let contacts = core.peer_handler.contacts();
    let mut metrics = raft.server_metrics();
    let mut can_vote = core.peer_handler.watch_can_vote();
    let mut ended = core.ended.subscribe();

    loop {
        let may_campaign = *can_vote.borrow_and_update() && ended.borrow_and_update().is_none();
        let until_needed = time_until_needed(role(raft, contacts), timing).filter(|_| may_campaign);
        let is_on = until_needed == Some(Duration::ZERO);
        if raft.runtime_config().is_elect_enabled() != is_on {
            raft.runtime_config().elect(is_on);
        }

        // Each heartbeat postpones this wait, so that it never wakes the thread while they arrive.
        let wait = until_needed.filter(|_| !is_on).unwrap_or(timing.heartbeat);
        let stopped = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_err(),
            // Their senders live as long as `core`.
            _ = can_vote.changed() => false,
            _ = ended.changed() => false,
            () = contacts.transfer_recorded() => false,
            _ = rt::timeout(wait, contacts.next_heartbeat()), if until_needed.is_some() => false,
        };
        if stopped {
            // That Raft has stopped is reported elsewhere.
            std::future::pending::<()>().await;
        }
    }
}

fn role(raft: &Raft, contacts: &LeaderContacts) -> Role {
    let metrics = raft.server_metrics();
    let metrics = metrics.borrow_watched();
    if metrics.state == ServerState::Leader {
        return Role::Leader;
    }

    // A sole voter campaigns without waiting for a timeout.
    let follows = metrics.current_leader.is_some_and(|leader| leader != metrics.id)
        && metrics.membership_config.voter_ids().count() > 1;
    // Requests of an earlier term do not reset Raft's election timer.
    let contact = contacts.last_contact_in(metrics.vote.leader_id.term()).filter(|_| follows);
    let has_lease = !contacts.is_transferring();

    contact.map_or(Role::Other, |contact| Role::Follower { since_contact: contact.elapsed(), has_lease })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Profile;

    #[test]
    fn timer_starts_after_the_last_turn_or_soon_after_a_transfer() {
        let timing = Timing::from_profile(Profile::Lan);
        let follower = |ms, has_lease| Role::Follower { since_contact: Duration::from_millis(ms), has_lease };
        let roles = [follower(20, true), follower(400, true), follower(20, false), Role::Other, Role::Leader];

        let waits = roles.map(|role| time_until_needed(role, timing).map(|wait| wait.as_millis()));

        assert_eq!(waits, [Some(300), Some(0), Some(60), Some(0), None]);
    }
}
