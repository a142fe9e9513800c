//! The OpenAPI paths and schemas of CRDs.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiextensions-apiserver/pkg/controller/openapi/builder/builder.go`.

use super::document::group_version_path;
use super::fragment::{Entries, Format, Fragment, json_entry};
use super::paths;
use super::schemas::{SchemaBuilder, collect_refs};
use crate::crd::CustomKind;
use crate::kind::{KindInfo, Strategy as _};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// A built-in schema in [`Format::V3`].
struct CommonSchema {
    entry: Bytes,
    /// The names of the schemas that it refers to.
    references: Vec<String>,
}

/// The built-in schemas that the documents of CRDs can refer to. Cached, because they are slow to build.
static COMMON_SCHEMAS: LazyLock<BTreeMap<String, CommonSchema>> = LazyLock::new(|| {
    let meta =
        ["DeleteOptions", "ListMeta", "ObjectMeta", "Patch", "Status"].map(|name| reference(&format!("{META}.{name}")));
    let schemas = SchemaBuilder::new().reachable(&json!([meta, reference("io.k8s.api.autoscaling.v1.Scale")]));

    let encode = |(name, schema): (String, Value)| {
        let mut references = Vec::new();
        collect_refs(&schema, &mut references);

        let entry = json_entry(&name, &schema).into();
        (name, CommonSchema { entry, references })
    };
    schemas.into_iter().map(encode).collect()
});

impl Fragment {
    /// The paths and schemas of one version of a CRD.
    pub fn custom(format: Format, kind: &CustomKind) -> Self {
        let mut paths = Map::new();
        paths::add(&mut paths, &format!("/{}", group_version_path(kind.info())), kind);
        let schemas = Map::from_iter(kind_and_list_schemas(kind.info(), kind.schema_json()));

        let mut fragment = Self::new(format, &paths, &schemas);

        // The single v2 document has them from the built-in kinds.
        if format == Format::V3 {
            fragment.schemas.extend(common_schemas(paths.values().chain(schemas.values())));
        }

        fragment
    }
}

/// The built-in schemas that `values` refer to, transitively.
fn common_schemas<'a>(values: impl Iterator<Item = &'a Value>) -> Entries {
    let mut pending = Vec::new();
    values.for_each(|value| collect_refs(value, &mut pending));

    let mut seen = BTreeSet::new();
    let mut entries = Entries::new();
    while let Some(name) = pending.pop() {
        if let Some(schema) = COMMON_SCHEMAS.get(&name)
            && seen.insert(name.clone())
        {
            pending.extend_from_slice(&schema.references);
            entries.push((name, schema.entry.clone()));
        }
    }

    entries
}

fn reference(name: &str) -> Value {
    json!([{ "$ref": format!("#/components/schemas/{name}") }])
}

fn kind_and_list_schemas(info: &KindInfo, mut schema: Value) -> [(String, Value); 2] {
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
    use crate::crd::{CrdSource, ServedCrd};
    use crate::openapi::join;
    use raftsman_apimachinery::plural::guess_plural;
    use std::sync::Arc;

    fn fragment(format: Format, group: &str, kind: &str, subresources: Value) -> Fragment {
        let crd = json!({
            "spec": { "group": group, "scope": "Namespaced", "versions": [{
                "name": "v1", "served": true, "storage": true, "subresources": subresources,
                "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": { "type": "object" } } } },
            }] },
            "status": {
                "acceptedNames": { "plural": guess_plural(kind), "kind": kind },
                "conditions": [{ "type": "Established", "status": "True" }],
            },
        });

        let source: CrdSource = Arc::new(move || crd.to_string().into());
        Fragment::custom(format, &ServedCrd::read(&source, 1, None).unwrap().kinds[0])
    }

    fn document(format: Format, fragments: &[&Fragment]) -> Value {
        let joined = join(format, fragments, "v1.36.0");
        let document: Value = serde_json::from_slice(&joined).unwrap();

        assert!(document.to_string().as_bytes() == joined, "no name is repeated");
        document
    }

    #[test]
    fn crd_document_has_paths_and_all_referenced_schemas() {
        let plain = fragment(Format::V3, "example.com", "Sla", json!({}));
        let scalable = fragment(Format::V3, "example.com", "Pool", json!({ "status": {}, "scale": {} }));
        let document = document(Format::V3, &[&plain, &scalable]);

        let schemas = &document["components"]["schemas"];
        assert_eq!(schemas["com.example.v1.Sla"]["properties"]["spec"]["type"], "object");
        assert_eq!(schemas["com.example.v1.SlaList"]["x-kubernetes-group-version-kind"][0]["kind"], "SlaList");
        for path in ["slas/{name}", "pools/{name}/scale"] {
            let item = &document["paths"][format!("/apis/example.com/v1/namespaces/{{namespace}}/{path}")];
            assert!(item["patch"].is_object(), "{path}");
        }

        let mut names = Vec::new();
        collect_refs(&document, &mut names);
        for name in names {
            assert!(schemas.get(&name).is_some(), "{name}");
        }
    }

    #[test]
    fn crd_does_not_replace_a_built_in_definition() {
        let custom = fragment(Format::V2Json, "apps.api.k8s.io", "Deployment", json!({}));
        let document = document(Format::V2Json, &[&Fragment::built_in(Format::V2Json), &custom]);

        let deployment = &document["definitions"]["io.k8s.api.apps.v1.Deployment"];
        assert_eq!(deployment["x-kubernetes-group-version-kind"][0]["group"], "apps");
    }
}
