//! Matches requests against the rules and selectors of a webhook or admission policy.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules/rules.go` and
//! `staging/src/k8s.io/apiserver/pkg/admission/plugin/policy/matching/matching.go`.

use super::{AdmissionContext, Operation};
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::{KindInfo, Strategy};
use raftsman_state::{Key, Resource};
use serde_json::Value;
use std::sync::Arc;

/// One `RuleWithOperations`.
#[derive(Debug, Clone)]
struct Rule {
    operations: Vec<String>,
    groups: Vec<String>,
    versions: Vec<String>,
    resources: Vec<String>,
    names: Vec<String>,
    scope: String,
}

fn string_list(value: &Value, field: &str) -> Vec<String> {
    value.list(field).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn contains_or_wildcard(list: &[String], wanted: &str) -> bool {
    list.iter().any(|item| item == "*" || item == wanted)
}

impl Rule {
    fn from_json(json: &Value) -> Self {
        Self {
            operations: string_list(json, "operations"),
            groups: string_list(json, "apiGroups"),
            versions: string_list(json, "apiVersions"),
            resources: string_list(json, "resources"),
            names: string_list(json, "resourceNames"),
            scope: json.text("scope").to_owned(),
        }
    }

    fn matches(&self, review: &AdmissionContext<'_>, info: &KindInfo) -> bool {
        // Namespaces are cluster-scoped, even though their path names a namespace.
        let scope = if info.namespaced { "Namespaced" } else { "Cluster" };
        let subresource = review.target.subresource.map_or("", |subresource| subresource.path());
        let is_resource = |pattern: &String| {
            let (resource, subresource_pattern) = pattern.split_once('/').unwrap_or((pattern, ""));
            let resource_matches = resource == "*" || resource == info.plural;
            // `*` alone matches every resource but no subresource.
            resource_matches && (subresource_pattern == "*" || subresource_pattern == subresource)
        };

        contains_or_wildcard(&self.operations, review.operation.as_str())
            && contains_or_wildcard(&self.groups, info.group)
            && contains_or_wildcard(&self.versions, info.version)
            && self.resources.iter().any(is_resource)
            && (self.names.is_empty() || self.names.contains(&review.target.name))
            && (matches!(self.scope.as_str(), "" | "*") || self.scope == scope)
    }
}

/// The match criteria of a webhook or policy.
#[derive(Debug, Clone)]
pub(super) struct Matcher {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    namespaces: Option<Selector>,
    objects: Option<Selector>,
    /// `matchPolicy: Equivalent`: other versions of the same resource match too.
    equivalent: bool,
}

impl Matcher {
    /// Parses a webhook, or the `matchConstraints` of a policy.
    pub fn from_json(json: &Value) -> Self {
        let rules = |field: &str| json.list(field).iter().map(Rule::from_json).collect::<Vec<_>>();
        let selector = |field: &str| {
            let selector = json.at(field);
            (!selector.is_null()).then(|| Selector::from_json(selector).unwrap_or_default())
        };
        let rules_field = if json.has("resourceRules") { "resourceRules" } else { "rules" };

        Self {
            rules: rules(rules_field),
            excluded: rules("excludeResourceRules"),
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            equivalent: json.text("matchPolicy") != "Exact",
        }
    }

    /// The kind (version) under which the request matches, or `None` if it does not match.
    pub fn matching_kind(&self, review: &AdmissionContext<'_>) -> Option<Arc<dyn Strategy>> {
        let kind = self.matching_version(review, |matches| self.rules.iter().any(matches))?;
        (self.namespace_matches(review) && self.object_matches(review)).then_some(kind)
    }

    /// Whether a request that matches a policy also matches its binding. A binding without rules matches any resource.
    pub fn matches_binding(&self, review: &AdmissionContext<'_>) -> bool {
        self.matching_version(review, |matches| self.rules.is_empty() || self.rules.iter().any(matches)).is_some()
            && self.namespace_matches(review)
            && self.object_matches(review)
    }

    /// The request's own version of the kind, or else an equivalent one, that is included and not excluded.
    fn matching_version(
        &self,
        review: &AdmissionContext<'_>,
        includes: impl Fn(&dyn Fn(&Rule) -> bool) -> bool,
    ) -> Option<Arc<dyn Strategy>> {
        let is_excluded = |kind: &Arc<dyn Strategy>| self.excluded.iter().any(|rule| rule.matches(review, kind.info()));
        let is_included = |kind: &Arc<dyn Strategy>| includes(&|rule| rule.matches(review, kind.info()));

        let requested = &review.target.kind;
        if is_excluded(requested) {
            return None;
        }
        if is_included(requested) {
            return Some(requested.clone());
        }
        if !self.equivalent {
            return None;
        }

        let [group, plural] = requested.stored_resource();
        let is_match = |kind: &Arc<dyn Strategy>| is_included(kind) && !is_excluded(kind);
        review.context.kinds.find_version(group, plural, is_match).cloned()
    }

    fn namespace_matches(&self, review: &AdmissionContext<'_>) -> bool {
        let Some(selector) = self.namespaces.as_ref().filter(|selector| !selector.is_everything()) else { return true };
        let target = review.target;
        if target.is_core("namespaces") {
            return selects(selector, review.object);
        }
        if !target.info().namespaced {
            return true;
        }
        let key = Key::new(&Resource::from("namespaces"), "", &target.namespace);
        review.context.view.get(&key).is_some_and(|namespace| selector.matches(|name| namespace.meta.label(name)))
    }

    fn object_matches(&self, review: &AdmissionContext<'_>) -> bool {
        let Some(selector) = self.objects.as_ref().filter(|selector| !selector.is_everything()) else { return true };
        let new = review.operation != Operation::Delete && selects(selector, review.object);
        new || review.old.is_some_and(|old| selects(selector, old))
    }
}

/// Whether the labels of an object are selected.
fn selects(selector: &Selector, object: &Value) -> bool {
    selector.matches(|name| raftsman_apimachinery::meta::label(object, name))
}
