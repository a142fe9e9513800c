//! The scale subresource of any kind of workload: replica counts and pod selector.

use crate::crd::crd_key;
use raftsman_apimachinery::selector::Selector;
use raftsman_apimachinery::value::{At, set};
use raftsman_resources::crd::{KIND_INDEX, served_kinds};
use raftsman_resources::kind::{ScalePaths, Strategy, Subresource};
use raftsman_resources::registry::{self, Kinds};
use raftsman_state::{Object, Resource, View};
use serde_json::{Value, json};
use std::sync::Arc;

/// The scale support of a built-in or custom kind.
#[derive(Clone)]
pub(crate) struct ScalableKind {
    pub resource: Resource,
    /// The qualified resource name, such as `deployments.apps`.
    pub name: String,
    /// `None` if the kind has no scale subresource.
    paths: Option<ScalePaths>,
    /// The paths come from a CRD, so they can change while an object does not.
    is_custom: bool,
}

/// Why an object's scale cannot be read. It is `Clone` because the result is kept with the object.
#[derive(Debug, Clone, thiserror::Error)]
pub(crate) enum ScaleError {
    #[error("{resource} does not implement the scale subresource")]
    NotScalable { resource: String },
    #[error(transparent)]
    Decode(Arc<serde_json::Error>),
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Scale {
    pub replicas: i64,
    pub status_replicas: i64,
    /// `None` if the selector is missing, invalid or empty.
    pub selector: Option<Selector>,
}

fn read_scale(paths: &ScalePaths, json: &[u8]) -> Result<Scale, ScaleError> {
    let json: Value = serde_json::from_slice(json).map_err(|error| ScaleError::Decode(Arc::new(error)))?;

    let selector = json.at(&paths.selector);
    let selector = match selector.as_str() {
        Some(text) => Selector::parse(text).ok(),
        None => Selector::from_json(selector).ok(),
    };

    Ok(Scale {
        replicas: json.int(&paths.spec_replicas).unwrap_or(0),
        status_replicas: json.int(&paths.status_replicas).unwrap_or(0),
        selector: selector.filter(|selector| !selector.is_everything()),
    })
}

impl ScalableKind {
    fn from_strategy(kind: &dyn Strategy) -> Self {
        let info = kind.info();
        let paths = info.has_subresource(Subresource::Scale).then(|| kind.scale_paths().into_owned());

        Self {
            resource: Resource::new(info.group, info.plural),
            name: info.qualified_resource(),
            paths,
            is_custom: false,
        }
    }

    /// Kept with the CRD, because reading it builds all of its schemas.
    fn from_crd(crd: &Arc<Object>) -> Option<Self> {
        crd.summary(|json| Self::from_crd_json(json, crd.revision)).clone()
    }

    fn from_crd_json(json: &[u8], revision: u64) -> Option<Self> {
        let kinds = served_kinds(&serde_json::from_slice(json).ok()?, revision);
        // Objects are stored in one version.
        kinds
            .iter()
            .find(|kind| kind.is_stored())
            .or(kinds.first())
            .map(|kind| Self { is_custom: true, ..Self::from_strategy(&**kind) })
    }

    pub fn by_kind(view: &View, group: &str, kind: &str) -> Option<Self> {
        let mut built_in = registry::all().iter();
        let built_in = built_in.find(|strategy| strategy.info().group == group && strategy.info().kind == kind);
        let built_in = built_in.map(|strategy| Self::from_strategy(&**strategy));
        built_in.or_else(|| view.by_index(KIND_INDEX, &format!("{group}/{kind}")).find_map(Self::from_crd))
    }

    pub fn by_resource(view: &View, resource: &Resource) -> Option<Self> {
        let built_in = Kinds::built_in().stored(resource.group(), resource.plural());
        let built_in = built_in.map(|strategy| Self::from_strategy(&**strategy));
        built_in.or_else(|| view.get(&crd_key(resource)).and_then(Self::from_crd))
    }

    /// The scale of an object of this kind.
    pub fn scale(&self, object: &Object) -> Result<Scale, ScaleError> {
        let paths = self.paths.as_ref().ok_or_else(|| ScaleError::NotScalable { resource: self.name.clone() })?;
        if self.is_custom {
            return read_scale(paths, &object.json());
        }

        // Kept with the object, because every plan of an HPA reads its target several times.
        object.summary(|json| read_scale(paths, json)).clone()
    }

    /// A patch that sets the desired replicas of an object of this kind.
    pub fn scale_patch(&self, replicas: i32) -> Value {
        let mut patch = json!({});
        if let Some(paths) = &self.paths {
            set(&mut patch, &paths.spec_replicas, replicas);
        }

        patch
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raftsman_reconciler::testing::Cluster;
    use raftsman_state::Key;

    #[test]
    fn custom_kinds_scale_like_built_in_ones() {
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
        let kind = ScalableKind::by_kind(&view, "x.io", "Shop").unwrap();
        assert_eq!(ScalableKind::by_resource(&view, &kind.resource).unwrap().name, "shops.x.io");
        assert_eq!(kind.scale_patch(3), json!({"spec": {"size": 3}}));

        let shop =
            json!({"apiVersion": "x.io/v1", "kind": "Shop", "spec": {"size": 2}, "status": {"pods": "app=shop"}});
        let key = Key::new(&kind.resource, "x", "a");
        let shop = Object::new(key, Arc::default(), &raftsman_state::Body::plain(shop.to_string()), 1);
        let scale = kind.scale(&shop).unwrap();
        assert_eq!((scale.replicas, scale.selector.unwrap().to_string()), (2, "app=shop".to_owned()));

        let secrets = ScalableKind::by_kind(&view, "", "Secret").unwrap();
        assert_eq!(secrets.scale(&shop).unwrap_err().to_string(), "secrets does not implement the scale subresource");
        assert!(ScalableKind::by_kind(&view, "x.io", "Other").is_none());
    }

    #[test]
    fn scale_of_a_built_in_kind_is_parsed_once() {
        let mut cluster = Cluster::default();
        let metadata = json!({"name": "web", "namespace": "x"});
        let web = cluster
            .put(json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {"replicas": 2}}));
        ScalableKind::by_kind(&cluster.view(), "apps", "Deployment").unwrap().scale(&web).unwrap();
        let kept = web.summary::<Result<Scale, ScaleError>>(|_| panic!("parsed again"));
        assert_eq!(kept.as_ref().unwrap().replicas, 2);
    }
}
