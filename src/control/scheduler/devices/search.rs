//! Backtracking search for devices that satisfy all of a pod's requests. Depth-first in the order of requests,
//! alternatives and devices, so the result is deterministic.

use super::claims::Claim;
use super::pool::PoolDevice;
use super::request::{Alternative, Request};
use k8s_openapi::api::resource::v1::{DeviceAttribute, DeviceConstraint};
use raftsman_api::devices::MAX_DEVICES_PER_CLAIM;
use raftsman_apimachinery::names::split_qualified_name;
use std::collections::HashSet;

/// Limits the recursion depth, which grows by one per device.
pub const MAX_DEVICES_PER_POD: usize = 256;

/// The devices on a node that match an alternative.
pub struct Candidates<'a> {
    /// How many of them are needed.
    pub count: usize,
    pub devices: Vec<&'a PoolDevice>,
}

/// A device for a request.
#[derive(Debug, Clone, Copy)]
pub struct Pick<'a> {
    pub request: usize,
    pub alternative: usize,
    pub device: &'a PoolDevice,
}

/// The search ran out of steps.
#[derive(Debug)]
pub struct Exhausted;

/// One search on one node.
pub struct Search<'s, 'a> {
    pub claims: &'s [Claim],
    pub requests: &'s [Request],
    /// Indexed by request, then alternative; `None` if the alternative cannot be satisfied on this node.
    pub candidates: &'s [Vec<Option<Candidates<'a>>>],
    pub picks: Vec<Pick<'a>>,
    /// Remaining steps. Trying a device costs one, plus one per device already picked.
    pub steps: usize,
}

impl<'s, 'a> Search<'s, 'a> {
    /// Returns whether all requests can be satisfied; `picks` then holds the solution.
    pub fn run(&mut self) -> Result<bool, Exhausted> {
        if self.has_enough() { self.satisfy(0) } else { Ok(false) }
    }

    /// Checks the total device count first: too few devices is the most common failure, and the slowest to find by
    /// search.
    fn has_enough(&self) -> bool {
        let mut needed = 0;
        let mut available = HashSet::new();

        for (request, candidates) in self.requests.iter().zip(self.candidates) {
            let Some(min_count) = candidates.iter().flatten().map(|candidate| candidate.count).min() else {
                return false;
            };
            if !request.alternatives.iter().any(|alternative| alternative.admin) {
                needed += min_count;
                available.extend(
                    candidates.iter().flatten().flat_map(|candidate| &candidate.devices).map(|device| &device.id),
                );
            }
        }

        needed <= available.len()
    }

    /// Satisfies this request and all later ones.
    fn satisfy(&mut self, request: usize) -> Result<bool, Exhausted> {
        let Some(alternatives) = self.candidates.get(request) else { return Ok(true) };
        let claim = self.requests[request].claim;
        let picked = self.picks.iter().filter(|pick| self.requests[pick.request].claim == claim).count();

        for (alternative, candidates) in alternatives.iter().enumerate() {
            if let Some(Candidates { count, devices }) = candidates
                && picked + count <= MAX_DEVICES_PER_CLAIM
                && self.picks.len() + count <= MAX_DEVICES_PER_POD
                && self.pick(request, alternative, *count, devices)?
            {
                return Ok(true);
            }
        }

        Ok(false)
    }

    /// Picks `missing` more of these devices, then continues with the next request.
    fn pick(
        &mut self,
        request: usize,
        alternative: usize,
        missing: usize,
        devices: &[&'a PoolDevice],
    ) -> Result<bool, Exhausted> {
        if missing == 0 {
            return self.satisfy(request + 1);
        }

        for (position, device) in devices.iter().enumerate().take((devices.len() + 1).saturating_sub(missing)) {
            self.steps = self.steps.checked_sub(1 + self.picks.len()).ok_or(Exhausted)?;
            let pick = Pick { request, alternative, device };
            if !self.allows(pick) {
                continue;
            }

            self.picks.push(pick);
            if self.pick(request, alternative, missing - 1, &devices[position + 1..])? {
                return Ok(true);
            }
            self.picks.pop();
        }

        Ok(false)
    }

    fn resolve(&self, pick: &Pick<'_>) -> (usize, &'s Alternative) {
        let request = &self.requests[pick.request];
        (request.claim, &request.alternatives[pick.alternative])
    }

    /// Whether the device is not already picked and satisfies its claim's constraints.
    fn allows(&self, pick: Pick<'a>) -> bool {
        let (claim, alternative) = self.resolve(&pick);
        let conflicts = |other: &Pick<'_>| {
            let (other_claim, other) = self.resolve(other);
            other_claim == claim || !(alternative.admin || other.admin)
        };
        if self.picks.iter().any(|other| std::ptr::eq(other.device, pick.device) && conflicts(other)) {
            return false;
        }

        let constraints = self.claims[claim].constraints().iter();
        constraints.filter(|constraint| alternative.is_targeted_by(&constraint.requests)).all(|constraint| {
            let others = self.picks.iter().filter(|other| {
                let (other_claim, other) = self.resolve(other);
                other_claim == claim && other.is_targeted_by(&constraint.requests)
            });
            constraint_holds(constraint, pick.device, others.map(|other| other.device))
        })
    }
}

/// Whether a constraint that holds among `others` still holds with `new`.
fn constraint_holds<'o>(
    constraint: &DeviceConstraint,
    new: &PoolDevice,
    mut others: impl Iterator<Item = &'o PoolDevice>,
) -> bool {
    let Some(name) = constraint.match_attribute.as_ref().or(constraint.distinct_attribute.as_ref()) else {
        return false;
    };
    let Some(own) = attribute(new, name) else { return false };
    match constraint.match_attribute {
        Some(_) => others.next().is_none_or(|first| attribute(first, name) == Some(own)),
        None => others.all(|other| attribute(other, name) != Some(own)),
    }
}

/// The attribute with this qualified name, if it is a scalar.
fn attribute<'o>(device: &'o PoolDevice, name: &str) -> Option<&'o DeviceAttribute> {
    let all = device.device().attributes.as_ref()?;
    let driver = &device.slice().driver;
    let (domain, short) = split_qualified_name(name, driver);

    let attribute = all.get(name).or_else(|| all.get(short).filter(|_| domain == driver))?;
    (attribute.bool.is_some() || attribute.int.is_some() || attribute.string.is_some() || attribute.version.is_some())
        .then_some(attribute)
}
