//! The inputs of admission, for the two write paths that do not show it every object in full: creates from a template,
//! and status updates with an abridged spec.

use super::built_in;
use crate::auth::Access;
use crate::config::ApiConfig;
use crate::derived::{ByName, Derived};
use crate::write::Target;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Subresource;
use raftsman_state::{Key, Resource, Table, View};
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// What a plugin reads of the writes that may take a shortcut.
///
/// The pods and Events that masters create are copies of an admitted template (`write::template`), so a plugin must not
/// decide by their names or by an Event's texts. Status updates of Pods, ReplicaSets and Deployments lack most of the spec
/// (`write::status`).
///
/// `write::tests::shortcuts` compares both with the full path, and fails until one of its inputs makes the plugin act,
/// unless the plugin is unrelated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// The plugin neither changes nor rejects such a write. It may read anything for other writes.
    Unrelated,
    Inputs {
        /// The resources that it reads to admit a new pod or Event. A change to one of them expires all templates.
        /// Namespaces, ResourceQuotas, webhooks and policies are always taken into account.
        resources: &'static [&'static str],
        /// The fields directly below `spec` that it reads on a status update.
        spec_fields: &'static [&'static str],
    },
}

impl Reads {
    /// Reads these resources for a create, and nothing of the spec for a status update.
    pub const fn resources(resources: &'static [&'static str]) -> Self {
        Self::Inputs { resources, spec_fields: &[] }
    }
}

/// The union of what the built-in plugins declare. It includes disabled plugins, which can only expire a template early.
#[derive(Default)]
struct Declared {
    resources: BTreeSet<Resource>,
    spec_fields: BTreeSet<&'static str>,
}

static DECLARED: LazyLock<Declared> = LazyLock::new(|| {
    let mut declared = Declared::default();

    for plugin in built_in(&Access::new(&ApiConfig::default())) {
        if let Reads::Inputs { resources, spec_fields } = plugin.reads() {
            declared.resources.extend(resources.iter().copied().map(Resource::from));
            declared.spec_fields.extend(spec_fields);
        }
    }

    declared
});

/// Whether a plugin reads this field of the spec on a status update.
pub fn reads_spec_field(name: &str) -> bool {
    DECLARED.spec_fields.contains(name)
}

/// The revisions of everything that decides how a new pod or Event is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct CreateInputs {
    namespace: u64,
    /// The newest revision of the declared resources. A change to any of them raises it: a write gets a revision above all
    /// earlier ones, and a table keeps its newest revision when it becomes empty.
    resources: u64,
}

impl CreateInputs {
    /// `None` if the namespace is missing, or has a quota, which must see each object.
    pub fn of(view: &View, namespace: &str) -> Option<Self> {
        if view.list(&Resource::from("resourcequotas"), Some(namespace)).next().is_some() {
            return None;
        }

        let namespace = view.get(&Key::new(&Resource::from("namespaces"), "", namespace))?.revision;
        let tables = DECLARED.resources.iter().filter_map(|resource| view.table(resource));

        Some(Self { namespace, resources: tables.map(Table::newest_revision).fold(0, u64::max) })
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
    use raftsman_apimachinery::schema::facts;
    use raftsman_resources::registry::Kinds;

    #[test]
    fn declared_inputs_exist() {
        let is_served = |resource: &&Resource| Kinds::built_in().stored(resource.group(), resource.plural()).is_some();
        let unserved: Vec<&str> =
            DECLARED.resources.iter().filter(|resource| !is_served(resource)).map(Resource::as_str).collect();
        assert_eq!(unserved, ["raftsman/quotas"]);

        let specs = ["core.v1.PodSpec", "apps.v1.ReplicaSetSpec", "apps.v1.DeploymentSpec"]
            .map(|name| facts::all()[facts::index_of(&format!("io.k8s.api.{name}")).unwrap()]);
        for name in &DECLARED.spec_fields {
            assert!(specs.iter().any(|spec| spec.fields().any(|field| field.name == *name)), "{name}");
        }

        assert!(reads_spec_field("nodeName"));
        assert!(!reads_spec_field("containers"));
    }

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
