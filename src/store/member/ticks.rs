//! Suspends openraft's ticker while no election can be due.
//!
//! The ticker fires six times per heartbeat interval, which is half of the wake-ups of a master at rest. A tick only
//! sends a leader's heartbeat and checks the election timer. So a leader triggers its heartbeats from one timer here,
//! and a follower ticks only once it has had no request from its leader for the lease plus the shortest election
//! timeout, before which Raft never campaigns. Votes and leases compare clocks and do not depend on ticks.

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Plan {
    ticks: bool,
    heartbeat: bool,
    /// Time until the next plan, unless the role changes first.
    wait: Duration,
}

fn plan(role: Role, timing: Timing) -> Plan {
    let (interval, election) = (Duration::from_millis(timing.heartbeat), Duration::from_millis(timing.election.0));
    let until_campaign = match role {
        Role::Leader => return Plan { ticks: false, heartbeat: true, wait: interval },
        Role::Follower { since_contact, has_lease: true } => (timing.lease() + election).saturating_sub(since_contact),
        Role::Follower { since_contact, has_lease: false } => election.saturating_sub(since_contact),
        Role::Other => Duration::ZERO,
    };
    let ticks = until_campaign.is_zero();
    Plan { ticks, heartbeat: false, wait: if ticks { interval } else { until_campaign } }
}

/// Switches the ticker on and off, and sends a leader's heartbeats.
pub(crate) async fn pace_ticks(raft: &Raft, contacts: &LeaderContacts, timing: Timing) -> Infallible {
    let mut metrics = raft.server_metrics();
    loop {
        let plan = plan(role(raft, contacts), timing);
        raft.runtime_config().tick(plan.ticks);
        if plan.heartbeat {
            // This fails only if Raft has stopped, which is reported elsewhere.
            let _ = raft.trigger().heartbeat().await;
        }
        // A transfer makes a follower the leader at any time, and its first heartbeat is due at once.
        let stopped = tokio::select! {
            biased;
            changed = metrics.changed() => changed.is_err(),
            () = contacts.transfer_recorded() => false,
            () = rt::sleep(plan.wait) => false,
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
    fn follower_ticks_from_its_earliest_campaign() {
        for timing in [Profile::Lan, Profile::Wan].map(Timing::from_profile) {
            let election = Duration::from_millis(timing.election.0);
            for (has_lease, earliest) in [(true, timing.lease() + election), (false, election)] {
                for since_contact in (0..2 * timing.election.1).map(Duration::from_millis) {
                    let plan = plan(Role::Follower { since_contact, has_lease }, timing);
                    assert_eq!((plan.ticks, plan.heartbeat), (since_contact >= earliest, false), "{since_contact:?}");
                    assert!(plan.ticks || since_contact + plan.wait == earliest, "{since_contact:?}: {plan:?}");
                }
            }
        }
    }

    #[test]
    fn leader_wakes_once_per_heartbeat_and_candidate_ticks() {
        let (timing, wait) = (Timing::from_profile(Profile::Lan), Duration::from_millis(30));
        assert_eq!(plan(Role::Leader, timing), Plan { ticks: false, heartbeat: true, wait });
        assert_eq!(plan(Role::Other, timing), Plan { ticks: true, heartbeat: false, wait });
    }
}
