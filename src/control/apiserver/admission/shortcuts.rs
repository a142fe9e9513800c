//! The inputs of admission, for the two write paths that do not show it every object in full: creates from a template,
//! and status updates with an abridged spec.

use super::quota::MARKER_RESOURCE;
use crate::derived::{ByName, Derived};
use crate::write::Target;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource, Table, View};
use serde_json::Value;
use std::sync::LazyLock;

/// The resources that the built-in plugins read to admit a new pod or Event, besides its namespace.
static CREATE_TABLES: LazyLock<[Resource; 5]> = LazyLock::new(|| {
    [
        "serviceaccounts",
        "limitranges",
        "scheduling.k8s.io/priorityclasses",
        "node.k8s.io/runtimeclasses",
        MARKER_RESOURCE,
    ]
    .map(Resource::from)
});

/// The revisions of everything that decides how a new pod or Event is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CreateInputs {
    namespace: u64,
    tables: [u64; 5],
}

impl CreateInputs {
    /// `None` if the namespace is missing, or has a quota, which must see each object.
    pub fn of(view: &View, namespace: &str) -> Option<Self> {
        if view.list(&Resource::from("resourcequotas"), Some(namespace)).next().is_some() {
            return None;
        }
        let namespace = view.get(&Key::new(&Resource::from("namespaces"), "", namespace))?.revision;
        let tables = CREATE_TABLES.each_ref().map(|resource| view.table(resource).map_or(0, Table::newest_revision));
        Some(Self { namespace, tables })
    }
}

/// The groups and resources of one rule of a webhook or policy.
struct Rule {
    groups: Vec<String>,
    resources: Vec<String>,
}

impl Rule {
    fn parse_all(config: &Value) -> Vec<Self> {
        let strings = |list: &[Value]| list.iter().filter_map(Value::as_str).map(str::to_owned).collect::<Vec<_>>();
        let of_webhooks = config.list("webhooks").iter().flat_map(|webhook| webhook.list("rules"));
        let rules = of_webhooks.chain(config.list("spec.matchConstraints.resourceRules"));
        rules
            .map(|rule| Self { groups: strings(rule.list("apiGroups")), resources: strings(rule.list("resources")) })
            .collect()
    }

    fn may_match(&self, target: &Target) -> bool {
        let info = target.info();
        let subresource = target.subresource.map_or("", Subresource::path);
        // Events are served in two groups.
        let is_group = |group: &String| {
            group == "*" || group == info.group || (group == "events.k8s.io" && info.plural == "events")
        };
        let is_resource = |pattern: &String| {
            let (resource, rest) = pattern.split_once('/').unwrap_or((pattern.as_str(), ""));
            (resource == "*" || resource == info.plural) && (rest == "*" || rest == subresource)
        };
        self.groups.iter().any(is_group) && self.resources.iter().any(is_resource)
    }
}

/// The rules of all webhooks and admission policies. These can read any field of an object.
pub(super) struct DynamicRules([Derived<ByName<Vec<Rule>>>; 4]);

impl Default for DynamicRules {
    fn default() -> Self {
        let resources = [
            "admissionregistration.k8s.io/mutatingwebhookconfigurations",
            "admissionregistration.k8s.io/validatingwebhookconfigurations",
            "admissionregistration.k8s.io/mutatingadmissionpolicies",
            "admissionregistration.k8s.io/validatingadmissionpolicies",
        ];
        Self(resources.map(|resource| Derived::by_name(resource, |_, config| Some(Rule::parse_all(config)))))
    }
}

impl DynamicRules {
    /// Whether a webhook or policy may see a write to the target. Operations, selectors and conditions are assumed to match.
    pub fn may_match(&self, view: &View, target: &Target) -> bool {
        self.0.iter().any(|rules| rules.at(view).values().flatten().any(|rule| rule.may_match(target)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_match_by_group_resource_and_subresource() {
        let pods = Target::named("", "v1", "pods", "d", "").unwrap();
        let events = Target::named("", "v1", "events", "d", "").unwrap();
        let targets = [pods.with_subresource(Subresource::Status), pods, events];

        for (group, resource, expected) in [
            ("", "pods", [false, true, false]),
            ("", "pods/status", [true, false, false]),
            ("*", "*", [false, true, true]),
            ("*", "*/*", [true, true, true]),
            ("events.k8s.io", "events", [false, false, true]),
            ("example.com", "*/*", [false, false, false]),
        ] {
            let rule = Rule { groups: vec![group.to_owned()], resources: vec![resource.to_owned()] };
            assert_eq!(targets.each_ref().map(|target| rule.may_match(target)), expected, "{group} {resource}");
        }
    }
}
