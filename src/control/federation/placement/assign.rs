//! Decides which clusters run an object, and with how many replicas.

use super::autoscaling::Bounds;
use super::rebalance;
use raftsman_reconciler::objects::hash;
use std::cmp::Reverse;
use std::time::Duration;

/// A member, as far as it matters for one object.
#[derive(Debug, Clone, Default)]
pub(super) struct Candidate {
    pub name: String,
    /// The policy selects this cluster.
    pub selected: bool,
    pub weight: u32,
    pub healthy: bool,
    /// How long `healthy` has had its value.
    pub unchanged_for: Duration,
    /// The current assignment in the cluster's Work.
    pub current: Option<Current>,
    /// Workloads that may need the object are still there, although the policy no longer selects the cluster.
    pub is_draining: bool,
    pub condition: Condition,
    /// It has replicas of a revision that has not passed the rollout there.
    pub is_unverified: bool,
}

/// Whether a cluster runs its stateless replicas.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Working,
    /// It has a new revision that has not been ready there. It neither loses replicas nor takes over those of others.
    Updating,
    /// Replicas stay unready for a reason other than a new revision.
    Stalled,
}

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Current {
    pub replicas: u32,
    pub ready_replicas: u32,
    /// `spec.replicas` of the copy, which an autoscaler may have set.
    pub desired_replicas: u32,
    /// The limit of the copy's autoscaler, if the member reports one.
    pub max_replicas: Option<u32>,
    pub nodes_down: bool,
    /// The report is recent enough to stop other replicas because of it.
    pub is_confirmed: bool,
    /// More replicas may be ready than were reported.
    pub may_progress: bool,
    /// The copy is ready, by a confirmed report.
    pub is_ready: bool,
    pub handover: Option<u32>,
    pub takes_over: bool,
    /// The member has confirmed that it runs no replica.
    pub is_stopped: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Request {
    /// The replicas to divide; `None` duplicates the object.
    pub total: Option<u32>,
    pub autoscaler: Option<Bounds>,
    /// Some member reports an autoscaler, which need not be a placed one.
    pub is_scaled_by_members: bool,
    /// The object has data or an identity, so it moves only by command.
    pub pinned: bool,
    /// Pinned replicas that are in no candidate's share but may still run, so they must not start elsewhere.
    pub reserved: u32,
    /// The members' health cannot be trusted, so nothing moves by itself.
    pub frozen: bool,
    pub ordered_move: Option<Move>,
    pub failover_delay: Duration,
    pub return_delay: Duration,
    /// The time since the template was created.
    pub age: Duration,
    /// Differs between objects, so that their remainders go to different clusters.
    pub salt: String,
}

/// A move by command, as the indexes of two candidates.
#[derive(Debug, Clone, Copy)]
pub(super) struct Move {
    pub from: usize,
    pub to: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Share {
    Absent,
    Whole,
    Replicas(u32),
}

impl Candidate {
    pub fn replicas(&self) -> u32 {
        self.current.map_or(0, |current| current.replicas)
    }

    pub fn reported_ready(&self) -> u32 {
        self.current.map_or(0, |current| current.ready_replicas.min(current.replicas))
    }

    pub fn confirmed_ready(&self) -> u32 {
        if self.current.is_some_and(|current| current.is_confirmed) { self.reported_ready() } else { 0 }
    }

    pub fn possibly_ready(&self) -> u32 {
        if self.current.is_some_and(|current| current.may_progress) { self.replicas() } else { self.reported_ready() }
    }

    pub fn max_replicas(&self) -> Option<u32> {
        self.current?.max_replicas
    }

    /// An autoscaler may have added replicas since the last report.
    pub fn is_size_unknown(&self) -> bool {
        self.current.is_some_and(|current| !current.is_confirmed && !current.nodes_down)
    }

    pub fn is_available(&self) -> bool {
        self.selected && self.healthy
    }
}

/// One share per candidate.
pub(super) fn assign(request: &Request, candidates: &[Candidate]) -> Vec<Share> {
    let Some(total) = request.total else { return duplicate(request, candidates) };

    let holds = request.frozen || !candidates.iter().any(Candidate::is_available);
    let replicas = match request.autoscaler {
        _ if request.pinned || holds => keep_in_place(request, candidates, total),
        Some(bounds) => rebalance::autoscaled(request, candidates, total, bounds),
        None if request.is_scaled_by_members => rebalance::scaled_by_members(request, candidates, total),
        None => rebalance::fixed(request, candidates, total),
    };

    let share = |(candidate, replicas): (&Candidate, u32)| {
        // A move waits for the report that the old replicas have stopped, so their Work must stay until then.
        let is_kept = candidate.current.is_some_and(|old| holds || (request.pinned && !old.is_stopped));
        let is_placed = candidate.selected || replicas > 0 || is_kept;
        if is_placed { Share::Replicas(replicas) } else { Share::Absent }
    };
    candidates.iter().zip(replicas).map(share).collect()
}

/// The time until a failover or return delay ends.
pub(super) fn next_deadline(request: &Request, candidates: &[Candidate]) -> Option<Duration> {
    let remaining = |candidate: &Candidate| {
        let delay = if candidate.healthy { request.return_delay } else { request.failover_delay };
        delay.checked_sub(candidate.unchanged_for).filter(|remaining| !remaining.is_zero())
    };
    request.total.and_then(|_| candidates.iter().filter_map(remaining).min())
}

/// A cluster that is no longer selected keeps its copy until those of the selected ones are ready.
fn duplicate(request: &Request, candidates: &[Candidate]) -> Vec<Share> {
    let available = || candidates.iter().filter(|candidate| candidate.is_available());
    let is_replaced = available().next().is_some()
        && available().all(|candidate| candidate.current.is_some_and(|current| current.is_ready));
    let keeps_copies = request.pinned || request.frozen || !is_replaced;
    let share = |(index, candidate): (usize, &Candidate)| {
        let is_moved = request.ordered_move.is_some_and(|order| order.from == index);
        let is_placed = candidate.selected || ((keeps_copies || candidate.is_draining) && candidate.current.is_some());
        if is_placed && !is_moved { Share::Whole } else { Share::Absent }
    };
    candidates.iter().enumerate().map(share).collect()
}

/// Follows scaling and moves by command, and moves nothing else.
fn keep_in_place(request: &Request, candidates: &[Candidate], total: u32) -> Vec<u32> {
    let limit = request.autoscaler.map_or(total, |bounds| bounds.max);
    let mut replicas: Vec<u32> = candidates.iter().map(|candidate| candidate.replicas().min(limit)).collect();
    let mut receivers = weights_of(candidates, Candidate::is_available);

    if let Some(Move { from, to }) = request.ordered_move {
        // An identity must not run twice. For a silent cluster, the command is the promise that it does not.
        let is_stopping = candidates[from].healthy && candidates[from].current.is_some_and(|old| !old.is_stopped);
        replicas[from] = 0;
        receivers = (0..candidates.len()).map(|index| u32::from(index == to && !is_stopping)).collect();
    }

    let assigned = replicas.iter().fold(0_u32, |sum, share| sum.saturating_add(*share));
    if assigned < total {
        let missing = (total - assigned).saturating_sub(request.reserved);
        let added = divide(missing, &receivers, candidates, &request.salt);
        replicas.iter_mut().zip(added).for_each(|(share, added)| *share += added);
    } else if request.pinned {
        // A stateless surplus stays: it may be the replacement for a silent cluster's replicas.
        let removed = divide(assigned - total, &replicas, candidates, &request.salt);
        replicas.iter_mut().zip(removed).for_each(|(share, removed)| *share = share.saturating_sub(removed));
    }

    replicas
}

/// Clusters of weight 0 are standbys, which share equally when no other is included.
pub(super) fn weights_of(candidates: &[Candidate], is_included: impl Fn(&Candidate) -> bool) -> Vec<u32> {
    let minimum = u32::from(!candidates.iter().any(|candidate| is_included(candidate) && candidate.weight > 0));
    candidates.iter().map(|candidate| if is_included(candidate) { candidate.weight.max(minimum) } else { 0 }).collect()
}

/// The largest remainder method. All shares are zero if all weights are.
pub(super) fn divide(total: u32, weights: &[u32], candidates: &[Candidate], salt: &str) -> Vec<u32> {
    let sum = weights.iter().map(|weight| u64::from(*weight)).sum::<u64>().max(1);
    let scaled = |index: usize| u64::from(total) * u64::from(weights[index]);
    let mut shares: Vec<u32> =
        (0..weights.len()).map(|index| u32::try_from(scaled(index) / sum).unwrap_or(total)).collect();
    let mut order: Vec<usize> = (0..weights.len()).filter(|index| weights[*index] > 0).collect();
    order.sort_by_cached_key(|index| (Reverse(scaled(*index) % sum), hash(&[candidates[*index].name.as_str(), salt])));
    let remainder = total - shares.iter().sum::<u32>();
    order.into_iter().take(remainder as usize).for_each(|index| shares[index] += 1);
    shares
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn candidate(index: usize, weight: u32, replicas: u32) -> Candidate {
        let current = Some(Current { replicas, ..Current::default() });
        Candidate { name: format!("c{index}"), selected: true, healthy: true, weight, current, ..Candidate::default() }
    }

    fn counts(request: &Request, candidates: &[Candidate]) -> Vec<u32> {
        let count = |share| if let Share::Replicas(replicas) = share { replicas } else { 0 };
        assign(request, candidates).into_iter().map(count).collect()
    }

    #[test]
    fn standby_gets_replicas_only_when_no_other_cluster_is_left() {
        let request = Request { total: Some(3), ..Request::default() };
        let mut candidates = [candidate(0, 1, 0), candidate(1, 0, 0)];
        assert_eq!(counts(&request, &candidates), [3, 0]);
        candidates[0].healthy = false;
        assert_eq!(counts(&request, &candidates), [0, 3]);
    }

    #[test]
    fn replicas_that_never_become_ready_do_not_block_scaling_down() {
        let request = Request { total: Some(2), ..Request::default() };
        assert_eq!(counts(&request, &[candidate(0, 1, 5), candidate(1, 1, 5)]), [1, 1]);
    }

    proptest! {
        #[test]
        fn shares_add_up_and_scaling_never_moves_pinned_replicas(
            total in prop_oneof![0_u32..50, Just(i32::MAX.unsigned_abs())],
            clusters in proptest::collection::vec((0_u32..1_000_000, 0_u32..20), 1..8),
            pinned in any::<bool>(),
        ) {
            let candidates: Vec<Candidate> =
                clusters.iter().enumerate().map(|(index, (weight, replicas))| candidate(index, *weight, *replicas)).collect();
            let shares = counts(&Request { total: Some(total), pinned, ..Request::default() }, &candidates);
            prop_assert_eq!(shares.iter().sum::<u32>(), total);
            let grows = shares.iter().zip(&candidates).any(|(share, old)| *share > old.replicas());
            let shrinks = shares.iter().zip(&candidates).any(|(share, old)| *share < old.replicas());
            prop_assert!(!(pinned && grows && shrinks));
        }
    }
}
