//! RBAC privilege escalation prevention: users cannot grant permissions that they do not hold.
//!
//! Mirrors Kubernetes' `pkg/registry/rbac/escalation_check.go` and `pkg/registry/rbac/validation/rule.go`.

use super::{AdmissionContext, AdmissionPlugin, Operation, Reads};
use crate::auth::{Attributes, Authorizer as _, Decision, MASTERS, Rbac, Rule, equivalent_verb, uncovered};
use crate::webhook_client::PlanError;
use crate::write::Effects;
use k8s_openapi::api::rbac::v1::{PolicyRule, RoleRef};
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::sync::Arc;

const GROUP: &str = "rbac.authorization.k8s.io";

/// Upstream's checks on roles and bindings: the writer must hold every permission granted, or the `escalate` or `bind`
/// verb on the role.
pub(super) struct Escalation(pub(super) Arc<Rbac>);

impl AdmissionPlugin for Escalation {
    fn name(&self) -> &'static str {
        "RBACEscalation"
    }

    fn reads(&self) -> Reads {
        Reads::Unrelated
    }

    fn validate(&self, review: &AdmissionContext<'_>, _: &mut Effects) -> Result<(), PlanError> {
        let info = review.target.info();
        if info.group != GROUP || review.operation == Operation::Delete || review.user.is_in_group(MASTERS) {
            return Ok(());
        }

        let name = review.object.text("metadata.name");
        let namespace = review.target.namespace.as_str();
        let is_binding = info.plural.ends_with("bindings");
        // Labels count because they aggregate a role into other roles.
        let granting_fields: &[&str] =
            if is_binding { &["roleRef", "subjects"] } else { &["rules", "aggregationRule", "metadata.labels"] };
        let is_unchanged = |old: &Value| granting_fields.iter().all(|field| old.at(field) == review.object.at(field));
        if review.old.is_some_and(is_unchanged) {
            return Ok(());
        }

        let (granted, verb, resource, role) = if is_binding {
            let role = review.object.at("roleRef");
            let plural = if role.text("kind") == "Role" { "roles" } else { "clusterroles" };
            let role_ref = RoleRef::deserialize(role).unwrap_or_default();
            (self.0.role(review.context.view, &role_ref, namespace), "bind", plural, role.text("name"))
        } else {
            (Some(rules(review.object)), "escalate", info.plural, name)
        };

        let text = str::to_owned;
        let attributes = Attributes {
            verb: text(verb),
            group: text(GROUP),
            resource: text(resource),
            namespace: text(namespace),
            name: text(role),
            path: String::new(),
        };
        if matches!(self.0.decide(review.context.view, review.user, &attributes), Decision::Allowed(_)) {
            return Ok(());
        }

        // Checked only now: a user who may bind the role may do so before it exists.
        let granted = granted.ok_or_else(|| Status::not_found(GROUP, resource, role))?;
        if namespace.is_empty() {
            // A wildcard URL matches a privileged route textually but does not grant it.
            for route in privileged_routes(&granted) {
                review.access.authorize(review.context.view, review.user, &route)?;
            }
        }

        let missing = uncovered(&granted, &self.0.rules(review.context.view, review.user, namespace))
            .map_err(|error| Status::forbidden(GROUP, info.plural, name, &error.to_string()))?;
        if missing.is_empty() {
            return Ok(());
        }

        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let groups: Vec<String> = review.user.groups.iter().map(|group| format!("{group:?}")).collect();
        let reason = format!(
            "user {:?} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}",
            review.user.name,
            groups.join(" "),
            missing.join("\n")
        );
        Err(Status::forbidden(GROUP, info.plural, name, &reason).into())
    }
}

/// The requests for privileged routes that the rules grant by name.
fn privileged_routes(rules: &[Rule]) -> impl Iterator<Item = Attributes> {
    let granted = rules.iter().flat_map(|rule| {
        let has = |verb: &&str| rule.verbs.iter().any(|own| own == "*" || own == verb);
        let verbs: Vec<&str> = ["get", "post", "put", "patch", "delete"].into_iter().filter(has).collect();
        let urls = rule.urls.iter().filter(|url| !url.ends_with('*'));
        urls.flat_map(move |url| verbs.clone().into_iter().map(move |verb| (verb.to_owned(), url.clone())))
    });
    let requests = granted.map(|(verb, path)| Attributes { verb, path, ..Attributes::default() });
    requests.filter(|request| equivalent_verb(request).is_some())
}

/// The rules that a role grants. An aggregated role may come to grant anything.
fn rules(role: &Value) -> Arc<[Rule]> {
    let everything = json!([
        { "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] }, { "nonResourceURLs": ["*"], "verbs": ["*"] },
    ]);
    let all = if role.has("aggregationRule") { everything } else { role.at("rules").clone() };
    let all = all.as_array().into_iter().flatten();
    all.filter_map(|rule| PolicyRule::deserialize(rule).ok()).map(Rule::from).collect()
}
