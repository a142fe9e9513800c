//! Builds a claim's `status.allocation` from the picked devices.

use super::claims::Claim;
use super::pool::{NodeScope, PoolDevice};
use super::request::Alternative;
use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceRequestAllocationResult,
};

/// Each device with the alternative that it satisfies, in request order.
type Assignments<'a> = [(&'a Alternative, &'a PoolDevice)];

/// The allocation of a claim whose pod goes to this node.
pub fn allocation(claim: &Claim, assignments: &Assignments<'_>, node: &str) -> AllocationResult {
    let result = |(alternative, device): &(&Alternative, &PoolDevice)| DeviceRequestAllocationResult {
        request: alternative.name.clone(),
        driver: device.slice().driver.clone(),
        pool: device.slice().pool.name.clone(),
        device: device.device().name.clone(),
        admin_access: alternative.admin.then_some(true),
        tolerations: non_empty(alternative.tolerations.clone()),
        ..DeviceRequestAllocationResult::default()
    };
    let devices = DeviceAllocationResult {
        results: non_empty(assignments.iter().map(result).collect()),
        config: non_empty(config(claim, assignments)),
    };

    AllocationResult {
        devices: Some(devices),
        node_selector: node_selector(assignments, node),
        allocation_timestamp: None,
    }
}

fn non_empty<T>(all: Vec<T>) -> Option<Vec<T>> {
    (!all.is_empty()).then_some(all)
}

/// Driver configuration. The classes' comes first, so that the claim's overrides it.
fn config(claim: &Claim, assignments: &Assignments<'_>) -> Vec<DeviceAllocationConfiguration> {
    let mut served: Vec<&Alternative> = assignments.iter().map(|(alternative, _)| *alternative).collect();
    served.dedup_by(|first, other| first.name == other.name);

    let mut all = Vec::new();
    for (position, alternative) in served.iter().enumerate() {
        let same_class = |other: &&&Alternative| other.class.metadata.name == alternative.class.metadata.name;
        if served[..position].iter().any(|other| same_class(&other)) {
            continue;
        }

        let requests: Vec<String> = served.iter().filter(same_class).map(|other| other.name.clone()).collect();
        all.extend(alternative.class.spec.config.iter().flatten().map(|config| DeviceAllocationConfiguration {
            source: "FromClass".to_owned(),
            requests: Some(requests.clone()),
            opaque: config.opaque.clone(),
        }));
    }

    for config in claim.typed.spec.devices.iter().flat_map(|devices| devices.config.iter().flatten()) {
        if config.requests.as_ref().is_none_or(Vec::is_empty)
            || served.iter().any(|alternative| alternative.is_targeted_by(&config.requests))
        {
            let requests = config.requests.clone();
            let opaque = config.opaque.clone();
            all.push(DeviceAllocationConfiguration { source: "FromClaim".to_owned(), requests, opaque });
        }
    }

    all
}

/// Selects the nodes that can access all the devices; `None` means every node.
fn node_selector(assignments: &Assignments<'_>, node: &str) -> Option<NodeSelector> {
    let mut labels = Vec::new();
    let mut fields = Vec::new();

    for (_, device) in assignments {
        let scope = if device.device().binds_to_node == Some(true) { NodeScope::Node(node) } else { device.scope() };
        match scope {
            NodeScope::Node(name) => {
                let key = "metadata.name".to_owned();
                let operator = "In".to_owned();
                labels = Vec::new();
                fields = vec![NodeSelectorRequirement { key, operator, values: Some(vec![name.to_owned()]) }];
                break;
            }
            // The API allows only one term per slice or device.
            NodeScope::Selected(selector) => {
                for term in &selector.node_selector_terms {
                    add(&mut labels, &term.match_expressions);
                    add(&mut fields, &term.match_fields);
                }
            }
            NodeScope::All => {}
        }
    }

    let term = NodeSelectorTerm { match_expressions: non_empty(labels), match_fields: non_empty(fields) };
    (term != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![term] })
}

fn add(all: &mut Vec<NodeSelectorRequirement>, more: &Option<Vec<NodeSelectorRequirement>>) {
    for requirement in more.iter().flatten() {
        if !all.contains(requirement) {
            all.push(requirement.clone());
        }
    }
}
