//! Permission to write a ResourceClaim's status does not cover all of it. The allocation and the consumers also need
//! `resourceclaims/binding`, and a driver's entries in `status.devices` need `resourceclaims/driver` for its name.
//!
//! Mirrors Kubernetes' `pkg/registry/resource/utils.go`.

#[cfg(test)]
mod tests;

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{Attributes, Decision, UserInfo};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use serde_json::Value;
use std::collections::BTreeSet;

const GROUP: &str = "resource.k8s.io";
const BINDING: &str = "resourceclaims/binding";
const DRIVER: &str = "resourceclaims/driver";

/// The node of the pod that a service account's token is bound to.
const NODE_NAME_EXTRA: &str = "authentication.kubernetes.io/node-name";

/// Upstream makes this check when it validates the status, under `DRAResourceClaimGranularStatusAuthorization`.
pub(super) struct ClaimStatusPermissions;

impl AdmissionPlugin for ClaimStatusPermissions {
    fn name(&self) -> &'static str {
        "ResourceClaimStatusPermissions"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let Some(old) = review.old.filter(|_| applies(review)) else { return Ok(()) };

        // A default introduced after the claim was stored does not count as a change.
        let mut old = old.clone();
        review.target.kind.default(&mut old);

        let verbs = status_verbs(review);
        let mut causes = Vec::new();
        if changes_binding(review.object, &old) {
            causes.extend(check_binding(review, &verbs));
        }

        // Deallocation drops the entries of all drivers.
        if review.object.has("status.allocation") {
            let verbs = driver_verbs(review, &verbs);
            let drivers = changed_drivers(review.object, &old);
            causes.extend(drivers.into_iter().filter_map(|driver| check_driver(review, &verbs, driver)));
        }

        if causes.is_empty() {
            return Ok(());
        }

        Err(Status::invalid(GROUP, review.target.info().kind, &review.target.name, causes).into())
    }
}

/// The scheduler and the controllers are exempt: their permissions are compiled in, whatever their stored roles grant.
fn applies(review: &AdmissionContext<'_>) -> bool {
    let info = review.target.info();

    review.is_client
        && review.operation == Operation::Update
        && review.target.subresource == Some(Subresource::Status)
        && info.group == GROUP
        && info.plural == "resourceclaims"
}

/// The verbs with which the user may write this status. Admission cannot tell an update from a patch, so a permission for
/// any of them counts: the user could make the same change with that verb.
fn status_verbs(review: &AdmissionContext<'_>) -> Vec<String> {
    let target = review.target;
    let may_use = |verb: &&str| is_allowed(review, verb, "resourceclaims/status", &target.namespace, &target.name);

    ["update", "patch"].into_iter().filter(may_use).map(str::to_owned).collect()
}

fn changes_binding(claim: &Value, old: &Value) -> bool {
    claim.at("status.allocation") != old.at("status.allocation")
        || claim.list("status.reservedFor") != old.list("status.reservedFor")
}

/// Devices belong to no namespace, so the permission must be cluster-wide.
fn check_binding(review: &AdmissionContext<'_>, verbs: &[String]) -> Option<Cause> {
    if verbs.iter().any(|verb| is_allowed(review, verb, BINDING, "", "")) {
        return None;
    }

    let user = &review.user.name;
    let detail = format!(
        "to change the allocation or the consumers, user {user:?} needs one of the verbs {verbs:?} on {BINDING} at the cluster scope"
    );
    Some(Cause::forbidden("status.allocation", detail))
}

/// The drivers that have an added, changed or removed entry.
fn changed_drivers<'a>(claim: &'a Value, old: &'a Value) -> BTreeSet<&'a str> {
    let devices = claim.list("status.devices");
    let old_devices = old.list("status.devices");

    let added = devices.iter().filter(|device| !old_devices.contains(device));
    let removed = old_devices.iter().filter(|device| !devices.contains(device));

    added.chain(removed).map(|device| device.text("driver")).collect()
}

/// `associated-node` counts only for a pod on the node that the claim is allocated on.
fn driver_verbs(review: &AdmissionContext<'_>, verbs: &[String]) -> Vec<String> {
    let is_local = allocated_node(review.object).is_some_and(|node| service_account_node(review.user) == Some(node));
    let prefixes: &[&str] = if is_local { &["associated-node", "arbitrary-node"] } else { &["arbitrary-node"] };

    prefixes.iter().flat_map(|prefix| verbs.iter().map(move |verb| format!("{prefix}:{verb}"))).collect()
}

fn check_driver(review: &AdmissionContext<'_>, verbs: &[String], driver: &str) -> Option<Cause> {
    if verbs.iter().any(|verb| is_allowed(review, verb, DRIVER, &review.target.namespace, driver)) {
        return None;
    }

    let user = &review.user.name;
    let detail =
        format!("to change the devices of {driver:?}, user {user:?} needs one of the verbs {verbs:?} on {DRIVER}");
    Some(Cause::forbidden("status.devices", detail))
}

/// The claim's node, if its allocation selects exactly one, and only by name.
fn allocated_node(claim: &Value) -> Option<&str> {
    let [term] = claim.list("status.allocation.nodeSelector.nodeSelectorTerms") else { return None };
    let [requirement] = term.list("matchFields") else { return None };
    let [node] = requirement.list("values") else { return None };

    let selects_name = requirement.text("key") == "metadata.name" && requirement.text("operator") == "In";
    node.as_str().filter(|_| selects_name && term.list("matchExpressions").is_empty())
}

fn service_account_node(user: &UserInfo) -> Option<&str> {
    let [node] = user.extra.get(NODE_NAME_EXTRA)?.as_slice() else { return None };

    user.name.starts_with("system:serviceaccount:").then_some(node.as_str())
}

fn is_allowed(review: &AdmissionContext<'_>, verb: &str, resource: &str, namespace: &str, name: &str) -> bool {
    let attributes = Attributes {
        verb: verb.to_owned(),
        group: GROUP.to_owned(),
        resource: resource.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        ..Attributes::default()
    };

    matches!(review.access.decide(review.context.view, review.user, &attributes), Decision::Allowed(_))
}
