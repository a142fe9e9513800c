//! OpenAPI v3 documents and their index.

use super::paths;
use super::schemas::SchemaBuilder;
use crate::kind::{KindInfo, Strategy};
use crate::registry;
use crate::reviews::REVIEWS;
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

/// The document of one group and version.
#[derive(Debug, Clone, PartialEq)]
pub struct Document {
    /// Its path below `/openapi/v3/`: `api/v1`, `apis/apps/v1`.
    pub path: String,
    /// Content hash.
    pub hash: String,
    pub value: Value,
}

/// `api/v1` or `apis/apps/v1`.
pub(super) fn group_version_path(info: &KindInfo) -> String {
    if info.group.is_empty() {
        format!("api/{}", info.version)
    } else {
        format!("apis/{}/{}", info.group, info.version)
    }
}

fn hash(text: &str) -> String {
    // 64-bit FNV-1a. It only identifies a document version and is not security-relevant.
    let hash = text
        .bytes()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    format!("{hash:016X}")
}

/// Builds the documents of all built-in kinds. This is slow, so cache the result. `version` is the server version
/// (`v1.36.0`).
pub fn documents(version: &str) -> Vec<Document> {
    let kinds = registry::all().iter().map(|strategy| strategy.info()).chain(REVIEWS);
    let paths: BTreeSet<String> = kinds.map(group_version_path).collect();
    let schemas = SchemaBuilder::new();
    paths
        .into_iter()
        .map(|path| {
            let value = document(&schemas, &path, version);
            Document { hash: hash(&value.to_string()), path, value }
        })
        .collect()
}

fn document(schemas: &SchemaBuilder, at: &str, version: &str) -> Value {
    let kinds: Vec<&dyn Strategy> = registry::all()
        .iter()
        .map(|strategy| &**strategy)
        .filter(|strategy| group_version_path(strategy.info()) == at)
        .collect();

    let mut all = Map::new();
    for strategy in &kinds {
        paths::add(&mut all, &format!("/{at}"), *strategy);
    }
    for review in REVIEWS.iter().filter(|review| group_version_path(review) == at) {
        paths::add_review(&mut all, &format!("/{at}"), review);
    }

    let all = Value::Object(all);
    let schemas = schemas.reachable(&all);

    json!({
        "openapi": "3.0.0",
        "info": { "title": "Kubernetes", "version": version },
        "paths": all,
        "components": { "schemas": schemas },
    })
}

