//! Follows Raft's elections and turns them into [`Leadership`].

use crate::codec::encode_bytes;
use crate::member::{Core, RaftState};
use crate::peers::FormerLeader;
use crate::raft::config::Timing;
use crate::raft::types::{Command, Member, Raft, is_voter, term_of};
use crate::rt::{self, Instant};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::vote::RaftLeaderId;
use raftsman_state::Txn;
use raftsman_state::store::{LeaderChange, Leadership, MemberInfo, Members, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// The longest wait between attempts to establish leadership.
const ESTABLISH_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Runs until Raft stops.
pub(crate) async fn follow_leadership(core: Arc<Core>, raft: Raft) {
    let mut metrics = raft.server_metrics();
    let mut established: Option<u64> = None;
    let mut stuck = core.peer_handler.stuck();
    let mut announced = core.peer_handler.announced_leader();
    let mut acting_term = core.acting_term.subscribe();

    loop {
        let stuck_now = *stuck.borrow_and_update();
        let announced_now = *announced.borrow_and_update();
        let mut state = {
            let current = metrics.borrow_watched();
            RaftState {
                term: current.vote.leader_id.term(),
                leader: current.current_leader,
                members: current.membership_config.clone(),
            }
        };

        // While its disk is stalled, Raft does not learn of a new leader.
        if announced_now.term > state.term {
            state.term = announced_now.term;
            state.leader = Some(announced_now.leader);
        }

        let is_leader = state.leader == Some(core.config.member);
        if is_leader {
            core.peer_handler.contacts().record(state.term, core.config.member, Instant::now());
        }

        publish_raft_state(&core, &state);
        publish_members(&core, &state);
        established = established.filter(|term| is_leader && !stuck_now && *term == state.term);
        let acting = *acting_term.borrow_and_update();
        publish(&core, &state, established.filter(|term| !core.config.tiebreaker || acting == Some(*term)));

        let changed = if is_leader && !stuck_now && established.is_none() {
            tokio::select! {
                biased;
                confirmed = establish(&raft, state.term) => {
                    established = confirmed.then_some(state.term);
                    if confirmed {
                        continue;
                    }
                    // Rejected or lost: retry, unless the state changes first.
                    tokio::select! {
                        biased;
                        changed = metrics.changed() => changed,
                        _ = rt::timeout(ESTABLISH_RETRY_DELAY, next_quorum_acknowledgement(&raft)) => Ok(()),
                    }
                }
                changed = metrics.changed() => changed,
            }
        } else {
            tokio::select! {
                biased;
                changed = metrics.changed() => changed,
                // Their senders live as long as `core`.
                _ = stuck.changed() => Ok(()),
                _ = announced.changed() => Ok(()),
                _ = acting_term.changed() => Ok(()),
            }
        };

        if changed.is_err() {
            break;
        }
    }

    core.end(stop_reason(&raft));
}

/// Why Raft has stopped.
fn stop_reason(raft: &Raft) -> StoreError {
    let running_state = raft.metrics().borrow_watched().running_state.clone();

    match running_state {
        // A requested shutdown would have been recorded first, so Raft or its state machine task has died.
        Ok(()) | Err(Fatal::Stopped) => StoreError::storage("Raft stopped unexpectedly; see the log"),
        Err(fatal) => StoreError::storage(fatal),
    }
}

fn publish_raft_state(core: &Core, state: &RaftState) {
    core.raft_state.send_if_modified(|before| {
        let changed = before != state;
        if changed {
            record_leader_change(core, before, state);
            *before = state.clone();
        }
        changed
    });
}

/// Logs a new leader or the loss of this member's leadership, if `state` has either. A new leader is also counted.
fn record_leader_change(core: &Core, before: &RaftState, state: &RaftState) {
    match state.leader {
        Some(leader) if before.leader != Some(leader) || before.term != state.term => {
            let reason = leader_change_reason(state, core, core.peer_handler.contacts().former());
            tracing::info!(term = state.term, leader, reason, "leadership has changed");

            let change = LeaderChange { term: state.term, leader, why: reason, ago_ms: 0 };
            *core.leader_change.lock() = Some((change, Instant::now()));
            core.metrics.leader_changes.inc();
        }
        None if before.leader == Some(core.config.member) => {
            tracing::info!(
                term = state.term,
                "this master is no longer the leader: it lost its quorum, or another member started an election"
            );
        }
        _ => {}
    }
}

/// Explains a leader change, as far as this member can tell.
fn leader_change_reason(state: &RaftState, core: &Core, former: Option<FormerLeader>) -> String {
    describe_leader_change(state, core.config.member, Timing::from_profile(core.config.profile).lease(), former)
}

fn describe_leader_change(state: &RaftState, me: u64, lease: Duration, former: Option<FormerLeader>) -> String {
    let Some(FormerLeader { leader, contact_gap, transferred }) = former else {
        return "no leader was known before".into();
    };

    let name = state.members.get_node(&leader).map_or_else(|| format!("member {leader}"), |member| member.name.clone());
    if transferred {
        format!("{name} transferred leadership")
    } else if leader == me {
        "this master led before, and lost its quorum or transferred leadership".into()
    } else if contact_gap < lease {
        // No election succeeds against a leader that was heard from this recently.
        format!("{name} transferred leadership, or lost its quorum")
    } else {
        format!("no heartbeat from {name} for {} ms", contact_gap.as_millis())
    }
}

fn publish(core: &Core, state: &RaftState, leading: Option<u64>) {
    let leading = leading.filter(|_| core.ended.borrow().is_none());
    core.lease.establish(leading);
    let leadership = Leadership { term: state.term, leader: state.leader, leading };
    core.leadership.send_if_modified(|before| {
        let changed = *before != leadership;
        *before = leadership;
        changed
    });
}

fn publish_members(core: &Core, state: &RaftState) {
    let member_at = |(id, member): (&u64, &Member)| MemberInfo {
        id: *id,
        name: member.name.clone(),
        address: member.address.clone(),
        voter: is_voter(&state.members, *id),
    };
    let members = Members { all: state.members.nodes().map(member_at).collect() };

    core.members.send_if_modified(|before| {
        let changed = **before != members;
        if changed {
            *before = Arc::new(members);
        }
        changed
    });
}

/// Establishes leadership by applying a no-op entry in `term`. Returns whether that succeeded.
async fn establish(raft: &Raft, term: u64) -> bool {
    let Ok(noop) = encode_bytes(&Txn::default()) else {
        return false;
    };
    match raft.client_write(Command(noop)).await {
        Ok(written) => term_of(&written.log_id) == term,
        Err(_) => false,
    }
}

/// Raft rejects a new leader's writes until a quorum has acknowledged one of its requests.
async fn next_quorum_acknowledgement(raft: &Raft) {
    let mut metrics = raft.metrics();
    let before = metrics.borrow_watched().last_quorum_acked;

    while metrics.changed().await.is_ok() {
        if metrics.borrow_watched().last_quorum_acked != before {
            return;
        }
    }

    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_reason_for_leader_change() {
        let node = |name: &str| Member { name: name.into(), address: String::new() };
        let members = [(1, node("m1")), (2, node("m2"))].into_iter().collect::<std::collections::BTreeMap<_, _>>();
        let members = openraft::Membership::new(vec![[1, 2].into()], members).unwrap();
        let members = Arc::new(crate::raft::types::Membership::new(None, members));
        let state = RaftState { term: 5, leader: Some(2), members };

        let lease = Duration::from_millis(160);
        let describe = |leader: u64, contact_gap: u64, transferred: bool, me: u64| {
            let contact_gap = Duration::from_millis(contact_gap);
            describe_leader_change(&state, me, lease, Some(FormerLeader { leader, contact_gap, transferred }))
        };

        assert_eq!(describe(1, 240, false, 2), "no heartbeat from m1 for 240 ms");
        assert_eq!(describe(1, 240, true, 2), "m1 transferred leadership");
        assert_eq!(describe(1, 20, false, 3), "m1 transferred leadership, or lost its quorum");
        assert!(describe(1, 900, false, 1).starts_with("this master led before"));
        assert_eq!(describe(9, 200, false, 2), "no heartbeat from member 9 for 200 ms");
        assert_eq!(describe_leader_change(&state, 2, lease, None), "no leader was known before");
    }
}
