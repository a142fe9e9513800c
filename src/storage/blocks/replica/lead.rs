//! Finds or becomes the leader on demand, without Raft's timers.
//!
//! A copy probes the others, and [`plan`] picks one step. The probes do the work of a pre-vote: only a copy that can win
//! campaigns. Leadership also moves by such a campaign, because openraft's own transfer blocks the group if it fails.

use super::Core;
use crate::error::Error;
use crate::group::{Operation, Outcome};
use crate::protocol::{Probe, Request};
use crate::types::{MemberId, Membership, Vote, is_quorum, is_voter, term_of};
use futures::StreamExt;
use futures::future::BoxFuture;
use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use raftsman_raft::rt::{self, Instant};
use std::collections::BTreeMap;
use std::future::Future;
use std::time::Duration;

/// A request may go to a copy with a longer log, and from there to a leader that the first cannot reach.
const MAX_HOPS: u8 = 2;

/// Yields `None` if it should be repeated. Boxed, so that it is compiled once and not into each operation.
type Attempt<'a, T> = BoxFuture<'a, Result<Option<T>, Error>>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    AnyLeader,
    Lead,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    /// This copy leads.
    Propose,
    Campaign,
    /// That copy leads, or is better placed to.
    Ask(MemberId),
    Wait,
}

fn leader(probes: &BTreeMap<MemberId, Probe>) -> Option<MemberId> {
    let newest = probes.values().map(|probe| probe.term).max()?;
    probes.iter().find(|(_, probe)| probe.is_leader && probe.term == newest).map(|(member, _)| *member)
}

/// `probes` includes this copy's own.
fn plan(own: MemberId, goal: Goal, membership: &Membership, probes: &BTreeMap<MemberId, Probe>) -> Step {
    let own_last = probes.get(&own).and_then(|probe| probe.last);
    let would_vote = |member| probes.get(&member).is_some_and(|probe| probe.last <= own_last);
    let can_win = is_voter(membership, own) && is_quorum(membership, would_vote);

    match leader(probes) {
        Some(leader) if leader == own => {
            if is_quorum(membership, |member| probes.contains_key(&member)) {
                Step::Propose
            } else {
                Step::Wait
            }
        }
        Some(leader) if goal == Goal::AnyLeader || !can_win => Step::Ask(leader),
        _ if can_win => Step::Campaign,
        _ => {
            let voters = probes.iter().filter(|(member, _)| **member != own && is_voter(membership, **member));
            let best = voters.max_by_key(|(_, probe)| probe.last);
            let is_better = |probe: &Probe| probe.last > own_last || !is_voter(membership, own);
            best.filter(|(_, probe)| is_better(probe)).map_or(Step::Wait, |(member, _)| Step::Ask(*member))
        }
    }
}

impl Core {
    pub(super) fn probe(&self) -> Probe {
        let is_leader = self.leading_vote().is_some();
        let repaired_blocks = self.machine.counters.lock().repaired_blocks;
        let view = self.machine.view();

        Probe {
            term: self.log.vote().map_or(0, |vote| vote.leader_id.term),
            is_leader,
            last: self.log.last().max(view.group.applied),
            applied: view.group.applied,
            is_settled: view.is_settled(),
            ended_epoch: view.ended_epoch,
            rebuild: view.rebuild,
            repaired_blocks,
        }
    }

    fn leading_vote(&self) -> Option<Vote> {
        let is_leader = self.raft.server_metrics().borrow_watched().state == ServerState::Leader;
        self.log.vote().filter(|vote| is_leader && vote.committed && vote.leader_id.voted_for == self.peers.id.member)
    }

    /// Once a quorum has responded, the others get only a moment: a dead node must not delay a failover.
    async fn survey(&self, membership: &Membership) -> BTreeMap<MemberId, Probe> {
        let options = self.options();
        let mut probes = BTreeMap::from([(self.peers.id.member, self.probe())]);
        let mut responses = self.peers.ask_all::<Probe>(membership, options.timeout, || Request::Probe);

        let mut deadline = Instant::now() + options.timeout;
        while let Ok(Some((member, response))) = rt::timeout_at(deadline, responses.next()).await {
            probes.extend(response.map(|probe| (member, probe)));

            if is_quorum(membership, |member| probes.contains_key(&member)) {
                if leader(&probes).is_some() {
                    break;
                }
                deadline = deadline.min(Instant::now() + options.retry_delay());
            }
        }

        let ended = probes.values().map(|probe| probe.ended_epoch).max().unwrap_or(0);
        self.machine.update_view(|view| view.end_epoch(ended));
        probes
    }

    /// Makes a leader contact every follower now. That also tells it if it has been deposed.
    pub(crate) async fn prod(&self) {
        // These fail only if Raft has stopped, which the caller finds out by itself.
        let _ = self.raft.trigger().reset_backoff([]).await;
        let _ = self.raft.trigger().heartbeat().await;
    }

    /// A random time that grows with the attempts, so that two candidates do not keep colliding.
    fn patience(&self, round: u32) -> Duration {
        let limit = (self.options().retry_delay() * (2 << round.min(5))).min(self.options().timeout);
        limit / 2 + limit * (rt::random() % 512) as u32 / 1024
    }

