//! Checks requests and limits against the bounds of a LimitRange.
//!
//! Mirrors Kubernetes' `plugin/pkg/admission/limitranger/admission.go`.

use k8s_openapi::api::core::v1::LimitRangeItem;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;
use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use std::collections::BTreeMap;

/// The resources of the container, pod or PVC being checked.
pub(super) struct Subject {
    /// `Container`, `Pod`, `PersistentVolumeClaim`.
    pub kind: &'static str,
    pub requests: Resources,
    pub limits: Resources,
}

fn parse_bounds(bounds: &Option<BTreeMap<String, ApiQuantity>>) -> impl Iterator<Item = (&str, Quantity)> {
    bounds.iter().flatten().map(|(name, text)| (name.as_str(), text.0.parse().unwrap_or_default()))
}

impl Subject {
    /// Returns all violations of a container or pod.
    pub fn check(&self, limit: &LimitRangeItem) -> Vec<String> {
        let min = parse_bounds(&limit.min).filter_map(|(name, min)| self.check_min(name, min));
        let max = parse_bounds(&limit.max).filter_map(|(name, max)| self.check_max(name, max));
        let ratios = parse_bounds(&limit.max_limit_request_ratio).filter_map(|(name, max)| self.check_ratio(name, max));
        min.chain(max).chain(ratios).collect()
    }

    /// Like [`Self::check`] for a subject that has no limits.
    pub fn check_requests(&self, limit: &LimitRangeItem) -> Vec<String> {
        let min = parse_bounds(&limit.min).filter_map(|(name, min)| self.check_min(name, min));
        let max = parse_bounds(&limit.max).filter_map(|(name, max)| {
            let bound = format!("maximum {name} usage per {} is {max}", self.kind);
            match self.requests.get(name) {
                None => Some(format!("{bound}.  No request is specified")),
                Some(request) => (*request > max).then(|| format!("{bound}, but request is {request}")),
            }
        });
        min.chain(max).collect()
    }

    fn check_min(&self, name: &str, min: Quantity) -> Option<String> {
        let bound = format!("minimum {name} usage per {} is {min}", self.kind);
        let Some(request) = self.requests.get(name) else {
            return Some(format!("{bound}.  No request is specified"));
        };
        if *request < min {
            return Some(format!("{bound}, but request is {request}"));
        }
        let limit = self.limits.get(name).filter(|limit| **limit < min)?;
        Some(format!("{bound}, but limit is {limit}"))
    }

    fn check_max(&self, name: &str, max: Quantity) -> Option<String> {
        let bound = format!("maximum {name} usage per {} is {max}", self.kind);
        let Some(limit) = self.limits.get(name) else {
            return Some(format!("{bound}.  No limit is specified"));
        };
        if *limit > max {
            return Some(format!("{bound}, but limit is {limit}"));
        }
        let request = self.requests.get(name).filter(|request| **request > max)?;
        Some(format!("{bound}, but request is {request}"))
    }

    fn check_ratio(&self, name: &str, max: Quantity) -> Option<String> {
        let bound = format!("{name} max limit to request ratio per {} is {max}", self.kind);
        let given = |amounts: &Resources| amounts.get(name).copied().filter(|amount| !amount.is_zero());
        let Some(request) = given(&self.requests) else {
            return Some(format!("{bound}, but no request is specified or request is 0"));
        };
        let Some(limit) = given(&self.limits) else {
            return Some(format!("{bound}, but no limit is specified or limit is 0"));
        };
        let ratio = limit.as_approximate_f64() / request.as_approximate_f64();
        (ratio > max.as_approximate_f64()).then(|| format!("{bound}, but provided ratio is {ratio:.6}"))
    }
}