/// The response body of `/openapi/v3`, from the path and hash of each document. A later path replaces an equal one.
pub fn index<'a>(documents: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    let entry = |(path, hash): (&str, &str)| {
        (path.to_owned(), json!({ "serverRelativeURL": format!("/openapi/v3/{path}?hash={hash}") }))
    };

    let paths = Value::Object(documents.into_iter().map(entry).collect());
    Value::Object(Map::from_iter([("paths".to_owned(), paths)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn apps() -> Value {
        documents("v1.36.0").into_iter().find(|document| document.path == "apis/apps/v1").unwrap().value
    }

    #[test]
    fn every_reference_resolves() {
        fn references<'a>(value: &'a Value, out: &mut Vec<&'a str>) {
            match value {
                Value::Object(map) => {
                    out.extend(map.get("$ref").and_then(Value::as_str));
                    map.values().for_each(|value| references(value, out));
                }
                Value::Array(items) => items.iter().for_each(|value| references(value, out)),
                _ => {}
            }
        }

        for document in documents("v1.36.0") {
            let mut all_references = Vec::new();
            references(&document.value, &mut all_references);
            assert!(!all_references.is_empty());
            for reference in all_references {
                let pointer = reference.strip_prefix('#').unwrap();
                assert!(document.value.pointer(pointer).is_some(), "{}: {reference}", document.path);
            }
        }
    }

    #[test]
    fn schemas_have_patch_metadata() {
        let apps = apps();
        let schemas = &apps["components"]["schemas"];

        let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
        assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
        assert_eq!(containers["x-kubernetes-patch-strategy"], "merge");
        assert_eq!(containers["x-kubernetes-list-type"], "map");
        assert_eq!(containers["x-kubernetes-list-map-keys"], json!(["name"]));

        let volumes = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["volumes"];
        assert_eq!(volumes["x-kubernetes-patch-strategy"], "merge,retainKeys");

        let gvk = &schemas["io.k8s.api.apps.v1.Deployment"]["x-kubernetes-group-version-kind"];
        assert_eq!(*gvk, json!([{ "group": "apps", "version": "v1", "kind": "Deployment" }]));
        assert_eq!(schemas["io.k8s.apimachinery.pkg.apis.meta.v1.LabelSelector"]["x-kubernetes-map-type"], "atomic");
    }

    #[test]
    fn schemas_match_upstream() {
        let apps = apps();
        let schemas = &apps["components"]["schemas"];
        let required = |name: &str| schemas[name].get("required").cloned().unwrap_or_default();

        // An object without metadata and a reference without a name are valid.
        assert_eq!(required("io.k8s.api.apps.v1.Deployment"), Value::Null);
        assert_eq!(required("io.k8s.api.core.v1.LocalObjectReference"), Value::Null);
        assert_eq!(required("io.k8s.api.core.v1.SecretKeySelector"), json!(["key"]));
        assert_eq!(required("io.k8s.api.apps.v1.DeploymentSpec"), json!(["selector", "template"]));

        let protocol = &schemas["io.k8s.api.core.v1.ContainerPort"]["properties"]["protocol"];
        assert_eq!(protocol["enum"], json!(["SCTP", "TCP", "UDP"]));
        assert_eq!(protocol["default"], "TCP");
        assert!(protocol["description"].as_str().unwrap().ends_with(" - `\"UDP\"`"));

        let modes = &schemas["io.k8s.api.core.v1.PersistentVolumeClaimSpec"]["properties"]["accessModes"];
        assert_eq!(modes["items"]["enum"][0], "ReadOnlyMany");

        let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
        let item = json!({ "allOf": [{ "$ref": "#/components/schemas/io.k8s.api.core.v1.Container" }], "default": {} });
        assert_eq!(containers["items"], item);

        let profile = &schemas["io.k8s.api.core.v1.SeccompProfile"]["x-kubernetes-unions"][0];
        assert_eq!(profile["discriminator"], "type");
    }

    #[test]
    fn paths_advertise_field_validation() {
        let apps = apps();
        let patch = &apps["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
        assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Deployment");
        let names: Vec<&str> =
            patch["parameters"].as_array().unwrap().iter().filter_map(|p| p["name"].as_str()).collect();
        assert!(names.contains(&"fieldValidation") && names.contains(&"dryRun"), "{names:?}");
        let content = patch["requestBody"]["content"].as_object().unwrap();
        assert!(content.contains_key("application/strategic-merge-patch+json"));
        assert!(content.contains_key("application/apply-patch+yaml"));
    }

    #[test]
    fn reviews_have_paths_and_schemas() {
        let all = documents("v1.36.0");
        let authorization = &all.iter().find(|document| document.path == "apis/authorization.k8s.io/v1").unwrap().value;
        let local =
            &authorization["paths"]["/apis/authorization.k8s.io/v1/namespaces/{namespace}/localsubjectaccessreviews"];
        assert_eq!(local["post"]["x-kubernetes-group-version-kind"]["kind"], "LocalSubjectAccessReview");
        assert!(authorization["components"]["schemas"]["io.k8s.api.authorization.v1.ResourceAttributes"].is_object());
    }

    #[test]
    fn the_index_changes_with_the_contents() {
        let index_of = |version: &str| {
            index(documents(version).iter().map(|document| (document.path.as_str(), document.hash.as_str())))
        };

        let one = index_of("v1.36.0");
        let two = index_of("v1.36.1");
        assert!(one["paths"]["api/v1"]["serverRelativeURL"].as_str().unwrap().starts_with("/openapi/v3/api/v1?hash="));
        assert_ne!(one, two);
        assert_eq!(one, index_of("v1.36.0"));
    }
}
