//! The parsed FlowSchemas and priority levels.

use super::class::Distinguisher;
use super::matching::Rule;
use crate::derived::{Difference, Index, PersistentMap};
use k8s_openapi::api::flowcontrol::v1 as flow;
use raftsman_api::flow_control::{self, CATCH_ALL, EXEMPT, FLOW_SCHEMAS, PRIORITY_LEVELS};
use raftsman_state::Object;
use serde_json::Value;
use std::sync::Arc;

pub(super) const RESOURCES: [&str; 2] = [FLOW_SCHEMAS, PRIORITY_LEVELS];

/// The stored objects by name, plus Kubernetes' mandatory ones if they are missing.
#[derive(Clone)]
pub(super) struct Config {
    pub schemas: PersistentMap<Arc<str>, Entry<Schema>>,
    pub levels: PersistentMap<Arc<str>, Entry<flow::PriorityLevelConfigurationSpec>>,
}

pub(super) struct Entry<T> {
    /// Empty for a mandatory object that is not stored.
    pub uid: Arc<str>,
    pub spec: T,
}

/// The spec of a FlowSchema.
pub(super) struct Schema {
    pub level: Arc<str>,
    pub precedence: Option<i32>,
    pub rules: Arc<[Rule]>,
    pub distinguisher: Distinguisher,
}

trait Spec: Sized {
    fn parse(spec: Value) -> Option<Self>;

    fn mandatory(name: &str) -> Option<Value>;
}

impl Spec for Schema {
    fn parse(spec: Value) -> Option<Self> {
        let spec: flow::FlowSchemaSpec = serde_json::from_value(spec).ok()?;

        Some(Self {
            level: spec.priority_level_configuration.name.into(),
            precedence: spec.matching_precedence,
            rules: spec.rules.into_iter().flatten().map(Rule::from).collect(),
            distinguisher: match spec.distinguisher_method.as_ref().map(|method| method.type_.as_str()) {
                Some("ByUser") => Distinguisher::User,
                Some("ByNamespace") => Distinguisher::Namespace,
                _ => Distinguisher::None,
            },
        })
    }

    fn mandatory(name: &str) -> Option<Value> {
        flow_control::mandatory_schema(name)
    }
}

impl Spec for flow::PriorityLevelConfigurationSpec {
    fn parse(spec: Value) -> Option<Self> {
        serde_json::from_value(spec).ok()
    }

    fn mandatory(name: &str) -> Option<Value> {
        flow_control::mandatory_level(name)
    }
}

impl Default for Config {
    fn default() -> Self {
        let mut config = Self { schemas: PersistentMap::default(), levels: PersistentMap::default() };
        for name in [EXEMPT, CATCH_ALL] {
            set(&mut config.schemas, name, None);
            set(&mut config.levels, name, None);
        }

        config
    }
}

impl Index for Config {
    fn apply(&mut self, differences: &[Difference<'_>]) {
        for Difference { key, new, .. } in differences {
            if key.resource.as_str() == FLOW_SCHEMAS {
                set(&mut self.schemas, key.name(), *new);
            } else {
                set(&mut self.levels, key.name(), *new);
            }
        }
    }
}

fn set<T: Spec>(entries: &mut PersistentMap<Arc<str>, Entry<T>>, name: &str, object: Option<&Arc<Object>>) {
    let stored = object.and_then(|object| {
        let mut json: Value = serde_json::from_slice(&object.json()).ok()?;
        Some(Entry { uid: object.meta.uid.clone(), spec: T::parse(json.get_mut("spec")?.take())? })
    });
    let mandatory = || Some(Entry { uid: Arc::default(), spec: T::parse(T::mandatory(name)?)? });

    match stored.or_else(mandatory) {
        Some(entry) => entries.insert_mut(name.into(), entry),
        None => {
            entries.remove_mut(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::derived::Derived;
    use crate::derived::testing::{Stored, assert_agrees_with_rebuild};
    use rand::RngExt as _;
    use rand::seq::IndexedRandom as _;

    #[test]
    fn configuration_agrees_with_a_rebuild() {
        let defaults = flow_control::bootstrap_objects();

        assert_agrees_with_rebuild(
            || Derived::new(&RESOURCES, Config::default()),
            |rng| {
                let default = defaults.choose(rng).unwrap();
                let name = [EXEMPT, CATCH_ALL, "other"][rng.random_range(0..3)];
                Stored::new(default.resource, "", name, default.object.clone())
            },
            |derived, view| {
                let config = derived.at(view);
                let schemas = config.schemas.iter().map(|(name, schema)| (name.clone(), schema.spec.precedence));
                let levels = config.levels.iter().map(|(name, level)| (name.clone(), level.spec.clone()));
                (schemas.collect::<Vec<_>>(), levels.collect::<Vec<_>>())
            },
        );
    }
}
