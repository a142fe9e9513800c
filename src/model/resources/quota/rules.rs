//! Which resources and objects a quota tracks.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/quota/v1/generic/evaluator.go`.

use super::Evaluator;
use super::evaluator::is_counted;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ResourceQuotaSpec, ScopedResourceSelectorRequirement as Scope};
use raftsman_api::pod::Resources;
use raftsman_apimachinery::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeSet;

/// The resource names and scopes of a quota's spec, without its limits.
#[derive(Debug, Clone, PartialEq)]
pub struct Rules {
    names: BTreeSet<String>,
    scopes: Vec<Scope>,
}

impl Rules {
    pub fn from_spec(spec: &ResourceQuotaSpec) -> Self {
        let plain = spec.scopes.iter().flatten();
        let plain =
            plain.map(|name| Scope { scope_name: name.clone(), operator: "Exists".to_owned(), ..Scope::default() });
        let selected = spec.scope_selector.iter().flat_map(|selector| selector.match_expressions.iter().flatten());
        let names = spec.hard.iter().flat_map(|hard| hard.keys());
        Self { names: names.cloned().collect(), scopes: plain.chain(selected.cloned()).collect() }
    }

    /// The quota's resource names that apply to this kind.
    pub fn names<'a>(&'a self, evaluator: &'a Evaluator) -> impl Iterator<Item = &'a str> {
        self.names.iter().map(String::as_str).filter(|name| evaluator.covers(name))
    }

    pub fn tracks_kind(&self, evaluator: &Evaluator) -> bool {
        self.names(evaluator).next().is_some()
    }

    /// Whether the object matches all scopes of the quota.
    pub fn matches(&self, evaluator: &Evaluator, object: &Value) -> bool {
        self.scopes.iter().all(|scope| evaluator.matches_scope(scope, object))
    }

    /// The object's usage of this quota.
    pub fn usage(&self, evaluator: &Evaluator, object: &Value, now: Timestamp) -> Resources {
        if !self.tracks_kind(evaluator) || !self.matches(evaluator, object) {
            return Resources::new();
        }
        self.mask(evaluator.usage(object, now))
    }

    /// Keeps only the resources that this quota tracks.
    pub(super) fn mask(&self, mut amounts: Resources) -> Resources {
        amounts.retain(|name, _| self.names.contains(name));
        amounts
    }

    /// Zero usage for every tracked resource that can be counted.
    pub fn zero_usage(&self) -> Resources {
        let counted = self.names.iter().filter(|name| is_counted(name));
        counted.map(|name| (name.clone(), Quantity::default())).collect()
    }
}

/// Whether a scope selector matches an object that refers to `classes`.
pub(super) fn selects(scope: &Scope, classes: &[&str]) -> bool {
    let is_listed = |class: &&str| scope.values.iter().flatten().any(|value| value == class);
    match scope.operator.as_str() {
        "Exists" => !classes.is_empty(),
        "DoesNotExist" => classes.is_empty(),
        "In" => classes.iter().any(is_listed),
        "NotIn" => classes.is_empty() || classes.iter().any(|class| !is_listed(class)),
        _ => false,
    }
}
