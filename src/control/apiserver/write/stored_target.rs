//! The target through which controllers write an object that they found in the store.

use super::Target;
use super::decode::stored_json;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::crd::served_kinds;
use raftsman_resources::kind::Strategy;
use raftsman_resources::registry::Kinds;
use raftsman_state::{Key, Object, View};
use serde_json::json;
use std::sync::Arc;

/// The target at a key of the store: the storage version if it is served, else the first served version. An object of
/// which no version is served, or whose CRD was removed by force, is written without a schema so that it can be deleted.
///
/// # Errors
/// 404 if the kind is not served and there is no such object; 400 for keys that hold no API object.
pub(super) fn stored_target(view: &View, kinds: &Kinds, key: &Key) -> Result<Target, Status> {
    if let Some(target) = Target::from_key(kinds, key) {
        return Ok(target);
    }

    let group = key.resource.group();
    let plural = key.resource.plural();
    let kind = match kinds.find_version(group, plural, |_| true) {
        Some(kind) => kind.clone(),
        None => {
            let object = view.get(key).ok_or_else(|| Status::not_found(group, plural, key.name()))?;
            schemaless(object).ok_or_else(|| Status::bad_request(format!("{} are not served", key.resource)))?
        }
    };

    Ok(Target::new(kind, key.namespace(), key.name()))
}

/// A custom kind that accepts `object` as it is stored.
fn schemaless(object: &Object) -> Option<Arc<dyn Strategy>> {
    let json = stored_json(object).ok()?;
    let (group, version) = json.text("apiVersion").split_once('/')?;
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "spec": {
            "group": group,
            "scope": if object.key.namespace().is_empty() { "Cluster" } else { "Namespaced" },
            "versions": [{ "name": version, "served": true, "storage": true, "schema": schema }],
        },
        "status": {
            "acceptedNames": { "kind": json.text("kind"), "plural": object.key.resource.plural() },
            "conditions": [{ "type": "Established", "status": "True" }],
        },
    });
    served_kinds(&definition, 0).pop()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::write::fixture::{fixture, value};
    use crate::write::{DeleteOptions, PatchKind, WriteOptions};
    use raftsman_resources::kind::Subresource;
    use raftsman_state::Resource;

    #[tokio::test]
    async fn objects_of_an_unserved_storage_version_can_be_patched_and_deleted() {
        let f = fixture().await;
        let options = WriteOptions::default();
        let crds = Target::named("apiextensions.k8s.io", "v1", "customresourcedefinitions", "", "").unwrap();
        let versions = |second_is_served: bool| {
            let schema = json!({"openAPIV3Schema": {"type": "object", "properties": {"size": {"type": "integer"}}}});
            json!([
                {"name": "v1", "served": false, "storage": true, "schema": schema},
                {"name": "v2", "served": second_is_served, "storage": false, "schema": schema},
            ])
        };
        let names = json!({"plural": "things", "kind": "Thing"});
        let spec = json!({"group": "example.com", "scope": "Namespaced", "names": names, "versions": versions(true)});
        let crd = json!({"metadata": {"name": "things.example.com"}, "spec": spec});
        f.api.create(&f.caller, &crds, crd, &options).await.unwrap();
        let crd = crds.with_name("things.example.com");
        let established = json!([{"type": "Established", "status": "True"}]);
        let status = json!({"status": {"acceptedNames": names, "conditions": established}});
        f.api
            .patch(&f.caller, &crd.with_subresource(Subresource::Status), PatchKind::Merge, &status, &options)
            .await
            .unwrap();

        let key = |name: &str| Key::new(&Resource::from("example.com/things"), "default", name);
        let things = f.api.stored_target(&key("")).unwrap();
        assert_eq!(things.info().version, "v2");
        for name in ["a", "b"] {
            let thing = json!({"metadata": {"name": name, "finalizers": ["example.com/x"]}, "size": 3});
            f.api.create(&f.caller, &things, thing, &options).await.unwrap();
        }
        for (name, second_is_served) in [("a", true), ("b", false)] {
            let patch = json!({"spec": {"versions": versions(second_is_served)}});
            f.api.patch(&f.caller, &crd, PatchKind::Merge, &patch, &options).await.unwrap();
            let target = f.api.stored_target(&key(name)).unwrap();
            let patch = json!({"metadata": {"finalizers": null}});
            let patched = value(&f.api.patch(&f.caller, &target, PatchKind::Merge, &patch, &options).await.unwrap());
            assert_eq!((patched.text("apiVersion"), patched.int("size")), ("example.com/v1", Some(3)));
            assert!(f.api.delete(&f.caller, &target, &DeleteOptions::default()).await.unwrap().removed, "{name}");
        }
        assert_eq!(f.api.stored_target(&key("b")).unwrap_err().code, 404);
    }
}
