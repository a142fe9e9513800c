//! OpenAPI v3 documents for CRDs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder/builder.go`.

use super::Document;
use super::document::{group_version_path, hash};
use super::paths;
use super::schemas::{SchemaBuilder, collect_refs};
use crate::kind::{KindInfo, Strategy};
use raftsman_apimachinery::value::At;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// The meta schemas that the paths of every CRD refer to. Cached, because they are slow to build.
fn common_schemas(paths: &Value) -> &'static Map<String, Value> {
    static COMMON: OnceLock<Map<String, Value>> = OnceLock::new();
    COMMON.get_or_init(|| {
        let roots =
            ["ObjectMeta", "ListMeta"].map(|name| json!({ "$ref": format!("#/components/schemas/{META}.{name}") }));
        SchemaBuilder::new().reachable(&json!([paths, roots]))
    })
}

/// A custom kind and its CRD.
pub type CrdKind = (Arc<dyn Strategy>, Arc<Value>);

/// Builds one document per group version.
pub fn crd_documents(kinds: &[CrdKind], version: &str) -> Vec<Document> {
    let mut groups: BTreeMap<String, Vec<&CrdKind>> = BTreeMap::new();
    for kind in kinds {
        groups.entry(group_version_path(kind.0.info())).or_default().push(kind);
    }

    let build_document = |(path, kinds): (String, Vec<&CrdKind>)| {
        let mut all = Map::new();
        let mut schemas = Map::new();
        for (kind, crd) in kinds {
            paths::add(&mut all, &format!("/{path}"), &**kind);
            schemas.extend(kind_and_list_schemas(kind.info(), crd));
        }
        let all = Value::Object(all);

        let mut pending = Vec::new();
        let common = common_schemas(&all);
        collect_refs(&json!([all, schemas]), &mut pending);
        while let Some(name) = pending.pop() {
            if !schemas.contains_key(&name)
                && let Some(schema) = common.get(&name)
            {
                collect_refs(schema, &mut pending);
                schemas.insert(name, schema.clone());
            }
        }

        let value = json!({
            "openapi": "3.0.0", "info": { "title": "Kubernetes CRD Swagger", "version": version },
            "paths": all, "components": { "schemas": schemas },
        });
        Document { hash: hash(&value.to_string()), path, value }
    };

    groups.into_iter().map(build_document).collect()
}

fn reference(name: &str) -> Value {
    json!([{ "$ref": format!("#/components/schemas/{name}") }])
}

fn kind_and_list_schemas(info: &KindInfo, crd: &Value) -> [(String, Value); 2] {
    let version = crd.list("spec.versions").iter().find(|version| version.text("name") == info.version);
    let mut schema = version.map(|version| version.at("schema.openAPIV3Schema").clone()).unwrap_or_default();
    if !schema.is_object() {
        schema = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    }

    let name = info.schema_name();
    let gvk = |kind: &str| json!([{ "group": info.group, "version": info.version, "kind": kind }]);
    let text = |description: &str| json!({ "type": "string", "description": description });
    let api_version = text(
        "APIVersion defines the versioned schema of this representation of an object. Servers should convert recognized schemas to the latest internal value, and may reject unrecognized values. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources",
    );
    let kind = text(
        "Kind is a string value representing the REST resource this object represents. Servers may infer this from the endpoint the client submits requests to. Cannot be updated. In CamelCase. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds",
    );
    let metadata = |type_name: &str, description: &str| json!({ "allOf": reference(&format!("{META}.{type_name}")), "description": description });

    if let Some(properties) =
        schema.as_object_mut().map(|schema| schema.entry("properties").or_insert_with(|| json!({})))
    {
        properties["apiVersion"] = api_version.clone();
        properties["kind"] = kind.clone();
        let description = "Standard object's metadata. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";
        properties["metadata"] = metadata("ObjectMeta", description);
    }
    schema["x-kubernetes-group-version-kind"] = gvk(info.kind);

    let description = "Standard list metadata. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds";
    let list = json!({
        "type": "object", "description": format!("{0}List is a list of {0}", info.kind), "required": ["items"],
        "properties": {
            "apiVersion": api_version, "kind": kind, "metadata": metadata("ListMeta", description),
            "items": {
                "type": "array", "items": { "$ref": format!("#/components/schemas/{name}") },
                "description": format!("List of {}. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md", info.plural),
            },
        },
        "x-kubernetes-group-version-kind": gvk(&format!("{}List", info.kind)),
    });

    [(name.clone(), schema), (format!("{name}List"), list)]
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::served_kinds;

    #[test]
    fn crd_document_has_paths_and_all_referenced_schemas() {
        let crd = json!({
            "spec": { "group": "example.com", "scope": "Namespaced", "versions": [{
                "name": "v1", "served": true, "storage": true,
                "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": { "type": "object" } } } },
            }] },
            "status": {
                "acceptedNames": { "plural": "slas", "singular": "sla", "kind": "Sla" },
                "conditions": [{ "type": "Established", "status": "True" }],
            },
        });

        let kinds: Vec<_> = served_kinds(&crd, 1).into_iter().map(|kind| (kind, Arc::new(crd.clone()))).collect();
        let documents = crd_documents(&kinds, "v1.36.0");
        let [document] = documents.as_slice() else { unreachable!("{documents:?}") };
        assert_eq!(document.path, "apis/example.com/v1");

        let schemas = &document.value["components"]["schemas"];
        assert_eq!(schemas["com.example.v1.Sla"]["properties"]["spec"]["type"], "object");
        assert_eq!(schemas["com.example.v1.SlaList"]["x-kubernetes-group-version-kind"][0]["kind"], "SlaList");
        assert!(
            document.value["paths"]["/apis/example.com/v1/namespaces/{namespace}/slas/{name}"]["patch"].is_object()
        );

        let mut names = Vec::new();
        collect_refs(&document.value, &mut names);
        for name in names {
            assert!(schemas.get(&name).is_some(), "{name}");
        }
    }
}
