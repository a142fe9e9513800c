//! Which requests a webhook or a policy wants to see: its rules and selectors.

use super::{Operation, Review};
use raftsman_api::kind::{KindInfo, Strategy};
use raftsman_api::selector::Selector;
use raftsman_api::value::At;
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

fn texts(value: &Value, field: &str) -> Vec<String> {
    value.list(field).iter().filter_map(Value::as_str).map(str::to_owned).collect()
}

fn has(list: &[String], wanted: &str) -> bool {
    list.iter().any(|one| one == "*" || one == wanted)
}

impl Rule {
    fn read(json: &Value) -> Self {
        Self {
            operations: texts(json, "operations"),
            groups: texts(json, "apiGroups"),
            versions: texts(json, "apiVersions"),
            resources: texts(json, "resources"),
            names: texts(json, "resourceNames"),
            scope: json.text("scope").to_owned(),
        }
    }

    fn matches(&self, review: &Review<'_>, info: &KindInfo) -> bool {
        // Namespaces are of no namespace, also where a path names one.
        let scope = if info.namespaced { "Namespaced" } else { "Cluster" };
        let part = review.target.part.map_or("", |part| part.path());
        let is_resource = |one: &String| {
            let (resource, of) = one.split_once('/').unwrap_or((one, ""));
            let named = resource == "*" || resource == info.plural;
            // `*` alone is every resource, and no part of one.
            named && (of == "*" || of == part)
        };
        has(&self.operations, review.operation.word())
            && has(&self.groups, info.group)
            && has(&self.versions, info.version)
            && self.resources.iter().any(is_resource)
            && (self.names.is_empty() || self.names.contains(&review.target.name))
            && (matches!(self.scope.as_str(), "" | "*") || self.scope == scope)
    }
}

/// What a webhook or a policy matches.
#[derive(Debug, Clone)]
pub(super) struct Matching {
    rules: Vec<Rule>,
    excluded: Vec<Rule>,
    namespaces: Option<Selector>,
    objects: Option<Selector>,
    /// Other versions of the same objects count, too.
    equivalent: bool,
}

impl Matching {
    /// Reads a webhook, or the `matchConstraints` of a policy.
    pub fn read(json: &Value) -> Self {
        let rules = |field: &str| json.list(field).iter().map(Rule::read).collect::<Vec<_>>();
        let selector = |field: &str| {
            let selector = json.at(field);
            (!selector.is_null()).then(|| Selector::from_json(selector).unwrap_or_default())
        };
        let own = if json.has("resourceRules") { "resourceRules" } else { "rules" };
        Self {
            rules: rules(own),
            excluded: rules("excludeResourceRules"),
            namespaces: selector("namespaceSelector"),
            objects: selector("objectSelector"),
            equivalent: json.text("matchPolicy") != "Exact",
        }
    }

    /// The kind as which the request matches; `None`: it does not.
    pub fn kind(&self, review: &Review<'_>) -> Option<Arc<dyn Strategy>> {
        let found = self.version(review, |matches| self.rules.iter().any(matches))?;
        (self.namespace_matches(review) && self.object_matches(review)).then_some(found)
    }

    /// Whether a request that a policy matches is matched by what its binding says besides. Without rules, that is any.
    pub fn narrows_to(&self, review: &Review<'_>) -> bool {
        self.version(review, |matches| self.rules.is_empty() || self.rules.iter().any(matches)).is_some()
            && self.namespace_matches(review)
            && self.object_matches(review)
    }

    /// The request's own version of the kind, or else an equivalent one, that is included and not excluded.
    fn version(
        &self,
        review: &Review<'_>,
        includes: impl Fn(&dyn Fn(&Rule) -> bool) -> bool,
    ) -> Option<Arc<dyn Strategy>> {
        let is_excluded = |kind: &Arc<dyn Strategy>| self.excluded.iter().any(|rule| rule.matches(review, kind.info()));
        let is_included = |kind: &Arc<dyn Strategy>| includes(&|rule| rule.matches(review, kind.info()));
        let own = &review.target.kind;
        if is_excluded(own) {
            return None;
        }
        if is_included(own) {
            return Some(own.clone());
        }
        if !self.equivalent {
            return None;
        }
        let resource = review.target.resource();
        let same = |kind: &&Arc<dyn Strategy>| {
            let stored = kind.stored_as().map_or_else(|| kind.info(), Strategy::info);
            stored.group == resource.group() && stored.plural == resource.plural()
        };
        review.known.kinds.all().iter().filter(same).find(|kind| is_included(kind) && !is_excluded(kind)).cloned()
    }

    fn namespace_matches(&self, review: &Review<'_>) -> bool {
        let Some(selector) = self.namespaces.as_ref().filter(|selector| !selector.is_everything()) else { return true };
        let target = review.target;
        if target.is_core("namespaces") {
            return selects(selector, review.object);
        }
        if !target.info().namespaced {
            return true;
        }
        let key = Key::new(&Resource::from("namespaces"), "", &target.namespace);
        review.known.view.get(&key).is_some_and(|namespace| selector.matches(|name| namespace.meta.label(name)))
    }

    fn object_matches(&self, review: &Review<'_>) -> bool {
        let Some(selector) = self.objects.as_ref().filter(|selector| !selector.is_everything()) else { return true };
        let new = review.operation != Operation::Delete && selects(selector, review.object);
        new || review.old.is_some_and(|old| selects(selector, old))
    }
}

/// Whether the labels of an object are selected.
fn selects(selector: &Selector, object: &Value) -> bool {
    selector.matches(|name| raftsman_api::meta::label(object, name))
}
