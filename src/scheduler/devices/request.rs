//! What the requests of a claim ask for, ready to be held against devices.

use super::claims::Claim;
use super::pool::Offer;
use super::selectors::Selector;
use crate::Index;
use k8s_openapi::api::resource::v1::{
    DeviceClass, DeviceConstraint, DeviceRequest, DeviceSubRequest, DeviceTaint, DeviceToleration,
};
use raftsman_api::devices::{DEVICES_MOST, qualified};
use raftsman_api::quantity::Quantity;
use raftsman_controllers::Key;
use raftsman_controllers::objects::{self, DEVICE_CLASSES};
use std::sync::Arc;

/// One request of one of a pod's claims.
pub struct Request {
    /// The claim, by its place among those that are open.
    pub claim: usize,
    /// The first that can be served is taken; a request for exactly one thing has one.
    pub alternatives: Vec<Alternative>,
}

/// One way to serve a request.
pub struct Alternative {
    /// `REQUEST` or `REQUEST/SUBREQUEST`.
    pub name: String,
    /// So many devices; `None`: all that match.
    pub count: Option<usize>,
    pub admin: bool,
    pub class: Arc<DeviceClass>,
    /// The class's, then its own.
    pub selectors: Vec<Selector>,
    pub tolerations: Vec<DeviceToleration>,
    capacity: Vec<(String, Quantity)>,
}

/// The requests of a claim, and its constraints.
pub fn of(claim: &Claim) -> (&[DeviceRequest], &[DeviceConstraint]) {
    let devices = claim.typed.spec.devices.as_ref();
    let requests = devices.and_then(|devices| devices.requests.as_deref());
    (requests.unwrap_or_default(), devices.and_then(|devices| devices.constraints.as_deref()).unwrap_or_default())
}

impl Request {
    /// All of some claims.
    ///
    /// # Errors
    /// Why no node can serve them.
    pub fn all(claims: &[Claim], index: &Index) -> Result<Vec<Self>, String> {
        let mut all = Vec::new();
        for (at, claim) in claims.iter().enumerate() {
            let mut least = 0_usize;
            for request in of(claim).0 {
                let alternatives = alternatives(claim, request, index)?;
                least = least.saturating_add(alternatives.iter().map(|one| one.count.unwrap_or(1)).min().unwrap_or(0));
                all.push(Self { claim: at, alternatives });
            }
            if least > DEVICES_MOST {
                let claim = claim.called();
                return Err(format!(
                    "{claim}: number of requested devices {least} exceeds the claim limit of {DEVICES_MOST}"
                ));
            }
        }
        Ok(all)
    }
}

fn alternatives(claim: &Claim, request: &DeviceRequest, index: &Index) -> Result<Vec<Alternative>, String> {
    let Some(exactly) = request.exactly.clone() else {
        let one =
            |sub: &DeviceSubRequest| Alternative::new(claim, format!("{}/{}", request.name, sub.name), sub, index);
        return request.first_available.iter().flatten().map(one).collect();
    };
    let asked = DeviceSubRequest {
        name: String::new(),
        allocation_mode: exactly.allocation_mode,
        capacity: exactly.capacity,
        count: exactly.count,
        device_class_name: exactly.device_class_name,
        selectors: exactly.selectors,
        tolerations: exactly.tolerations,
    };
    let admin = exactly.admin_access == Some(true);
    Ok(vec![Alternative { admin, ..Alternative::new(claim, request.name.clone(), &asked, index)? }])
}

impl Alternative {
    fn new(claim: &Claim, name: String, asked: &DeviceSubRequest, index: &Index) -> Result<Self, String> {
        let class_name = &asked.device_class_name;
        let (_, class) = objects::get::<DeviceClass>(&index.view, &Key::new(&DEVICE_CLASSES, "", class_name))
            .ok_or_else(|| format!("request {name}: device class {class_name} does not exist"))?;
        let mut selectors = index.devices.selectors.compile(&format!("class {class_name}"), &class.spec.selectors)?;
        selectors.extend(index.devices.selectors.compile(&claim.called(), &asked.selectors)?);
        let count = usize::try_from(asked.count.unwrap_or(1)).unwrap_or(usize::MAX);
        let count = (asked.allocation_mode.as_deref() != Some("All")).then_some(count);
        let capacity = asked.capacity.iter().flat_map(|capacity| capacity.requests.iter().flatten());
        let capacity = capacity.map(|(name, amount)| (name.clone(), amount.0.parse().unwrap_or_default())).collect();
        let tolerations = asked.tolerations.clone().unwrap_or_default();
        Ok(Self { name, count, admin: false, class, selectors, tolerations, capacity })
    }

    /// A constraint or a configuration for these requests is for this one; none stands for all.
    pub fn is_among(&self, names: &Option<Vec<String>>) -> bool {
        let request = self.name.split_once('/').map_or(self.name.as_str(), |(request, _)| request);
        let names = names.as_deref().unwrap_or_default();
        names.is_empty() || names.iter().any(|name| *name == self.name || name == request)
    }

    /// The device has at least the capacity that is asked for.
    pub fn has_room(&self, offer: &Offer) -> bool {
        let driver = &offer.slice().driver;
        self.capacity.iter().all(|(name, least)| {
            let mut all = offer.device().capacity.iter().flatten();
            let found = all.find(|(own, _)| qualified(own, driver) == qualified(name, driver));
            found.and_then(|(_, has)| has.value.0.parse::<Quantity>().ok()).is_some_and(|has| has >= *least)
        })
    }

    /// No taint of the device keeps the request away.
    pub fn tolerates(&self, offer: &Offer) -> bool {
        let taints = offer.device().taints.iter().flatten();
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
