//! Executes membership plans on the leader.

use crate::member::heartbeats::send_round;
use crate::member::membership::plan::{MemberStatus, Plan, PlanError, Roster, Step, plan};
use crate::member::membership::record::{self, Record};
use crate::member::{Core, is_tiebreaker};
use crate::peers::PeerError;
use crate::raft::config::Timing;
use crate::raft::types::{LogId, Member, Membership, Raft, TypeConfig};
use crate::rt::{self, Instant, timeout, timeout_at};
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, RaftError};
use openraft::raft::Precondition;
use raftsman_raft::messages::VoteRequest;
use raftsman_state::Outcome;
use raftsman_state::store::{ChangeError, ChangeOutcome, MemberChange, StoreError};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long a change waits for the previous one.
const LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// How long to wait for a learner to catch up before telling the caller to retry.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// Interval for polling a member's progress.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// How long a leader waits for its successor to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a leaving member gets to finish its clients' writes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

type Result<T> = std::result::Result<T, ChangeError>;

/// A member did not respond to a pre-vote.
#[derive(Debug, thiserror::Error)]
#[error("{name} does not vote yet: {source}")]
pub(crate) struct NotVoting {
    name: String,
    source: PeerError,
}

fn outcome_unknown(reason: impl std::fmt::Display) -> ChangeError {
    ChangeError::OutcomeUnknown(reason.to_string())
}

fn retry_later(error: PlanError) -> ChangeError {
    let (PlanError::Rejected(reason) | PlanError::NotFound(reason) | PlanError::Lagging(reason)) = error;
    ChangeError::NotYet(reason)
}

fn from_store_error(error: StoreError) -> ChangeError {
    match error {
        StoreError::Unknown { .. } => outcome_unknown(error),
        other => ChangeError::NotYet(other.to_string()),
    }
}

impl Core {
    /// Makes a change if this member leads. The change continues if the caller is cancelled.
    pub(crate) async fn change_members(self: &Arc<Self>, change: MemberChange) -> Result<ChangeOutcome> {
        let core = self.clone();
        let work = rt::spawn(async move {
            let changed = core.change(&change).await;
            if changed.is_err() {
                // Wake the reconciler to finish a partial change: no other event may come for a long time.
                core.raft_state.send_modify(|_| {});
            }
            changed
        });
        work.await.unwrap_or_else(|error| Err(outcome_unknown(error)))
    }

