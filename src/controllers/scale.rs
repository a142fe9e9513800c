//! The scale that workloads of any kind may have: how many pods are wanted, and which these are.

use crate::definitions::definition_of;
use raftsman_api::custom::{DEFINES, kinds_of};
use raftsman_api::kind::{Strategy, Subresource};
use raftsman_api::registry::{self, Kinds};
use raftsman_api::selector::Selector;
use raftsman_api::value::{At, set};
use raftsman_state::{Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// What a kind, built in or defined by somebody, says of scales.
pub(crate) struct Scalable {
    /// Where its objects are.
    pub resource: Resource,
    /// How people write it: `deployments.apps`.
    pub name: String,
    /// Where an object has the replicas that are wanted, those that it has, and its selector. `None`: they have no scale.
    paths: Option<[String; 3]>,
}

/// The scale of an object.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Scale {
    pub replicas: i64,
    /// How many it says that it has.
    pub counted: i64,
    /// `None`: it says of no pods that they are its own.
    pub selector: Option<Selector>,
}

impl Scalable {
    fn of(kind: &dyn Strategy) -> Self {
        let info = kind.info();
        let paths = info.has(Subresource::Scale).then(|| kind.scale_paths().map(str::to_owned));
        Self { resource: Resource::new(info.group, info.plural), name: info.qualified(), paths }
    }

    fn defined(definition: &Arc<Object>) -> Option<Self> {
        let kinds = kinds_of(&serde_json::from_slice(&definition.json).ok()?, definition.revision);
        // Objects are stored in one version.
        kinds.iter().find(|kind| kind.is_stored()).or(kinds.first()).map(|kind| Self::of(&**kind))
    }

    /// The kind that references name so.
    pub fn named(view: &View, group: &str, kind: &str) -> Option<Self> {
        let mut built_in = registry::all().iter();
        let built_in = built_in.find(|known| known.info().group == group && known.info().kind == kind);
        let built_in = built_in.map(|known| Self::of(&**known));
        built_in.or_else(|| view.by_index(DEFINES, &format!("{group}/{kind}")).find_map(Self::defined))
    }

    /// The kind whose objects are there.
    pub fn holding(view: &View, resource: &Resource) -> Option<Self> {
        let built_in = Kinds::built_in().stored(resource.group(), resource.plural());
        let built_in = built_in.map(|known| Self::of(&**known));
        built_in.or_else(|| view.get(&definition_of(resource)).and_then(Self::defined))
    }

    fn paths(&self) -> Result<&[String; 3], String> {
        self.paths.as_ref().ok_or_else(|| format!("{} does not implement the scale subresource", self.name))
    }

    /// The scale of one of its objects.
    ///
    /// # Errors
    /// They have none.
    pub fn scale(&self, object: &Object) -> Result<Scale, String> {
        let [wanted, counted, selects] = self.paths()?;
        let json: Value = serde_json::from_slice(&object.json).map_err(|error| error.to_string())?;
        let selector = json.at(selects);
        let selector = match selector.as_str() {
            Some(text) => Selector::parse(text).ok(),
            None => Selector::from_json(selector).ok(),
        };
        let selector = selector.filter(|selector| !selector.is_everything());
        Ok(Scale { replicas: json.int(wanted).unwrap_or(0), counted: json.int(counted).unwrap_or(0), selector })
    }

    /// The patch that gives one of its objects another size.
    pub fn sized(&self, replicas: i32) -> Value {
        let mut patch = json!({});
        if let Ok([wanted, ..]) = self.paths() {
            set(&mut patch, wanted, replicas);
        }
        patch
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;
    use crate::Key;
    use crate::testing::Cluster;

    #[test]
    fn kinds_that_somebody_defined_scale_like_built_in_ones() {
        let mut cluster = Cluster::default();
        let scale = json!({"specReplicasPath": ".spec.size", "statusReplicasPath": ".status.size", "labelSelectorPath": ".status.pods"});
        cluster.put(json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": "shops.x.io"},
            "spec": {
                "group": "x.io", "scope": "Namespaced", "names": {"kind": "Shop", "plural": "shops"},
                "versions": [{"name": "v1", "served": true, "storage": true, "subresources": {"scale": scale},
                    "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}}],
            },
            "status": {
                "acceptedNames": {"kind": "Shop", "plural": "shops"}, "conditions": [{"type": "Established", "status": "True"}],
            },
        }));
        let view = cluster.view();
        let kind = Scalable::named(&view, "x.io", "Shop").unwrap();
        assert_eq!(Scalable::holding(&view, &kind.resource).unwrap().name, "shops.x.io");
        assert_eq!(kind.sized(3), json!({"spec": {"size": 3}}));
        let shop =
            json!({"apiVersion": "x.io/v1", "kind": "Shop", "spec": {"size": 2}, "status": {"pods": "app=shop"}});
        let key = Key::new(&kind.resource, "x", "a");
        let shop = Object::new(key, Arc::default(), &raftsman_state::Body::plain(shop.to_string()), 1);
        let scale = kind.scale(&shop).unwrap();
        assert_eq!((scale.replicas, scale.selector.unwrap().to_string()), (2, "app=shop".to_owned()));
        let secrets = Scalable::named(&view, "", "Secret").unwrap();
        assert_eq!(secrets.scale(&shop).unwrap_err(), "secrets does not implement the scale subresource");
        assert!(Scalable::named(&view, "x.io", "Other").is_none());
    }
}
