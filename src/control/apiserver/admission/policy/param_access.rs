//! A policy can quote its parameters in a denial, so its author and the author of its binding must be allowed to read them.
//!
//! Mirrors Kubernetes' `pkg/registry/admissionregistration/validatingadmissionpolicybinding/authz.go`.

use crate::admission::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{Attributes, Decision};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use raftsman_apimachinery::status::{Cause, Status};
use raftsman_apimachinery::value::At;
use raftsman_state::{Key, Resource};
use serde_json::Value;

const GROUP: &str = "admissionregistration.k8s.io";

/// Authorizes `paramKind` of policies and `paramRef` of their bindings.
pub(in crate::admission) struct ParamAccess;

impl AdmissionPlugin for ParamAccess {
    fn name(&self) -> &'static str {
        "PolicyParamAccess"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        if info.group != GROUP || !matches!(review.operation, Operation::Create | Operation::Update) {
            return Ok(());
        }

        let required = match info.plural {
            "validatingadmissionpolicies" | "mutatingadmissionpolicies" => for_policy(review),
            "validatingadmissionpolicybindings" => for_binding(review, "validatingadmissionpolicies"),
            "mutatingadmissionpolicybindings" => for_binding(review, "mutatingadmissionpolicies"),
            _ => None,
        };
        let Some((field, attributes)) = required else { return Ok(()) };
        if matches!(review.access.decide(review.context.view, review.user, &attributes), Decision::Allowed(_)) {
            return Ok(());
        }

        let message = format!(
            "user {:?} must have {:?} permission on the objects referenced by {field} (resource {:?} in API group {:?})",
            review.user.name, attributes.verb, attributes.resource, attributes.group
        );
        Err(Status::invalid(GROUP, info.kind, &review.target.name, vec![Cause::forbidden(field, message)]).into())
    }
}

fn is_changed(review: &AdmissionContext<'_>, field: &str) -> bool {
    review.old.is_none_or(|old| old.at(field) != review.object.at(field))
}

/// A policy may be bound to any object of its `paramKind`.
fn for_policy(review: &AdmissionContext<'_>) -> Option<(&'static str, Attributes)> {
    let field = "spec.paramKind";
    let is_new = review.object.has(field) && is_changed(review, field);
    is_new.then(|| (field, permission(review, review.object.at(field), "get")))
}

fn for_binding(review: &AdmissionContext<'_>, policies: &str) -> Option<(&'static str, Attributes)> {
    let field = "spec.paramRef";
    if !review.object.has(field) || !(is_changed(review, field) || is_changed(review, "spec.policyName")) {
        return None;
    }

    let key = Key::new(&Resource::new(GROUP, policies), "", review.object.text("spec.policyName"));
    let policy = review.context.view.get(&key).and_then(|policy| serde_json::from_slice::<Value>(&policy.json()).ok());

    let reference = review.object.at(field);
    let namespace = reference.text("namespace").to_owned();
    let name = reference.text("name").to_owned();
    let verb = if name.is_empty() { "list" } else { "get" };
    let kind_permission = permission(review, policy.unwrap_or_default().at("spec.paramKind"), verb);
    Some((field, Attributes { namespace, name, ..kind_permission }))
}

/// The permission for a verb on a `paramKind`. A group or resource that is not known yet could turn out to be anything,
/// so it requires `*`.
fn permission(review: &AdmissionContext<'_>, param_kind: &Value, verb: &str) -> Attributes {
    let api_version = param_kind.text("apiVersion");
    let unqualified = if api_version.is_empty() { "*" } else { "" };
    let (group, version) = api_version.split_once('/').unwrap_or((unqualified, api_version));
    let kind = review.context.kinds.by_kind(group, version, param_kind.text("kind"));
    let resource = kind.map_or("*", |kind| kind.info().plural);
    Attributes {
        verb: verb.to_owned(),
        group: group.to_owned(),
        resource: resource.to_owned(),
        ..Attributes::default()
    }
}
