//! Device requests, compiled for matching.

use super::claims::Claim;
use super::error::ClaimError;
use super::pool::PoolDevice;
use super::selectors::Selector;
use crate::Index;
use k8s_openapi::api::resource::v1::{DeviceClass, DeviceRequest, DeviceSubRequest, DeviceTaint, DeviceToleration};
use raftsman_api::devices::MAX_DEVICES_PER_CLAIM;
use raftsman_apimachinery::names::split_qualified_name;
use raftsman_apimachinery::quantity::Quantity;
use raftsman_reconciler::objects::{self, DEVICE_CLASSES};
use raftsman_state::Key;
use std::sync::Arc;

/// One request of one of a pod's claims.
pub struct Request {
    /// Index into the unallocated claims.
    pub claim: usize,
    /// In order of preference. An `exactly` request has one.
    pub alternatives: Vec<Alternative>,
}

/// One way to satisfy a request.
pub struct Alternative {
    /// `REQUEST` or `REQUEST/SUBREQUEST`.
    pub name: String,
    /// Number of devices; `None` means all that match.
    pub count: Option<usize>,
    pub admin: bool,
    pub class: Arc<DeviceClass>,
    /// The class's selectors, then the request's.
    pub selectors: Vec<Selector>,
    pub tolerations: Vec<DeviceToleration>,
    capacity: Vec<(String, Quantity)>,
}

impl Request {
    pub fn from_claims(claims: &[Claim], index: &Index) -> Result<Vec<Self>, ClaimError> {
        let mut all = Vec::new();
        for (position, claim) in claims.iter().enumerate() {
            let mut minimum = 0_usize;
            for request in claim.requests() {
                let alternatives = alternatives(claim, request, index)?;
                minimum = minimum.saturating_add(
                    alternatives.iter().map(|alternative| alternative.count.unwrap_or(1)).min().unwrap_or(0),
                );
                all.push(Self { claim: position, alternatives });
            }

            if minimum > MAX_DEVICES_PER_CLAIM {
                return Err(ClaimError::ClaimTooLarge { claim: claim.display_name(), requested: minimum });
            }
        }

        Ok(all)
    }
}

fn alternatives(claim: &Claim, request: &DeviceRequest, index: &Index) -> Result<Vec<Alternative>, ClaimError> {
    let Some(exactly) = request.exactly.clone() else {
        let compile =
            |sub: &DeviceSubRequest| Alternative::new(claim, format!("{}/{}", request.name, sub.name), sub, index);
        return request.first_available.iter().flatten().map(compile).collect();
    };

    let sub_request = DeviceSubRequest {
        name: String::new(),
        allocation_mode: exactly.allocation_mode,
        capacity: exactly.capacity,
        count: exactly.count,
        device_class_name: exactly.device_class_name,
        selectors: exactly.selectors,
        tolerations: exactly.tolerations,
    };

    let admin = exactly.admin_access == Some(true);
    Ok(vec![Alternative { admin, ..Alternative::new(claim, request.name.clone(), &sub_request, index)? }])
}

impl Alternative {
    fn new(claim: &Claim, name: String, request: &DeviceSubRequest, index: &Index) -> Result<Self, ClaimError> {
        let class_name = &request.device_class_name;
        let (_, class) = objects::get::<DeviceClass>(&index.view, &Key::new(&DEVICE_CLASSES, "", class_name))
            .ok_or_else(|| ClaimError::UnknownClass { request: name.clone(), class: class_name.clone() })?;

        let mut selectors = index.devices.selectors.compile(&format!("class {class_name}"), &class.spec.selectors)?;
        selectors.extend(index.devices.selectors.compile(&claim.display_name(), &request.selectors)?);

        let count = usize::try_from(request.count.unwrap_or(1)).unwrap_or(usize::MAX);
        let count = (request.allocation_mode.as_deref() != Some("All")).then_some(count);

        let capacity = request.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten());
        let capacity = capacity.map(|(name, amount)| (name.clone(), amount.0.parse().unwrap_or_default())).collect();
        let tolerations = request.tolerations.clone().unwrap_or_default();

        Ok(Self { name, count, admin: false, class, selectors, tolerations, capacity })
    }

    /// Whether a constraint or configuration that lists these requests applies to this one. An empty list applies to
    /// all.
    pub fn is_targeted_by(&self, names: &Option<Vec<String>>) -> bool {
        let request = self.name.split_once('/').map_or(self.name.as_str(), |(request, _)| request);
        let names = names.as_deref().unwrap_or_default();
        names.is_empty() || names.iter().any(|name| *name == self.name || name == request)
    }

    /// Whether the device has at least the requested capacity.
    pub fn has_capacity(&self, device: &PoolDevice) -> bool {
        let driver = &device.slice().driver;
        self.capacity.iter().all(|(name, minimum)| {
            let mut all = device.device().capacity.iter().flatten();
            let entry = all.find(|(own, _)| split_qualified_name(own, driver) == split_qualified_name(name, driver));
            entry
                .and_then(|(_, capacity)| capacity.value.0.parse::<Quantity>().ok())
                .is_some_and(|capacity| capacity >= *minimum)
        })
    }

    /// Whether the request tolerates the device's taints.
    pub fn tolerates(&self, device: &PoolDevice) -> bool {
        let taints = device.device().taints.iter().flatten();
        let mut taints = taints.filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"));
        taints.all(|taint| self.tolerations.iter().any(|toleration| tolerates(toleration, taint)))
    }
}

fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    fn text(text: &Option<String>) -> &str {
        text.as_deref().unwrap_or("")
    }
    ["", taint.effect.as_str()].contains(&text(&toleration.effect))
        && ["", taint.key.as_str()].contains(&text(&toleration.key))
        && (text(&toleration.operator) == "Exists" || text(&toleration.value) == text(&taint.value))
}
