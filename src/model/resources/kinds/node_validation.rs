//! Node validation, with the field paths of upstream's `pkg/apis/core/validation/validation.go`. Some of those are not
//! paths of the API.

use crate::kinds::check::{one_of, text};
use crate::kinds::resource_list::validate_amounts;
use crate::kinds::{ip_format, ratchet};
use k8s_openapi::api::core::v1::{Node, NodeSpec, NodeStatus, Taint};
use raftsman_apimachinery::cause::invalid_each;
use raftsman_apimachinery::format;
use raftsman_apimachinery::status::Cause;
use serde_json::json;
use std::collections::HashSet;

const TAINT_EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];
const MAX_FEATURE_NAME_LEN: usize = 253;

pub fn validate(node: &Node) -> Vec<Cause> {
    let mut causes = Vec::new();

    if let Some(spec) = &node.spec {
        causes.extend(validate_taints(spec.taints.as_deref().unwrap_or_default()));
        causes.extend(validate_pod_cidrs(pod_cidrs(spec)));
    }

    if let Some(status) = &node.status {
        causes.extend(validate_resources(status));
        causes.extend(validate_declared_features(status.declared_features.as_deref().unwrap_or_default()));

        if ratchet::is_new(&node.metadata) {
            causes.extend(validate_swap(status));
        }
    }

    causes
}

pub fn validate_update(new: &Node, old: &Node) -> Vec<Cause> {
    let mut causes = ratchet::added_causes(new, old, duplicate_addresses);
    let (Some(new), Some(old)) = (&new.spec, &old.spec) else {
        return causes;
    };

    if !pod_cidrs(old).is_empty() && pod_cidrs(new) != pod_cidrs(old) {
        causes.push(Cause::forbidden("spec.podCIDRs", "node updates may not change podCIDR except from \"\" to valid"));
    }
    if new.external_id != old.external_id {
        causes.push(Cause::forbidden("spec.externalID", "may not be updated"));
    }
    if !text(&old.provider_id).is_empty() && new.provider_id != old.provider_id {
        let detail = "node updates may not change providerID except from \"\" to valid";
        causes.push(Cause::forbidden("spec.providerID", detail));
    }

    causes
}

fn pod_cidrs(spec: &NodeSpec) -> &[String] {
    spec.pod_cidrs.as_deref().unwrap_or_default()
}

fn validate_taints(taints: &[Taint]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut seen = HashSet::new();

    for (index, taint) in taints.iter().enumerate() {
        let path = format!("metadata.taints[{index}]");
        let value = text(&taint.value);

        causes.extend(invalid_each(&format!("{path}.key"), &taint.key, format::qualified_name(&taint.key)));
        causes.extend(invalid_each(&format!("{path}.value"), value, format::label_value(value)));
        causes.extend(one_of(&format!("{path}.effect"), &Some(taint.effect.clone()), TAINT_EFFECTS));

        if !seen.insert((&taint.key, &taint.effect)) {
            causes.push(Cause::duplicate(path, json!({ "key": taint.key, "effect": taint.effect })));
        }
    }

    causes
}

fn validate_pod_cidrs(cidrs: &[String]) -> Vec<Cause> {
    let mut causes = Vec::new();
    for (index, cidr) in cidrs.iter().enumerate() {
        causes.extend(invalid_each(&format!("spec.podCIDRs[{index}]"), cidr, ip_format::cidr(cidr)));
    }

    let parsed = cidrs.iter().filter_map(|cidr| cidr.parse::<ipnet::IpNet>().ok());
    let families: HashSet<bool> = parsed.map(|cidr| cidr.addr().is_ipv4()).collect();
    if cidrs.len() > 1 && families.len() < cidrs.len() {
        let detail = "may specify no more than one CIDR for each IP family";
        causes.push(Cause::invalid("spec.podCIDRs", json!(cidrs), detail));
    }

    causes
}

fn validate_resources(status: &NodeStatus) -> Vec<Cause> {
    let mut causes = validate_amounts(&status.capacity, "status.capacity");
    causes.extend(validate_amounts(&status.allocatable, "status.allocatable"));

    // For a Node, upstream writes `status.capacity.cpu` instead of `status.capacity[cpu]`.
    for cause in &mut causes {
        cause.field = cause.field.strip_suffix(']').unwrap_or(&cause.field).replacen('[', ".", 1);
    }

    causes
}

fn validate_swap(status: &NodeStatus) -> Option<Cause> {
    let capacity = status.node_info.as_ref()?.swap.as_ref()?.capacity?;

    (capacity <= 0).then(|| Cause::invalid("metadata.nodeSwapStatus.capacity", capacity, "must be greater than 0"))
}

fn validate_declared_features(features: &[String]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut previous: Option<&String> = None;

    for (index, feature) in features.iter().enumerate() {
        let path = format!("status.declaredFeatures[{index}]");

        if !is_feature_name(feature) {
            let detail = "must be a name such as MyFeature or MyFeature/mySubFeature, of at most 253 characters";
            causes.push(Cause::invalid(&path, feature.as_str(), detail));
        }
        if previous >= Some(feature) {
            causes.push(Cause::invalid(path, feature.as_str(), "the list must be sorted and have no duplicates"));
        }

        previous = Some(feature);
    }

    causes
}

fn is_feature_name(name: &str) -> bool {
    let is_segment = |segment: &str| {
        segment.starts_with(|first: char| first.is_ascii_alphabetic())
            && segment.bytes().all(|byte| byte.is_ascii_alphanumeric())
    };

    name.len() <= MAX_FEATURE_NAME_LEN
        && name.starts_with(|first: char| first.is_ascii_uppercase())
        && name.split('/').all(is_segment)
}

fn duplicate_addresses(node: &Node) -> Vec<Cause> {
    let addresses = node.status.iter().flat_map(|status| status.addresses.iter().flatten());

    let mut causes = Vec::new();
    let mut seen = HashSet::new();
    for (index, address) in addresses.enumerate() {
        if !seen.insert((&address.type_, &address.address)) {
            causes.push(Cause::duplicate(format!("status.addresses[{index}]"), json!(address)));
        }
    }

    causes
}
