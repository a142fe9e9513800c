//! Divides stateless replicas among clusters. `tests/invariants.rs` states what every result must satisfy.
//!
//! A selected cluster that is silent or stalled keeps its assignment, and the others run replacements in addition. It
//! therefore finds no order to stop when it returns, and its pending pods show when it has recovered.

use super::assign::{Candidate, Condition, Request, divide, weights_of};
use super::autoscaling::Bounds;

/// The weights of the clusters that should run replicas, among those that are `eligible`.
fn active_weights(request: &Request, candidates: &[Candidate], eligible: impl Fn(&Candidate) -> bool) -> Vec<u32> {
    let is_new = candidates.iter().all(|candidate| candidate.replicas() == 0);
    // A cluster that has been healthy for the workload's whole life is not returning, even if its share was zero so far.
    let return_delay = request.return_delay.min(request.age);

    let takes_part = |candidate: &Candidate| {
        let has_replicas = candidate.replicas() > 0;
        let is_present = if candidate.healthy {
            is_new || has_replicas || candidate.unchanged_for >= return_delay
        } else {
            has_replicas && candidate.unchanged_for < request.failover_delay
        };

        candidate.selected && is_present && eligible(candidate)
    };

    if candidates.iter().any(takes_part) {
        weights_of(candidates, takes_part)
    } else {
        weights_of(candidates, |candidate| candidate.is_available() && eligible(candidate))
    }
}

/// The shares of a workload whose template sets the number of replicas.
pub(super) fn fixed(request: &Request, candidates: &[Candidate], total: u32) -> Vec<u32> {
    let weights = active_weights(request, candidates, |_| true);
    let mut shares = divide(total, &weights, candidates, &request.salt);

    add_replacements(request, candidates, total, &mut shares);

    keep_silent(candidates, total, &mut shares);
    keep_until_replaced(candidates, total, &mut shares);
    shares
}

/// Like [`fixed`], where members have added autoscalers. Such a copy ignores every reduction except that to zero.
pub(super) fn scaled_by_members(request: &Request, candidates: &[Candidate], total: u32) -> Vec<u32> {
    let weights = active_weights(request, candidates, |_| true);
    let demand = handovers(request, candidates).into_iter().flatten().fold(total, u32::max);

    let mut shares = divide(demand, &weights, candidates, &request.salt);
    add_replacements(request, candidates, demand, &mut shares);
    for (share, candidate) in shares.iter_mut().zip(candidates) {
        *share = (*share).min(candidate.max_replicas().unwrap_or(u32::MAX));
    }

    let leaving = candidates.iter().zip(&weights).filter(|(_, weight)| **weight == 0);
    let sizes = leaving.filter_map(|(candidate, _)| Some(candidate.current?.desired_replicas));
    let required = sizes.fold(demand.min(shares.iter().copied().fold(0, u32::saturating_add)), u32::max);

    keep_silent(candidates, demand, &mut shares);
    keep_until_replaced(candidates, required, &mut shares);

    for ((share, candidate), weight) in shares.iter_mut().zip(candidates).zip(weights) {
        let stays_autoscaled = weight > 0 && candidate.max_replicas().is_some();
        if *share == 0 && (stays_autoscaled || candidate.is_size_unknown()) {
            *share = candidate.replicas();
        }
    }

    shares
}

fn keep_silent(candidates: &[Candidate], total: u32, shares: &mut [u32]) {
    for (share, candidate) in shares.iter_mut().zip(candidates) {
        if candidate.selected && !candidate.healthy {
            *share = candidate.replicas().min(total).max(*share);
        }
    }
}

/// Gives the working clusters what a stalled one lacks, and what one with a failing version would have to take over.
fn add_replacements(request: &Request, candidates: &[Candidate], total: u32, shares: &mut [u32]) {
    let is_working = |candidate: &Candidate| candidate.healthy && candidate.condition == Condition::Working;
    let receivers = active_weights(request, candidates, is_working);
    let has_receivers = receivers.iter().any(|weight| *weight > 0);

    let own_shares = divide(total, &weights_of(candidates, |candidate| candidate.selected), candidates, &request.salt);
    let deficit = |(index, candidate): (usize, &Candidate)| match candidate.condition {
        Condition::Working => 0,
        Condition::Stalled if !has_receivers => 0,
        Condition::Updating if !has_receivers && !candidate.is_unverified => 0,
        Condition::Stalled => shares[index].saturating_sub(candidate.reported_ready()),
        Condition::Updating if candidate.is_unverified && request.is_scaled_by_members => {
            shares[index].saturating_sub(candidate.replicas())
        }
        Condition::Updating => shares[index].saturating_sub(own_shares[index].max(candidate.replicas())),
    };
    let deficits: Vec<u32> = candidates.iter().enumerate().map(deficit).collect();
    let missing: u32 = deficits.iter().sum();
    let replacements = divide(missing, &receivers, candidates, &request.salt);

    for (index, candidate) in candidates.iter().enumerate() {
        match candidate.condition {
            Condition::Working => shares[index] += replacements[index],
            Condition::Updating => shares[index] -= deficits[index],
            // Without the replacements that it cannot start, it would look recovered and get them again.
            Condition::Stalled if candidate.selected && missing > deficits[index] => {
                shares[index] = shares[index].max(candidate.replicas().min(total));
            }
            Condition::Stalled => {}
        }
    }
}

