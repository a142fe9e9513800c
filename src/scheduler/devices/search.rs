//! The search for devices that serve all requests of a pod together: depth first, in the order of requests, alternatives and
//! devices, so that the same question has the same answer.

use super::claims::Claim;
use super::pool::Offer;
use super::request::{self, Alternative, Request};
use k8s_openapi::api::resource::v1::{DeviceAttribute, DeviceConstraint};
use raftsman_api::devices::{DEVICES_MOST, qualified};
use std::collections::HashSet;

/// Devices that one pod gets at most: the search goes a call deeper for each.
pub const DEPTH_MOST: usize = 256;

/// What an alternative may have on a node.
pub struct Candidates<'a> {
    /// So many of them it needs.
    pub count: usize,
    pub offers: Vec<&'a Offer>,
}

/// A device for a request.
#[derive(Debug, Clone, Copy)]
pub struct Pick<'a> {
    pub request: usize,
    pub alternative: usize,
    pub offer: &'a Offer,
}

/// The search has used up its steps.
#[derive(Debug)]
pub struct Exhausted;

/// One search on one node.
pub struct Search<'s, 'a> {
    pub claims: &'s [Claim],
    pub requests: &'s [Request],
    /// For each request, for each of its alternatives; `None`: it cannot be served here.
    pub candidates: &'s [Vec<Option<Candidates<'a>>>],
    pub picks: Vec<Pick<'a>>,
    /// What is left: a device that is tried costs one, and one for each that it is held against.
    pub steps: usize,
}

impl<'s, 'a> Search<'s, 'a> {
    /// Whether all requests can be served; the picks say how.
    pub fn run(&mut self) -> Result<bool, Exhausted> {
        if self.has_enough() { self.serve(0) } else { Ok(false) }
    }

    /// Too few devices for all requests together is the usual reason to fail, and the slowest to find out by trying.
    fn has_enough(&self) -> bool {
        let (mut needed, mut there) = (0, HashSet::new());
        for (request, candidates) in self.requests.iter().zip(self.candidates) {
            let Some(least) = candidates.iter().flatten().map(|one| one.count).min() else { return false };
            if !request.alternatives.iter().any(|alternative| alternative.admin) {
                needed += least;
                there.extend(candidates.iter().flatten().flat_map(|one| &one.offers).map(|offer| &offer.id));
            }
        }
        needed <= there.len()
    }

    /// Serves this request and those after it.
    fn serve(&mut self, request: usize) -> Result<bool, Exhausted> {
        let Some(alternatives) = self.candidates.get(request) else { return Ok(true) };
        let claim = self.requests[request].claim;
        let held = self.picks.iter().filter(|pick| self.requests[pick.request].claim == claim).count();
        for (alternative, candidates) in alternatives.iter().enumerate() {
            if let Some(Candidates { count, offers }) = candidates
                && held + count <= DEVICES_MOST
                && self.picks.len() + count <= DEPTH_MOST
                && self.pick((request, alternative), *count, offers)?
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Picks so many more of these devices, then goes on with the next request.
    fn pick(&mut self, of: (usize, usize), missing: usize, offers: &[&'a Offer]) -> Result<bool, Exhausted> {
        let (request, alternative) = of;
        if missing == 0 {
            return self.serve(request + 1);
        }
        for (at, offer) in offers.iter().enumerate().take((offers.len() + 1).saturating_sub(missing)) {
            self.steps = self.steps.checked_sub(1 + self.picks.len()).ok_or(Exhausted)?;
            let pick = Pick { request, alternative, offer };
            if !self.allows(pick) {
                continue;
            }
            self.picks.push(pick);
            if self.pick(of, missing - 1, &offers[at + 1..])? {
                return Ok(true);
            }
            self.picks.pop();
        }
        Ok(false)
    }

    fn of(&self, pick: &Pick<'_>) -> (usize, &'s Alternative) {
        let request = &self.requests[pick.request];
        (request.claim, &request.alternatives[pick.alternative])
    }

    /// The device is not picked yet, and the constraints of its claim hold with it.
    fn allows(&self, pick: Pick<'a>) -> bool {
        let (claim, asked) = self.of(&pick);
        let is_rival = |other: &Pick<'_>| {
            let (theirs, other) = self.of(other);
            theirs == claim || !(asked.admin || other.admin)
        };
        if self.picks.iter().any(|other| std::ptr::eq(other.offer, pick.offer) && is_rival(other)) {
            return false;
        }
        let constraints = request::of(&self.claims[claim]).1.iter();
        constraints.filter(|constraint| asked.is_among(&constraint.requests)).all(|constraint| {
            let others = self.picks.iter().filter(|other| {
                let (theirs, other) = self.of(other);
                theirs == claim && other.is_among(&constraint.requests)
            });
            holds(constraint, pick.offer, others.map(|other| other.offer))
        })
    }
}

/// A constraint that holds among some devices holds with one more.
fn holds<'o>(constraint: &DeviceConstraint, new: &Offer, mut others: impl Iterator<Item = &'o Offer>) -> bool {
    let Some(name) = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref()) else {
        return false;
    };
    let Some(own) = attribute(new, name) else { return false };
    match constraint.match_attribute {
        Some(_) => others.next().is_none_or(|first| attribute(first, name) == Some(own)),
        None => others.all(|other| attribute(other, name) != Some(own)),
    }
}

/// The attribute with this full name, if it has one value.
fn attribute<'o>(offer: &'o Offer, name: &str) -> Option<&'o DeviceAttribute> {
    let (all, driver) = (offer.device().attributes.as_ref()?, &offer.slice().driver);
    let (domain, short) = qualified(name, driver);
    let found = all.get(name).or_else(|| all.get(short).filter(|_| domain == driver))?;
    (found.bool.is_some() || found.int.is_some() || found.string.is_some() || found.version.is_some()).then_some(found)
}
