//! Devices for the open claims of one pod, node by node.

use super::claims::Claims;
use super::pool::Offer;
use super::request::{Alternative, Request};
use super::search::{Candidates, DEPTH_MOST, Exhausted, Pick, Search};
use super::selectors;
use crate::index::NodeFacts;
use crate::rules::Reason;
use crate::{Demand, Index};
use raftsman_api::cel::Budget;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::sync::atomic::Ordering;

/// Steps of the search on one node at most.
const NODE_STEPS: usize = 200_000;
/// Steps that all nodes share. Beyond them each has only what a search needs that hardly goes back.
const POD_STEPS: usize = 1_000_000;
const SPARE_STEPS: usize = 1000;

type Pair = (*const Alternative, *const Offer);

/// What is known of one pod's claims. Its work is bounded, whatever they ask for.
pub struct Allocator<'a> {
    index: &'a Index,
    pub(super) claims: Claims,
    pub(super) requests: Vec<Request>,
    /// What selectors said, by the addresses of alternative and device: many nodes may reach one device.
    chosen: RefCell<HashMap<Pair, Result<bool, String>>>,
    budget: RefCell<Budget>,
    steps: Cell<usize>,
}

impl<'a> Allocator<'a> {
    /// For a pod.
    ///
    /// # Errors
    /// Why it can go nowhere for now.
    pub fn new(pod: &Demand, index: &'a Index) -> Result<Self, String> {
        let claims = Claims::of(&index.view, pod)?;
        let requests = Request::all(&claims.open, index)?;
        let least = requests.iter().filter_map(|one| one.alternatives.iter().map(|one| one.count.unwrap_or(1)).min());
        if least.sum::<usize>() > DEPTH_MOST {
            return Err(format!("the pod's claims ask for more than {DEPTH_MOST} devices together"));
        }
        let (chosen, budget) = (RefCell::default(), RefCell::new(Budget::for_request()));
        Ok(Self { index, claims, requests, chosen, budget, steps: Cell::new(POD_STEPS) })
    }

    /// The devices that the pod's open claims get if it goes to the node.
    ///
    /// # Errors
    /// Why it cannot go there.
    pub(super) fn allocate(&self, node: &NodeFacts) -> Result<Vec<Pick<'a>>, Reason> {
        if !self.claims.allocated.iter().all(|claim| claim.reaches(node)) {
            return Err("resourceclaim not available on the node".into());
        }
        let pools: Vec<_> = self.index.devices.pools(&node.name).filter(|(_, pool)| pool.concerns(node)).collect();
        let flaw = pools.iter().find_map(|(id, pool)| Some((*id, pool.flaw?)));
        let offers = pools.iter().flat_map(|(_, pool)| &pool.offers);
        let offers: Vec<&'a Offer> = offers.filter(|offer| offer.reach().has(node)).collect();
        let mut candidates = Vec::new();
        for request in &self.requests {
            let of = |alternative| self.candidates(request, alternative, &offers, flaw);
            candidates.push(request.alternatives.iter().map(of).collect::<Result<Vec<_>, String>>()?);
        }
        let steps = self.steps.get().clamp(SPARE_STEPS, NODE_STEPS);
        let (claims, requests) = (&self.claims.open[..], &self.requests[..]);
        let mut search = Search { claims, requests, candidates: &candidates, picks: Vec::new(), steps };
        let found = search.run();
        self.index.devices.spent.fetch_add((steps - search.steps) as u64, Ordering::Relaxed);
        if !matches!(found, Ok(true)) {
            self.steps.set(self.steps.get().saturating_sub(steps - search.steps));
        }
        match found {
            Ok(true) => Ok(search.picks),
            Ok(false) => Err("cannot allocate all claims".into()),
            Err(Exhausted) => Err("timed out trying to allocate devices".into()),
        }
    }

    /// How well a node can serve the pod: the earlier its alternatives, the higher.
    ///
    /// # Errors
    /// Why it cannot.
    pub fn judge(&self, node: &NodeFacts) -> Result<i64, Reason> {
        let mut picks = self.allocate(node)?;
        picks.dedup_by_key(|pick| pick.request);
        let listed = picks.iter().filter(|pick| self.requests[pick.request].alternatives.len() > 1);
        // A request has eight alternatives at most.
        Ok(listed.map(|pick| 8 - i64::try_from(pick.alternative).unwrap_or(8)).sum())
    }

    fn candidates(
        &self,
        request: &Request,
        asked: &Alternative,
        offers: &[&'a Offer],
        flaw: Option<(&str, &str)>,
    ) -> Result<Option<Candidates<'a>>, String> {
        let claim = &self.claims.open[request.claim];
        if let (None, Some((pool, flaw))) = (asked.count, flaw) {
            let (claim, name) = (claim.called(), &asked.name);
            return Err(format!(
                "{claim}, request {name}: asks for all devices, but resource pool {pool} is currently {flaw}"
            ));
        }
        let mut found = Vec::new();
        for offer in offers {
            let free = asked.admin || self.index.devices.is_free_for(&offer.id, &claim.object.key);
            let usable = free && offer.is_supported() && asked.tolerates(offer);
            if (usable || asked.count.is_none()) && self.matches(asked, offer)? {
                if !usable {
                    // All that match are asked for, and this one cannot be had.
                    return Ok(None);
                }
                found.push(*offer);
            }
        }
        let count = asked.count.unwrap_or(found.len());
        Ok((1..=found.len()).contains(&count).then_some(Candidates { count, offers: found }))
    }

    fn matches(&self, asked: &Alternative, offer: &Offer) -> Result<bool, String> {
        let key = (std::ptr::from_ref(asked), std::ptr::from_ref(offer));
        let choose = || {
            let mut budget = self.budget.borrow_mut();
            let before = budget.left();
            let chosen = selectors::choose(&asked.selectors, offer, &mut budget);
            self.index.devices.spent.fetch_add(before - budget.left(), Ordering::Relaxed);
            chosen
        };
        if asked.has_room(offer) {
            self.chosen.borrow_mut().entry(key).or_insert_with(choose).clone()
        } else {
            Ok(false)
        }
    }
}