    async fn change(&self, change: &MemberChange) -> Result<ChangeOutcome> {
        let start = Instant::now();
        let mut awaited_successor = if let MemberChange::Transfer { to } = change { *to } else { None };

        loop {
            let guard = timeout(LOCK_TIMEOUT, self.membership_lock.lock()).await;
            let guard = guard.map_err(|_| ChangeError::NotYet("another membership change is in progress".into()))?;

            let raft = self.leading_raft()?;
            self.finish_joint(&raft).await?;
            let (roster, membership_id) = self.roster(&raft, start.elapsed()).await?;

            // A member that responded earlier may have failed since. Only responses to later heartbeats count, so give
            // every member time for one.
            let is_current = roster.all_responsive()
                || start.elapsed() >= Timing::from_profile(self.config.profile).unresponsive_after();

            match plan(&roster, change) {
                _ if !is_current => {}
                Ok(plan) => {
                    if let Some(successor) = awaited_successor.take().filter(|_| !plan.steps.is_empty()) {
                        // Other changes and a tiebreaker's handover proceed meanwhile, so plan again afterwards.
                        drop(guard);
                        self.wait_until_ready_to_lead(&raft, successor, &roster).await?;
                        continue;
                    }

                    match self.check_can_vote(&raft, &plan.steps, &roster).await {
                        Ok(()) => return self.execute_plan(&raft, change, plan, membership_id).await,
                        Err(error) if start.elapsed() >= CATCH_UP_TIMEOUT => {
                            return Err(ChangeError::NotYet(error.to_string()));
                        }
                        Err(_) => {}
                    }
                }
                Err(PlanError::NotFound(reason)) => return Err(ChangeError::NoSuchMember(reason)),
                Err(PlanError::Rejected(reason)) => return Err(ChangeError::Refused(reason)),
                Err(PlanError::Lagging(reason)) if start.elapsed() >= CATCH_UP_TIMEOUT => {
                    return Err(ChangeError::NotYet(reason));
                }
                Err(PlanError::Lagging(_)) => {}
            }

            drop(guard);
            rt::sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns the Raft handle if this member leads and has applied its own entry, so that all earlier entries are
    /// committed.
    pub(super) fn leading_raft(&self) -> Result<Raft> {
        let leadership = *self.leadership.borrow();
        if leadership.leading.is_none() {
            let leader = leadership.leader.filter(|leader| *leader != self.config.member);
            return Err(ChangeError::NotLeader { leader });
        }
        self.raft().cloned().map_err(|error| ChangeError::NotYet(error.to_string()))
    }

    /// Returns the members as this leader sees them, and the membership's log ID. A member is responsive if it
    /// responded within both `max_age` and [`Timing::unresponsive_after`].
    pub(crate) async fn roster(&self, raft: &Raft, max_age: Duration) -> Result<(Roster, Option<LogId>)> {
        let me = self.config.member;
        let membership = effective(raft).await?;
        let metrics = raft.metrics().borrow_watched().clone();
        let (Some(matched), Some(heartbeats)) = (&metrics.replication, &metrics.heartbeat) else {
            return Err(ChangeError::NotLeader { leader: None });
        };

        let unresponsive_after = Timing::from_profile(self.config.profile).unresponsive_after().min(max_age);
        let mut members = BTreeMap::new();
        for (id, member) in membership.nodes() {
            let index = matched.get(id).copied().flatten().map(|id| id.index());
            let lag = index.map(|index| metrics.last_log_index.unwrap_or(0).saturating_sub(index));
            let responsive = heartbeats.get(id).copied().flatten().is_some_and(|at| at.elapsed() < unresponsive_after);
            let status = MemberStatus { member: member.clone(), is_responsive: responsive || *id == me, lag };
            members.insert(*id, status);
        }

        let voters = membership.get_joint_config().last().cloned().unwrap_or_default();
        let view = self.published.view();
        let tiebreakers = members.keys().copied().filter(|id| is_tiebreaker(&view, *id)).collect();
        Ok((Roster { leader: me, voters, tiebreakers, members, records: record::records(&view) }, *membership.log_id()))
    }

    /// Checks that the members to be promoted do vote; one that started with an empty disk does not until it has caught
    /// up. As a voter it would be needed for elections in which it takes no part, and only a leader could resolve that.
    pub(crate) async fn check_can_vote(
        &self,
        raft: &Raft,
        steps: &[Step],
        roster: &Roster,
    ) -> std::result::Result<(), NotVoting> {
        for step in steps {
            let Step::ChangeVoters { add, .. } = step else { continue };
            for id in add {
                self.probe_vote(raft, *id, roster).await?;
            }
        }
        Ok(())
    }

    /// Checks that a member takes part in elections. It responds to a pre-vote only if so; the result does not matter.
    pub(crate) async fn probe_vote(&self, raft: &Raft, id: u64, roster: &Roster) -> std::result::Result<(), NotVoting> {
        let Some(MemberStatus { member, .. }) = roster.members.get(&id) else { return Ok(()) };
        let request = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            VoteRequest { vote: metrics.vote, last_log_id: metrics.last_applied, overrides_lease: false }
        };

        let read_timeout = Timing::from_profile(self.config.profile).read;
        let response = async { self.transport.peer(id, member)?.pre_vote(request, read_timeout).await };
        response.await.map(drop).map_err(|source| NotVoting { name: member.name.clone(), source })
    }

    async fn execute_plan(
        &self,
        raft: &Raft,
        change: &MemberChange,
        plan: Plan,
        mut membership_id: Option<LogId>,
    ) -> Result<ChangeOutcome> {
        let already = plan.steps.is_empty();

        // Before the record is written: a refused change must leave no trace.
        for step in &plan.steps {
            if let Step::UpdateMember { id, to, verify: true } = step {
                self.check_reachable(*id, to).await?;
            }
        }

        for step in plan.steps {
            tracing::info!(?step, "changing the membership");
            if let Step::TransferLeadership(successor) = step {
                if let MemberChange::Transfer { to } = change {
                    let member = self.transfer_on_request(raft, successor, to.is_some()).await?;
                    let advice = if member == successor { plan.advice } else { String::new() };
                    return Ok(ChangeOutcome { member, already, advice });
                }

                self.transfer_leadership(raft, successor).await;
                let leader = self.raft_state.borrow().leader.filter(|leader| *leader != self.config.member);
                return Err(ChangeError::NotLeader { leader });
            }

            let drained = matches!(step, Step::Drain(_));
            membership_id = self.execute_step(raft, step, membership_id).await?;
            if drained {
                // Draining took time, so check again which members are responsive.
                let (roster, _) = self.roster(raft, Duration::MAX).await?;
                self::plan(&roster, change).map_err(retry_later)?;
            }
        }

        Ok(ChangeOutcome { member: plan.member, already, advice: plan.advice })
    }

    /// Executes one step on the membership at `membership_id`, and returns the log ID of the resulting membership.
    pub(crate) async fn execute_step(
        &self,
        raft: &Raft,
        step: Step,
        membership_id: Option<LogId>,
    ) -> Result<Option<LogId>> {
        let change = match step {
            Step::WriteRecord(record) => {
                self.write_record(&record).await?;
                return Ok(membership_id);
            }
            Step::TransferLeadership(successor) => {
                self.transfer_leadership(raft, successor).await;
                return Ok(membership_id);
            }
            Step::Drain(id) => {
                self.drain(raft, id).await;
                return Ok(membership_id);
            }
            Step::AddLearner(id, member) => ChangeMembers::AddNodes(BTreeMap::from([(id, member)])),
            Step::RemoveLearner(id) => ChangeMembers::RemoveNodes([id].into()),
            Step::UpdateMember { id, to, .. } => ChangeMembers::SetNodes(BTreeMap::from([(id, to)])),
            Step::ChangeVoters { add, remove, retain } => {
                let both = vec![ChangeMembers::AddVoterIds(add), ChangeMembers::RemoveVoters(remove)];
                let demoted = if retain { DemotedVoters::BecomeLearners } else { DemotedVoters::Leave };
                return apply(raft, ChangeMembers::Batch(both), demoted, membership_id).await;
            }
        };

        apply(raft, change, DemotedVoters::BecomeLearners, membership_id).await
    }

    /// Completes a joint membership. Outgoing voters become learners; their records say whether they are to be removed.
    pub(crate) async fn finish_joint(&self, raft: &Raft) -> Result<()> {
        let membership = effective(raft).await?;
        let configs = membership.get_joint_config();
        if configs.len() < 2 {
            return Ok(());
        }

        if !configs.last().is_some_and(|next| next.contains(&self.config.member)) {
            // This member is leaving, so a remaining voter must take over first.
            let (roster, _) = self.roster(raft, Duration::MAX).await?;
            let Some(successor) = roster.best_successor(self.config.member) else {
                return Err(ChangeError::NotYet("no remaining voter is responding".into()));
            };

            self.transfer_leadership(raft, successor).await;
            return Err(ChangeError::NotLeader { leader: Some(successor) });
        }

        tracing::info!("finishing a membership change that another leader started");
        let no_change = ChangeMembers::AddVoterIds(Default::default());
        apply(raft, no_change, DemotedVoters::BecomeLearners, *membership.log_id()).await.map(drop)
    }

    async fn write_record(&self, record: &Record) -> Result<()> {
        let Some(term) = self.leadership.borrow().leading else {
            return Err(ChangeError::NotLeader { leader: None });
        };

        let before = record::records(&self.published.view()).get(&record.id).map(|(_, revision)| *revision);
        let txn = record::write(record, before, term).map_err(|error| ChangeError::Refused(error.to_string()))?;
        match self.propose(txn).await.map_err(from_store_error)? {
            Outcome::Committed(_) => Ok(()),
            Outcome::Failed { compare: 0, .. } => Err(ChangeError::NotLeader { leader: None }),
            Outcome::Failed { .. } | Outcome::Expired => {
                Err(ChangeError::NotYet("another leader changed the membership meanwhile; try again".into()))
            }
        }
    }

    /// Transfers leadership to `successor` and waits until another member leads.
    pub(crate) async fn transfer_leadership(&self, raft: &Raft, successor: u64) {
        let me = self.config.member;
        tracing::info!(successor, "handing over the leadership");
        self.config.leader_transfer_hook.before_transfer().await;

        // A transfer ends the followers' leases, and their election timeouts count from the last heartbeat.
        if self.uses_idle_heartbeats.load(Ordering::Relaxed) {
            let interval = Timing::from_profile(self.config.profile).heartbeat;
            send_round(raft, interval).await;
        }

        let mut states = self.raft_state.subscribe();
        let transferred = states.wait_for(|states| states.leader.is_some_and(|leader| leader != me));
        match raft.trigger().transfer_leader(successor).await {
            Err(error) => tracing::warn!(%error, successor, "failed to transfer leadership"),
            Ok(()) if timeout(TRANSFER_TIMEOUT, transferred).await.is_err() => {
                tracing::warn!(successor, "leadership transfer timed out; the other members will hold an election");
            }
            Ok(()) => {}
        }
        self.config.leader_transfer_hook.after_transfer();
    }

    /// If this member leads, transfers leadership to the best voter. Called before it stops.
    pub(crate) async fn transfer_to_best_voter(&self, raft: &Raft) {
        let me = self.config.member;
        if self.raft_state.borrow().leader != Some(me) {
            return;
        }
        // Block new membership changes; the next leader finishes one that is in progress.
        let _guard = self.membership_lock.try_lock();
        if let Ok((roster, _)) = self.roster(raft, Duration::MAX).await
            && let Some(successor) = roster.best_successor(me)
        {
            self.transfer_leadership(raft, successor).await;
        }
    }

    /// Drains a member's client writes. An unreachable member is removed anyway; the outcome of its writes is then
    /// unknown.
    async fn drain(&self, raft: &Raft, id: u64) {
        let request = async {
            let membership = effective(raft).await?;
            let Some(member) = membership.get_node(&id) else { return Ok(()) };
            let removal_index = self.published.applied.index().unwrap_or(0);
            let peer = self.transport.peer(id, member).map_err(outcome_unknown)?;
            peer.drain(removal_index, DRAIN_TIMEOUT).await.map_err(outcome_unknown)
        };
        if let Err(error) = request.await {
            tracing::warn!(%error, member = id, "failed to drain the member; removing it although client writes may be in flight");
        }
    }

    /// Checks that the member responds at its new address under its new name.
    async fn check_reachable(&self, id: u64, to: &Member) -> Result<()> {
        let unreachable = |reason: PeerError| {
            ChangeError::Refused(format!(
                "{} does not answer at {}: {reason}; start it there first, or force the change if it cannot be started before",
                to.name, to.address
            ))
        };
        crate::member::bootstrap::query_identity(&*self.transport, self.config.member, id, to)
            .await
            .map(drop)
            .map_err(unreachable)
    }
}

impl Roster {
    fn all_responsive(&self) -> bool {
        self.members.values().all(|status| status.is_responsive)
    }
}

/// The newest membership in the leader's log.
async fn effective(raft: &Raft) -> Result<Arc<Membership>> {
    raft.with_raft_state(|state| state.membership_state.effective().clone()).await.map_err(outcome_unknown)
}

/// What happens to the members that lose their vote in a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum DemotedVoters {
    BecomeLearners,
    Leave,
}

/// Replicates a change of the membership at `membership_id` and waits until it is committed.
async fn apply(
    raft: &Raft,
    change: ChangeMembers<u64, Member>,
    demoted: DemotedVoters,
    membership_id: Option<LogId>,
) -> Result<Option<LogId>> {
    let unchanged: Precondition<TypeConfig> =
        Precondition::LastMembershipLogId { last_membership_log_id: membership_id };
    let retain = demoted == DemotedVoters::BecomeLearners;

    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    let result = timeout_at(deadline, raft.change_membership_if(change, retain, [unchanged])).await;

    match result {
        Ok(Ok(written)) => Ok(Some(written.log_id)),
        Ok(Err(RaftError::APIError(ClientWriteError::ForwardToLeader(forward)))) => {
            Err(ChangeError::NotLeader { leader: forward.leader_id })
        }
        Ok(Err(RaftError::APIError(error))) => Err(ChangeError::NotYet(format!("{error}; try again"))),
        Ok(Err(error)) => Err(outcome_unknown(error)),
        Err(_) => Err(outcome_unknown("no response from a quorum")),
    }
}
