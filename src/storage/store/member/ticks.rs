//! Suspends openraft's ticker while no election can be due.
//!
//! The ticker fires six times per heartbeat interval, and a tick only sends a leader's heartbeat and checks the election
//! timer. `member::heartbeats` does the former, and `member::campaign` starts a follower's first campaign. So a leader
//! never ticks, and a follower only once it has had no request from its leader for the lease plus the longest election
//! timeout. Votes and leases compare clocks and do not depend on ticks.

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

/// The time until the ticker is needed, unless the role changes first; `None` if it is never needed.
fn time_until_ticks(role: Role, timing: Timing) -> Option<Duration> {
    match role {
        Role::Leader => None,
        Role::Follower { since_contact, has_lease: true } => Some(timing.last_campaign().saturating_sub(since_contact)),
        Role::Follower { since_contact, has_lease: false } => Some(timing.election_min.saturating_sub(since_contact)),
        Role::Other => Some(Duration::ZERO),
    }
}

/// Switches the ticker on and off.
pub(crate) async fn pace_ticks(raft: &Raft, contacts: &LeaderContacts, timing: Timing) -> Infallible {
    let mut metrics = raft.server_metrics();
    let mut was_ticking = None;

    loop {
        let until_ticks = time_until_ticks(role(raft, contacts), timing);
        let is_ticking = until_ticks == Some(Duration::ZERO);
        if was_ticking.replace(is_ticking) != Some(is_ticking) {
            raft.runtime_config().tick(is_ticking);
        }

        // Each heartbeat postpones the timer, so that it never wakes the thread while they arrive.
        let wait = until_ticks.filter(|_| !is_ticking).unwrap_or(timing.heartbeat);
        let stopped = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_err(),
            () = contacts.transfer_recorded() => false,
            _ = rt::timeout(wait, contacts.next_heartbeat()), if until_ticks.is_some() => false,
        };
        if stopped {
            return std::future::pending().await;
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
    fn ticker_starts_after_the_last_turn_or_soon_after_a_transfer() {
        let timing = Timing::from_profile(Profile::Lan);
        let follower = |ms, has_lease| Role::Follower { since_contact: Duration::from_millis(ms), has_lease };
        let roles = [follower(20, true), follower(400, true), follower(20, false), Role::Other, Role::Leader];

        let waits = roles.map(|role| time_until_ticks(role, timing).map(|wait| wait.as_millis()));

        assert_eq!(waits, [Some(300), Some(0), Some(60), Some(0), None]);
    }
}
