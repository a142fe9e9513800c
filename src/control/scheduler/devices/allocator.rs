//! Allocates devices for one pod's unallocated ResourceClaims, per node.

use super::claims::Claims;
use super::error::{ClaimError, MatchError, SelectorError};
use super::pool::PoolDevice;
use super::request::{Alternative, Request};
use super::search::{Candidates, Exhausted, MAX_DEVICES_PER_POD, Pick, Search};
use super::selectors;
use crate::index::NodeAttributes;
use crate::plugins::Reason;
use crate::{Index, PodInfo};
use raftsman_cel::Budget;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

const MAX_STEPS_PER_NODE: usize = 200_000;
/// Search steps shared by all nodes. Once they are spent, each node gets only enough for a search with little
/// backtracking.
const MAX_STEPS_PER_POD: usize = 1_000_000;
const MIN_STEPS_PER_NODE: usize = 1000;

type Pair = (*const Alternative, *const PoolDevice);

/// Whether an alternative's selectors match a device.
type MatchResult = Result<bool, Arc<SelectorError>>;

/// A pool whose devices cannot all be known.
#[derive(Clone, Copy)]
struct UnusablePool<'a> {
    id: &'a str,
    problem: &'static str,
}

/// Allocation state for one pod. Its work is bounded, whatever the claims request.
pub struct Allocator<'a> {
    index: &'a Index,
    pub(super) claims: Claims,
    pub(super) requests: Vec<Request>,
    /// Selector results, keyed by the addresses of alternative and device, because many nodes may reach one device.
    match_cache: RefCell<HashMap<Pair, MatchResult>>,
    budget: RefCell<Budget>,
    steps: Cell<usize>,
}

impl<'a> Allocator<'a> {
    pub fn new(pod: &PodInfo, index: &'a Index) -> Result<Self, ClaimError> {
        let claims = Claims::for_pod(&index.view, pod)?;
        let requests = Request::from_claims(&claims.unallocated, index)?;

        let min_count =
            requests.iter().filter_map(|item| item.alternatives.iter().map(|item| item.count.unwrap_or(1)).min());
        if min_count.sum::<usize>() > MAX_DEVICES_PER_POD {
            return Err(ClaimError::PodTooLarge);
        }

        let match_cache = RefCell::default();
        let budget = RefCell::new(Budget::for_request());
        Ok(Self { index, claims, requests, match_cache, budget, steps: Cell::new(MAX_STEPS_PER_POD) })
    }

    /// Picks devices on the node for the pod's unallocated claims.
    ///
    /// # Errors
    /// Why the node cannot run the pod.
    pub(super) fn allocate(&self, node: &NodeAttributes) -> Result<Vec<Pick<'a>>, Reason> {
        if !self.claims.allocated.iter().all(|claim| claim.is_available_on(node)) {
            return Err("resourceclaim not available on the node".into());
        }

        let pools: Vec<_> = self.index.devices.pools(&node.name).filter(|(_, pool)| pool.may_serve(node)).collect();
        let unusable = pools.iter().find_map(|(id, pool)| Some(UnusablePool { id, problem: pool.problem? }));
        let devices = pools.iter().flat_map(|(_, pool)| &pool.devices);
        let devices: Vec<&'a PoolDevice> = devices.filter(|device| device.scope().contains(node)).collect();

        let mut candidates = Vec::new();
        for request in &self.requests {
            let candidates_for = |alternative| self.candidates(request, alternative, &devices, unusable);
            let by_alternative: Result<Vec<_>, MatchError> = request.alternatives.iter().map(candidates_for).collect();
            candidates.push(by_alternative.map_err(|error| error.to_string())?);
        }

        let steps = self.steps.get().clamp(MIN_STEPS_PER_NODE, MAX_STEPS_PER_NODE);
        let claims = &self.claims.unallocated[..];
        let requests = &self.requests[..];
        let mut search = Search { claims, requests, candidates: &candidates, picks: Vec::new(), steps };
        let outcome = search.run();

        self.index.devices.spent.fetch_add((steps - search.steps) as u64, Ordering::Relaxed);
        if !matches!(outcome, Ok(true)) {
            self.steps.set(self.steps.get().saturating_sub(steps - search.steps));
        }

        match outcome {
            Ok(true) => Ok(search.picks),
            Ok(false) => Err("cannot allocate all claims".into()),
            Err(Exhausted) => Err("timed out trying to allocate devices".into()),
        }
    }

    /// Scores a node: the earlier the alternatives that it satisfies, the higher.
    ///
    /// # Errors
    /// Why the node cannot run the pod.
    pub fn score(&self, node: &NodeAttributes) -> Result<i64, Reason> {
        let mut picks = self.allocate(node)?;
        picks.dedup_by_key(|pick| pick.request);
        let listed = picks.iter().filter(|pick| self.requests[pick.request].alternatives.len() > 1);
        // A request has eight alternatives at most.
        Ok(listed.map(|pick| 8 - i64::try_from(pick.alternative).unwrap_or(8)).sum())
    }

    fn candidates(
        &self,
        request: &Request,
        alternative: &Alternative,
        devices: &[&'a PoolDevice],
        unusable: Option<UnusablePool<'_>>,
    ) -> Result<Option<Candidates<'a>>, MatchError> {
        let claim = &self.claims.unallocated[request.claim];
        if let Some(pool) = unusable.filter(|_| alternative.count.is_none()) {
            return Err(MatchError::UnusablePool {
                claim: claim.display_name(),
                request: alternative.name.clone(),
                pool: pool.id.to_owned(),
                problem: pool.problem,
            });
        }

        let mut matching = Vec::new();
        for device in devices {
            let free = alternative.admin || self.index.devices.is_free_for(&device.id, &claim.object.key);
            let usable = free && device.is_supported() && alternative.tolerates(device);
            if (usable || alternative.count.is_none()) && self.matches(alternative, device)? {
                if !usable {
                    // All matching devices are requested, and this one is unavailable.
                    return Ok(None);
                }
                matching.push(*device);
            }
        }

        let count = alternative.count.unwrap_or(matching.len());
        Ok((1..=matching.len()).contains(&count).then_some(Candidates { count, devices: matching }))
    }

    fn matches(&self, alternative: &Alternative, device: &PoolDevice) -> MatchResult {
        let key = (std::ptr::from_ref(alternative), std::ptr::from_ref(device));
        let evaluate = || {
            let mut budget = self.budget.borrow_mut();
            let before = budget.remaining();
            let matched = selectors::matches_all(&alternative.selectors, device, &mut budget);
            self.index.devices.spent.fetch_add(before - budget.remaining(), Ordering::Relaxed);
            matched.map_err(Arc::new)
        };

        if alternative.has_capacity(device) {
            self.match_cache.borrow_mut().entry(key).or_insert_with(evaluate).clone()
        } else {
            Ok(false)
        }
    }
}
