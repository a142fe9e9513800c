//! CertificateSigningRequest conditions: `Approved` and `Denied`, which are set through `/approval` and are final, and
//! those of the signer.
//!
//! Mirrors Kubernetes' `pkg/apis/certificates/validation/validation.go`.

use crate::kind::Subresource;
use k8s_openapi::api::certificates::v1::{
    CertificateSigningRequestCondition as Condition, CertificateSigningRequestStatus as Status,
};
use raftsman_apimachinery::status::Cause;
use raftsman_apimachinery::value::{At, list_mut, set, set_default};
use serde_json::Value;
use std::collections::HashSet;

const PATH: &str = "status.conditions";
const APPROVAL_TYPES: [&str; 2] = ["Approved", "Denied"];

fn of_type<'a>(status: &'a Status, kind: &str) -> Vec<&'a Condition> {
    status.conditions.iter().flatten().filter(|condition| condition.type_ == kind).collect()
}

/// Outside `/approval`, restores the approval conditions that the update repeats from the old object. A condition
/// whose status is unchanged keeps its `lastTransitionTime`.
pub fn prepare_update(object: &mut Value, old: &Value, subresource: Option<Subresource>) {
    let old_conditions = old.list(PATH);
    if subresource != Some(Subresource::Approval) {
        for kind in APPROVAL_TYPES {
            let previous: Vec<&Value> =
                old_conditions.iter().filter(|condition| condition.text("type") == kind).collect();
            let current: Vec<&mut Value> =
                list_mut(object, PATH).iter_mut().filter(|condition| condition.text("type") == kind).collect();
            if previous.len() == current.len() {
                current.into_iter().zip(previous).for_each(|(current, previous)| current.clone_from(previous));
            }
        }
    }

    for condition in list_mut(object, PATH).iter_mut().filter(|condition| !condition.has("lastTransitionTime")) {
        let same = |previous: &&Value| {
            previous.at("type") == condition.at("type") && previous.at("status") == condition.at("status")
        };
        let since = old_conditions.iter().find(same).map(|previous| previous.at("lastTransitionTime"));
        set(condition, "lastTransitionTime", since.cloned().unwrap_or_default());
    }
}

/// Gives new conditions the time from which the request expires. Stored ones may be immutable, and stay as they are.
pub fn default_times(object: &mut Value, old: &Value, now: &str) {
    for condition in list_mut(object, PATH) {
        if !old.list(PATH).contains(condition) {
            set_default(condition, "lastUpdateTime", now);
            set_default(condition, "lastTransitionTime", now);
        }
    }
}

pub fn validate(conditions: &[Condition]) -> Vec<Cause> {
    let mut causes = Vec::new();
    let mut types = HashSet::new();
    for (index, condition) in conditions.iter().enumerate() {
        let at = |field: &str| format!("{PATH}[{index}].{field}");
        let kind = condition.type_.as_str();
        if kind.is_empty() {
            causes.push(Cause::required(at("type"), ""));
        }

        // These conditions are final, so they can only be true.
        let known: &[&str] =
            if matches!(kind, "Approved" | "Denied" | "Failed") { &["True"] } else { &["False", "True", "Unknown"] };
        match condition.status.as_str() {
            "" => causes.push(Cause::required(at("status"), "")),
            status if known.contains(&status) => {}
            status => causes.push(Cause::not_supported(at("status"), status, known)),
        }

        if APPROVAL_TYPES.contains(&kind) && APPROVAL_TYPES.iter().any(|other| *other != kind && types.contains(other))
        {
            let detail = "Approved and Denied conditions are mutually exclusive";
            causes.push(Cause::invalid(PATH, kind, detail));
        }
        if !types.insert(kind) {
            causes.push(Cause::duplicate(at("type"), kind));
        }
    }

    causes
}

pub fn validate_update(new: &Status, old: &Status, subresource: Option<Subresource>) -> Vec<Cause> {
    let mut causes = Vec::new();
    for kind in ["Approved", "Denied", "Failed"] {
        let current = of_type(new, kind);
        let previous = of_type(old, kind);
        let is_protected = APPROVAL_TYPES.contains(&kind) && subresource != Some(Subresource::Approval);

        let change = match current.len().cmp(&previous.len()) {
            std::cmp::Ordering::Less => "remove",
            std::cmp::Ordering::Greater if is_protected => "add",
            std::cmp::Ordering::Equal if is_protected && current != previous => "modify",
            _ => continue,
        };

        let detail = format!("updates may not {change} a condition of type \"{kind}\"");
        causes.push(Cause::forbidden(PATH, detail));
    }

    causes
}

/// Formats the Condition column of `kubectl get`, such as `Approved,Issued`.
pub fn summary(object: &Value) -> String {
    let has = |kind: &str| object.list(PATH).iter().any(|condition| condition.text("type") == kind);
    let decision = APPROVAL_TYPES.into_iter().rfind(|kind| has(kind)).unwrap_or("Pending");
    let failed = if has("Failed") { ",Failed" } else { "" };
    let issued = if object.text("status.certificate").is_empty() { "" } else { ",Issued" };
    format!("{decision}{failed}{issued}")
}