    pub(crate) async fn pause(&self, round: u32) {
        rt::sleep(self.patience(round) / 4).await;
    }

    /// Returns once the election is won and its first entry is applied, or after a while.
    async fn campaign(&self, round: u32) -> Result<(), Error> {
        let term = self.log.vote().map_or(0, |vote| vote.leader_id.term);
        self.raft.trigger().elect(false).await.map_err(Error::stopped)?;

        let has_leader = self.machine.wait_for(|view| view.group.applied.is_some_and(|id| term_of(&id) > term));
        let _ = rt::timeout(self.patience(round), has_leader).await;
        Ok(())
    }

    /// `None` if this copy does not lead, or the outcome is unknown.
    async fn propose(&self, operation: &Operation) -> Result<Option<Outcome>, Error> {
        let command = operation.encode(&[]).map_err(Error::stopped)?;
        let write = async {
            let _reconfiguring = match operation {
                Operation::Revoke { .. } => Some(self.reconfiguring.lock().await),
                _ => None,
            };
            self.raft.client_write(command).await
        };

        match rt::timeout(self.options().timeout, write).await {
            Ok(Ok(response)) => Ok(Some(response.data)),
            Ok(Err(error)) if error.fatal().is_some() => Err(Error::stopped(error)),
            Ok(Err(_)) | Err(_) => Ok(None),
        }
    }

    async fn forward(&self, to: MemberId, membership: &Membership, request: Request) -> Option<Outcome> {
        let node = membership.get_node(&to)?;
        self.peers.ask(to, node, self.options().timeout * 2, request).await.ok()?
    }

    /// One attempt to commit through whichever copy leads.
    pub(super) fn try_commit<'a>(&'a self, operation: &'a Operation, hops: u8, round: u32) -> Attempt<'a, Outcome> {
        Box::pin(async move {
            self.prod().await;
            let membership = self.membership();

            match plan(self.peers.id.member, Goal::AnyLeader, &membership, &self.survey(&membership).await) {
                Step::Propose => {}
                Step::Campaign => self.campaign(round).await?,
                Step::Ask(member) if hops > 0 => {
                    let request =
                        Request::Propose { operation: operation.clone(), hops: hops.min(MAX_HOPS) - 1, round };
                    return Ok(self.forward(member, &membership, request).await);
                }
                Step::Ask(_) | Step::Wait => return Ok(None),
            }

            self.propose(operation).await
        })
    }

    /// One attempt to commit as the leader. It fails if it is made for an attachment that is known to have ended, so
    /// that a deposed writer does not disturb its successor.
    pub(crate) fn try_lead<'a>(
        &'a self,
        operation: &'a Operation,
        epoch: Option<u64>,
        round: u32,
    ) -> Attempt<'a, (Vote, Outcome)> {
        Box::pin(async move {
            self.prod().await;
            let membership = self.membership();
            let probes = self.survey(&membership).await;
            if let Some(ended) = epoch.filter(|epoch| *epoch <= self.machine.view().ended_epoch) {
                return Err(Error::Revoked(ended));
            }

            match plan(self.peers.id.member, Goal::Lead, &membership, &probes) {
                Step::Propose => {}
                Step::Campaign => self.campaign(round).await?,
                // A shorter log cannot win. The other copy leads for now, and so brings this one up to date.
                Step::Ask(member) => {
                    let request = Request::Propose { operation: Operation::Barrier, hops: MAX_HOPS - 1, round };
                    self.forward(member, &membership, request).await;
                    return Ok(None);
                }
                Step::Wait => return Ok(None),
            }

            let Some(vote) = self.leading_vote() else { return Ok(None) };
            let outcome = self.propose(operation).await?;
            Ok(outcome.filter(|outcome| term_of(&outcome.log_id) == vote.leader_id.term).map(|outcome| (vote, outcome)))
        })
    }

    /// Repeats an attempt until it succeeds, or the operation's time is up.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn(u32) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<Option<T>, Error>>,
    {
        let attempts = async {
            let mut round = 0;
            loop {
                if let Some(result) = attempt(round).await? {
                    return Ok(result);
                }
                self.pause(round).await;
                round += 1;
            }
        };

        self.with_deadline(Box::pin(attempts)).await
    }

    pub(crate) async fn commit(&self, operation: Operation) -> Result<Outcome, Error> {
        self.retry(|round| self.try_commit(&operation, MAX_HOPS, round)).await
    }

    /// Also waits until this copy has applied the entry, and is settled.
    pub(super) async fn commit_and_apply(&self, operation: Operation) -> Result<Outcome, Error> {
        let operation = &operation;
        self.retry(|round| async move {
            let Some(outcome) = self.try_commit(operation, MAX_HOPS, round).await? else { return Ok(None) };

            // If the leader fails before it has told this copy, nobody else does until the next entry.
            let applied = self.machine.wait_for(|view| view.group.applied >= Some(outcome.log_id) && view.is_settled());
            Ok(rt::timeout(self.options().timeout, applied).await.ok().map(|()| outcome))
        })
        .await
    }
}
