//! Nobody gives away more than they have.

use super::{Admission, Operation, Review};
use crate::auth::{Attributes, Authorizer as _, Decision, MASTERS, Rbac, Rule, equivalent_verb, uncovered};
use crate::outside::Halt;
use crate::write::Effects;
use k8s_openapi::api::rbac::v1::{PolicyRule, RoleRef};
use raftsman_api::status::Status;
use raftsman_api::value::At;
use serde::Deserialize as _;
use serde_json::{Value, json};
use std::sync::Arc;

const GROUP: &str = "rbac.authorization.k8s.io";

/// Upstream's checks on roles and bindings: whoever writes one holds all that it gives, or the verb `escalate` or `bind` on it.
pub(super) struct Escalation(pub(super) Arc<Rbac>);

impl Admission for Escalation {
    fn name(&self) -> &'static str {
        "RBACEscalation"
    }

    fn validate(&self, review: &Review<'_>, _: &mut Effects) -> Result<(), Halt> {
        let info = review.target.info();
        if info.group != GROUP || review.operation == Operation::Delete || review.user.is_in(MASTERS) {
            return Ok(());
        }
        let (name, namespace) = (review.object.text("metadata.name"), review.target.namespace.as_str());
        let binding = info.plural.ends_with("bindings");
        // Labels count: by them a role becomes a part of others.
        let given: &[&str] =
            if binding { &["roleRef", "subjects"] } else { &["rules", "aggregationRule", "metadata.labels"] };
        let same = |old: &Value| given.iter().all(|part| old.at(part) == review.object.at(part));
        if review.old.is_some_and(same) {
            return Ok(());
        }
        let (wanted, verb, resource, role) = if binding {
            let role = review.object.at("roleRef");
            let plural = if role.text("kind") == "Role" { "roles" } else { "clusterroles" };
            let named = RoleRef::deserialize(role).unwrap_or_default();
            let found = self.0.role(review.known.view, &named, namespace);
            (found.map(|rules| rules.to_vec()), "bind", plural, role.text("name"))
        } else {
            (Some(rules(review.object)), "escalate", info.plural, name)
        };
        let text = str::to_owned;
        let asked = Attributes {
            verb: text(verb),
            group: text(GROUP),
            resource: text(resource),
            namespace: text(namespace),
            name: text(role),
            path: String::new(),
        };
        if matches!(self.0.decide(review.known.view, review.user, &asked), Decision::Allowed(_)) {
            return Ok(());
        }
        // Only now: whoever may bind the role may do so before it exists.
        let wanted = wanted.ok_or_else(|| Status::not_found(GROUP, resource, role))?;
        if namespace.is_empty() {
            // A wildcard URL covers a privileged route by its text, and yet does not grant it.
            for route in privileged_routes(&wanted) {
                review.access.authorize(review.known.view, review.user, &route)?;
            }
        }
        let missing = uncovered(&wanted, &self.0.rules(review.known.view, review.user, namespace))
            .map_err(|error| Status::forbidden(GROUP, info.plural, name, &error.to_string()))?;
        if missing.is_empty() {
            return Ok(());
        }
        let missing: Vec<String> = missing.iter().map(ToString::to_string).collect();
        let groups: Vec<String> = review.user.groups.iter().map(|group| format!("{group:?}")).collect();
        let why = format!(
            "user {:?} (groups=[{}]) is attempting to grant RBAC permissions not currently held:\n{}",
            review.user.name,
            groups.join(" "),
            missing.join("\n")
        );
        Err(Status::forbidden(GROUP, info.plural, name, &why).into())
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

/// What a role gives. One that collects others gives whatever these will be.
fn rules(role: &Value) -> Vec<Rule> {
    let everything = json!([
        { "apiGroups": ["*"], "resources": ["*"], "verbs": ["*"] }, { "nonResourceURLs": ["*"], "verbs": ["*"] },
    ]);
    let all = if role.has("aggregationRule") { everything } else { role.at("rules").clone() };
    let all = all.as_array().into_iter().flatten();
    all.filter_map(|rule| PolicyRule::deserialize(rule).ok()).map(Rule::from).collect()
}
