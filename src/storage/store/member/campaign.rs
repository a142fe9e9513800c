//! Starts a follower's first campaign after its leader has gone silent.
//!
//! openraft campaigns at a random time between the lease plus the shortest election timeout and the lease plus the
//! longest. Idle heartbeats need the first part of that range, and the rest is too short for random times to prevent
//! split votes. So the followers take turns in it. Later attempts are openraft's (`member::election_timer`).
//!
//! A leader's host that refuses connections shows that its process has exited. Then there is nothing to wait for
//! except the lease, so there are earlier turns for that case.
//!
//! Only availability depends on any of this. A campaign starts with a pre-vote, and Raft neither starts nor grants one
//! during a lease.
//!
//! With the LAN profile, the lease lasts 160 ms. The early turns begin at 170 ms, and the others, as after a power
//! failure or a partition, at 300 ms.

use crate::member::{Core, is_tiebreaker};
use crate::peers::LeaderContacts;
use crate::raft::config::Timing;
use crate::raft::types::{Member, Raft, Vote};
use crate::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::vote::RaftLeaderId;
use std::sync::Arc;
use std::time::Duration;

/// A time at which a follower may campaign.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Turn {
    /// Time since the last contact with the leader.
    after: Duration,
    /// The turn applies only if the leader's host refuses connections.
    needs_refusal: bool,
}

/// Plans the turns of the follower at `position` among `count` followers.
fn plan_turns(timing: Timing, position: usize, count: usize) -> Vec<Turn> {
    let interval = timing.heartbeat;
    let first_regular = timing.first_campaign();

    // The other followers' leases may end slightly later than this one's.
    let first_early = timing.lease() + interval / 3;
    let early_times = std::iter::successors(Some(first_early), |after| Some(*after + interval));
    let early_times = early_times.take_while(|after| *after + interval <= first_regular);
    let early_turns = early_times.skip(position).step_by(count).map(|after| Turn { after, needs_refusal: true });

    // The last quarter is a margin before openraft's election timer starts on all followers at once.
    let window = (timing.last_campaign() - first_regular) * 3 / 4;
    let offset = window * position as u32 / (count as u32 - 1).max(1);

    early_turns.chain([Turn { after: first_regular + offset, needs_refusal: false }]).collect()
}

/// The leader that this member follows, and this member's turns to replace it.
struct Succession {
    vote: Vote,
    leader: u64,
    node: Member,
    turns: Vec<Turn>,
}

impl Succession {
    /// `None` unless this member follows a leader, votes, and is not a tiebreaker.
    fn current(core: &Core, raft: &Raft, timing: Timing) -> Option<Self> {
        let metrics = raft.server_metrics().borrow_watched().clone();
        let leader = metrics.current_leader?;
        let node = metrics.membership_config.get_node(&leader)?.clone();

        let view = core.published.view();
        let voters = metrics.membership_config.voter_ids();
        let followers: Vec<u64> = voters.filter(|id| *id != leader && !is_tiebreaker(&view, *id)).collect();
        let index = followers.iter().position(|id| *id == metrics.id)?;

        // The order rotates with the term, so that no member is always preferred.
        let rotation = (metrics.vote.leader_id.term() % followers.len() as u64) as usize;
        let turns = plan_turns(timing, (index + rotation) % followers.len(), followers.len());

        Some(Self { vote: metrics.vote, leader, node, turns })
    }
}

/// Campaigns whenever the leader has gone silent. Never returns.
pub(crate) async fn campaign_on_silence(core: Arc<Core>) {
    let raft = core.wait_for_raft().await;
    let timing = Timing::from_profile(core.config.profile);
    let contacts = core.peer_handler.contacts();

    loop {
        let last_contact = wait_for_silence(contacts, timing.lease()).await;
        take_turns(&core, &raft, timing, last_contact).await;

        while contacts.last_contact() == Some(last_contact) {
            contacts.next_heartbeat().await;
        }
    }
}

/// Waits until no leader has been heard from for `duration`, and returns the time of the last contact.
async fn wait_for_silence(contacts: &LeaderContacts, duration: Duration) -> Instant {
    loop {
        match contacts.last_contact() {
            Some(contact) if contact.elapsed() >= duration => return contact,
            // Each heartbeat postpones the timer, so that it never wakes the thread while they arrive.
            Some(contact) => rt::timeout_at(contact + duration, contacts.next_heartbeat()).await.unwrap_or(()),
            None => contacts.next_heartbeat().await,
        }
    }
}

/// Returns after the last turn, or once a leader is heard from or an election has begun.
async fn take_turns(core: &Core, raft: &Raft, timing: Timing, last_contact: Instant) {
    let Some(succession) = Succession::current(core, raft, timing) else { return };
    let contacts = core.peer_handler.contacts();
    let probe_timeout = timing.heartbeat;

    for turn in &succession.turns {
        rt::sleep_until(last_contact + turn.after).await;

        let is_timer_on = contacts.is_transferring() || last_contact.elapsed() >= timing.last_campaign();
        if is_timer_on || contacts.last_contact() != Some(last_contact) {
            return;
        }

        if turn.needs_refusal {
            let probe = core.transport.refuses_connections(succession.leader, &succession.node);
            if rt::timeout(probe_timeout, probe).await != Ok(true) {
                continue;
            }
        }

        // The metrics show a vote only once it is on disk.
        let vote = raft.with_raft_state(|state| *state.vote_ref()).await;
        if !vote.is_ok_and(|vote| vote == succession.vote) {
            return;
        }

        // A triggered campaign ignores openraft's switch for elections.
        if core.peer_handler.can_vote() && core.check_running().is_ok() {
            let pre_vote = true;
            // This fails only if Raft has stopped, which is reported elsewhere.
            let _ = raft.trigger().elect(pre_vote).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Profile;

    #[test]
    fn two_followers_alternate() {
        let timing = Timing::from_profile(Profile::Lan);
        let times = |position| -> Vec<u128> {
            plan_turns(timing, position, 2).iter().map(|turn| turn.after.as_millis()).collect()
        };

        assert_eq!(times(0), [170, 230, 300]);
        assert_eq!(times(1), [200, 260, 315]);
    }

    /// The reference is openraft's own schedule with heartbeats at the normal interval.
    #[test]
    fn turns_are_distinct_and_keep_the_pause_tolerance_and_the_failover_bound() {
        for timing in [Profile::Lan, Profile::Wan].map(Timing::from_profile) {
            let tolerated_pause = timing.lease() + timing.election_min - timing.heartbeat;
            let bound = timing.lease() + timing.election_max;

            for count in 1..=8 {
                let plans: Vec<Vec<Turn>> = (0..count).map(|position| plan_turns(timing, position, count)).collect();

                for plan in &plans {
                    let (regular, early) = plan.split_last().unwrap();
                    assert!(!regular.needs_refusal && regular.after < bound, "{plan:?}");
                    assert!(regular.after - timing.idle_heartbeat() >= tolerated_pause, "{plan:?}");
                    assert!(early.iter().all(|turn| turn.needs_refusal && turn.after > timing.lease()), "{plan:?}");
                }

                let mut times: Vec<Duration> = plans.iter().flatten().map(|turn| turn.after).collect();
                times.sort_unstable();
                assert!(times.windows(2).all(|pair| pair[0] < pair[1]), "{times:?}");
            }
        }
    }
}
