//! Picked devices as a claim's status has them (`status.allocation`).

use super::claims::Claim;
use super::pool::{Offer, Reach};
use super::request::Alternative;
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};

/// Devices, each with what it serves, in the order of the requests.
type Given<'a> = [(&'a Alternative, &'a Offer)];

/// The allocation of a claim whose pod goes to this node.
pub fn allocation(claim: &Claim, given: &Given<'_>, node: &str) -> AllocationResult {
    let result = |(asked, offer): &(&Alternative, &Offer)| DeviceRequestAllocationResult {
        request: asked.name.clone(),
        driver: offer.slice().driver.clone(),
        pool: offer.slice().pool.name.clone(),
        device: offer.device().name.clone(),
        admin_access: asked.admin.then_some(true),
        tolerations: some(asked.tolerations.clone()),
        ..DeviceRequestAllocationResult::default()
    };
    let devices = DeviceAllocationResult {
        results: some(given.iter().map(result).collect()),
        config: some(config(claim, given)),
    };
    AllocationResult { devices: Some(devices), node_selector: nodes(given, node), allocation_timestamp: None }
}

fn some<T>(all: Vec<T>) -> Option<Vec<T>> {
    (!all.is_empty()).then_some(all)
}

/// What drivers are told: that of the classes first, so that the claim's own goes over it.
fn config(claim: &Claim, given: &Given<'_>) -> Vec<DeviceAllocationConfiguration> {
    let mut served: Vec<&Alternative> = given.iter().map(|(asked, _)| *asked).collect();
    served.dedup_by(|one, other| one.name == other.name);
    let mut all = Vec::new();
    for (at, asked) in served.iter().enumerate() {
        let same_class = |other: &&&Alternative| other.class.metadata.name == asked.class.metadata.name;
        if served[..at].iter().any(|other| same_class(&other)) {
            continue;
        }
        let requests: Vec<String> = served.iter().filter(same_class).map(|other| other.name.clone()).collect();
        all.extend(asked.class.spec.config.iter().flatten().map(|config| DeviceAllocationConfiguration {
            source: "FromClass".to_owned(),
            requests: Some(requests.clone()),
            opaque: config.opaque.clone(),
        }));
    }
    for config in claim.typed.spec.devices.iter().flat_map(|devices| devices.config.iter().flatten()) {
        if config.requests.as_ref().is_none_or(Vec::is_empty)
            || served.iter().any(|asked| asked.is_among(&config.requests))
        {
            let (requests, opaque) = (config.requests.clone(), config.opaque.clone());
            all.push(DeviceAllocationConfiguration { source: "FromClaim".to_owned(), requests, opaque });
        }
    }
    all
}

/// The nodes that reach all of the devices; `None`: every node does.
fn nodes(given: &Given<'_>, node: &str) -> Option<NodeSelector> {
    let (mut labels, mut fields) = (Vec::new(), Vec::new());
    for (_, offer) in given {
        let reach = if offer.device().binds_to_node == Some(true) { Reach::Node(node) } else { offer.reach() };
        match reach {
            Reach::Node(name) => {
                let (key, operator) = ("metadata.name".to_owned(), "In".to_owned());
                (labels, fields) =
                    (Vec::new(), vec![NodeSelectorRequirement { key, operator, values: Some(vec![name.to_owned()]) }]);
                break;
            }
            // The API lets slices and devices have one term only.
            Reach::Selected(selector) => {
                for term in &selector.node_selector_terms {
                    add(&mut labels, &term.match_expressions);
                    add(&mut fields, &term.match_fields);
                }
            }
            Reach::All => {}
        }
    }
    let term = NodeSelectorTerm { match_expressions: some(labels), match_fields: some(fields) };
    (term != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![term] })
}

fn add(all: &mut Vec<NodeSelectorRequirement>, more: &Option<Vec<NodeSelectorRequirement>>) {
    for requirement in more.iter().flatten() {
        if !all.contains(requirement) {
            all.push(requirement.clone());
        }
    }
}