/// Lets clusters stay above their shares while fewer than `total` of the remaining replicas are known to be ready.
fn keep_until_replaced(candidates: &[Candidate], total: u32, shares: &mut [u32]) {
    let staying = shares.iter().zip(candidates).map(|(share, candidate)| candidate.confirmed_ready().min(*share));
    let mut shortfall = staying.fold(total, u32::saturating_sub);

    for (share, candidate) in shares.iter_mut().zip(candidates) {
        let kept = candidate.confirmed_ready().saturating_sub(*share).min(shortfall);
        *share += kept;
        shortfall -= kept;
    }

    // Reports lag, so any of these may be serving, but none can be relied on.
    for (share, candidate) in shares.iter_mut().zip(candidates) {
        *share += candidate.possibly_ready().min(total).saturating_sub(*share).min(shortfall);
    }
}

fn autoscaled_weights(request: &Request, candidates: &[Candidate]) -> Vec<u32> {
    let weights = active_weights(request, candidates, |candidate| candidate.condition != Condition::Stalled);

    if weights.iter().any(|weight| *weight > 0) { weights } else { active_weights(request, candidates, |_| true) }
}

/// For each cluster whose autoscaled replicas need replacing: how many ran in all clusters when that began. Its Work
/// records the number, because the replacements would inflate a later sum.
pub(super) fn handovers(request: &Request, candidates: &[Candidate]) -> Vec<Option<u32>> {
    let weights = match request.autoscaler {
        Some(_) => autoscaled_weights(request, candidates),
        None if request.is_scaled_by_members => active_weights(request, candidates, |_| true),
        None => return vec![None; candidates.len()],
    };

    let copies = candidates.iter().filter_map(|candidate| candidate.current);
    let counted = copies.filter(|copy| copy.handover.is_none() && copy.replicas > 0);
    let demand = counted.map(|copy| copy.desired_replicas).fold(0, u32::saturating_add);

    let handover = |(candidate, weight): (&Candidate, u32)| {
        let copy = candidate.current.filter(|copy| weight == 0 && copy.replicas > 0)?;
        Some(copy.handover.unwrap_or(demand).max(copy.desired_replicas).max(copy.replicas))
    };

    candidates.iter().zip(weights).map(handover).collect()
}

/// The shares of a workload that each cluster's autoscaler scales. A cluster keeps all of its replicas or none.
pub(super) fn autoscaled(request: &Request, candidates: &[Candidate], total: u32, bounds: Bounds) -> Vec<u32> {
    let weights = autoscaled_weights(request, candidates);
    let demand = handovers(request, candidates).into_iter().flatten().fold(total, u32::max);

    let receiver_weight = |(weight, candidate): (&u32, &Candidate)| if candidate.is_unverified { 0 } else { *weight };
    let receivers: Vec<u32> = weights.iter().zip(candidates).map(receiver_weight).collect();

    let mut shares = divide(demand, &receivers, candidates, &request.salt);
    for (index, candidate) in candidates.iter().enumerate().filter(|(index, _)| weights[*index] > 0) {
        let share = if candidate.is_unverified { candidate.replicas() } else { shares[index] };
        shares[index] = share.min(bounds.max).max(bounds.min).min(candidate.max_replicas().unwrap_or(u32::MAX).max(1));
    }

    let has_taken_over = |(share, candidate): (&u32, &Candidate)| {
        let is_ready = candidate.current.is_some_and(|copy| copy.is_ready && copy.takes_over);

        *share == 0 || (is_ready && !candidate.is_unverified && candidate.confirmed_ready() >= *share)
    };
    let is_replaced = shares.iter().zip(candidates).all(has_taken_over);

    for (share, candidate) in shares.iter_mut().zip(candidates).filter(|(share, _)| **share == 0) {
        let may_recover = candidate.selected && (!candidate.healthy || candidate.condition == Condition::Stalled);

        if may_recover || candidate.is_size_unknown() || !is_replaced {
            *share = candidate.replicas();
        }
    }

    shares
}
