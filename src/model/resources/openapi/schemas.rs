//! OpenAPI component schemas, built from the type metadata and descriptions.

use crate::registry;
use raftsman_apimachinery::schema::{FieldFacts, TypeFacts, facts};
use serde_json::{Map, Value, json};
use std::collections::BTreeSet;

const REF_PREFIX: &str = "#/components/schemas/";
const EXTENSIONS: [&str; 5] = ["list-map-keys", "list-type", "map-type", "patch-merge-key", "patch-strategy"];

/// Builds schemas. Holds the type descriptions, which are large, so drop it once the documents are built.
pub(super) struct SchemaBuilder {
    descriptions: Map<String, Value>,
}

impl SchemaBuilder {
    pub fn new() -> Self {
        Self { descriptions: registry::json_schemas() }
    }

    /// Returns the schemas that `paths` refers to, transitively.
    pub fn reachable(&self, paths: &Value) -> Map<String, Value> {
        let mut out = Map::new();
        let mut pending = Vec::new();
        collect_refs(paths, &mut pending);

        while let Some(name) = pending.pop() {
            if out.contains_key(&name) {
                continue;
            }
            let Some(type_facts) = facts::index_of(&name).and_then(|index| facts::all().get(index)) else {
                continue;
            };

            let schema = self.schema(&name, type_facts);
            collect_refs(&schema, &mut pending);
            out.insert(name, schema);
        }

        out
    }

    fn schema(&self, name: &str, type_facts: &TypeFacts) -> Value {
        let mut out = match type_facts.name {
            "Time" | "MicroTime" => json!({ "type": "string", "format": "date-time" }),
            "IntOrString" => {
                json!({ "format": "int-or-string", "oneOf": [{ "type": "integer" }, { "type": "string" }] })
            }
            "Quantity" => json!({ "oneOf": [{ "type": "string" }, { "type": "number" }] }),
            "JSON" | "JSONSchemaPropsOrArray" | "JSONSchemaPropsOrBool" | "JSONSchemaPropsOrStringArray" => json!({}),
            _ => json!({ "type": "object" }),
        };

        let fields: Vec<FieldFacts> = type_facts.fields().collect();
        let required: Vec<&str> = fields.iter().filter(|field| field.is_required()).map(|field| field.name).collect();
        if !required.is_empty() {
            out["required"] = required.into();
        }
        if !fields.is_empty() {
            let all =
                fields.iter().map(|field| (field.name.to_owned(), self.property(name, type_facts.package, field)));
            out["properties"] = Value::Object(all.collect());
        }

        out["description"] = self.description(name, type_facts).into();
        if let Some(kind) = type_facts.attribute("map-type") {
            out["x-kubernetes-map-type"] = kind.into();
        }
        if let Some(unions) = type_facts.attribute("unions").and_then(|unions| serde_json::from_str(unions).ok()) {
            out["x-kubernetes-unions"] = unions;
        }
        let gvks = gvks(type_facts);
        if !gvks.is_empty() {
            out["x-kubernetes-group-version-kind"] = gvks.into();
        }

        out
    }

    fn property(&self, owner: &str, package: &str, field: &FieldFacts) -> Value {
        let mut out = type_schema(package, field.shape, &field.enum_values().collect::<Vec<_>>(), Position::Field);
        if let Some(value) = field.attribute("default").and_then(|value| serde_json::from_str(value).ok()) {
            out["default"] = value;
        }

        let mut description = self.field_description(owner, field.name);
        if !field.shape.starts_with(['[', '{']) && field.enum_values().next().is_some() {
            description.push_str("\n\nPossible enum values:");
            field.enum_values().for_each(|value| description.extend(["\n - `\"", value, "\"`"]));
        }
        if !description.is_empty() {
            out["description"] = description.into();
        }

        for key in EXTENSIONS {
            if let Some(value) = field.attribute(key) {
                let value = if key == "list-map-keys" { value.split(',').collect() } else { Value::from(value) };
                out[format!("x-kubernetes-{key}")] = value;
            }
        }

        wrap_ref_in_all_of(out)
    }

    fn description(&self, name: &str, type_facts: &TypeFacts) -> String {
        let text = self.descriptions.get(name).and_then(|schema| schema.get("description")).and_then(Value::as_str);
        match (text, type_facts.name.strip_suffix("List")) {
            (Some(text), _) => text.to_owned(),
            (None, Some(item)) => format!("{} is a list of {item} objects.", type_facts.name),
            (None, None) => String::new(),
        }
    }

    /// List types have no descriptions of their own, so they share generic ones.
    fn field_description(&self, owner: &str, field: &str) -> String {
        let lookup = |owner: &str| {
            let properties = self.descriptions.get(owner)?.get("properties")?;
            Some(properties.get(field)?.get("description")?.as_str()?.to_owned())
        };
        lookup(owner).unwrap_or_else(|| match field {
            "apiVersion" | "kind" => lookup("io.k8s.api.core.v1.Pod").unwrap_or_default(),
            "metadata" => "Standard list metadata.".to_owned(),
            "items" => "The items of the list.".to_owned(),
            _ => String::new(),
        })
    }
}

/// Where a type occurs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Position {
    Field,
    /// A list item or a map value.
    Element,
}

/// Returns the schema of a type expression. The enum `values` apply to the innermost type. List items and map values
/// default to Go's zero values.
fn type_schema(package: &str, type_expr: &str, values: &[&str], position: Position) -> Value {
    if let Some(items) = type_expr.strip_prefix("[]") {
        return json!({ "type": "array", "items": wrap_ref_in_all_of(type_schema(package, items, values, Position::Element)) });
    }
    if let Some(entries) = type_expr.strip_prefix("{}") {
        return json!({ "type": "object", "additionalProperties": wrap_ref_in_all_of(type_schema(package, entries, values, Position::Element)) });
    }

    let mut out = match facts::reference(package, type_expr) {
        Some(name) => {
            let has_fields =
                facts::index_of(&name).and_then(|index| facts::all().get(index)?.fields().next()).is_some();
            let mut out = json!({ "$ref": format!("{REF_PREFIX}{name}") });
            if has_fields && position == Position::Element {
                out["default"] = json!({});
            }
            return out;
        }
        None => match type_expr {
            "int32" | "int64" => json!({ "type": "integer", "format": type_expr, "default": 0 }),
            "double" => json!({ "type": "number", "format": type_expr, "default": 0 }),
            "byte" => json!({ "type": "string", "format": type_expr }),
            "boolean" => json!({ "type": type_expr, "default": false }),
            "any" => json!({ "type": "object" }),
            _ => json!({ "type": type_expr, "default": "" }),
        },
    };

    if let Some(map) = out.as_object_mut().filter(|_| position == Position::Field) {
        map.remove("default");
    }
    if !values.is_empty() {
        out["enum"] = values.into();
    }

    out
}

/// Moves a `$ref` that has siblings into `allOf`, because OpenAPI 3.0 ignores the siblings of a reference.
fn wrap_ref_in_all_of(mut schema: Value) -> Value {
    if let Some(map) = schema.as_object_mut().filter(|map| map.len() > 1)
        && let Some(reference) = map.remove("$ref")
    {
        map.insert("allOf".to_owned(), json!([{ "$ref": reference }]));
    }
    schema
}

/// Returns the GVKs of a type. `DeleteOptions` and `WatchEvent` exist in every group version.
fn gvks(type_facts: &TypeFacts) -> Vec<Value> {
    let gvk = |[group, version, kind]: [&str; 3]| json!({ "group": group, "version": version, "kind": kind });
    if !matches!(type_facts.name, "DeleteOptions" | "WatchEvent") {
        return type_facts.kinds().map(gvk).collect();
    }

    let groups: BTreeSet<[&str; 2]> =
        facts::all().iter().flat_map(TypeFacts::kinds).map(|[group, version, _]| [group, version]).collect();
    groups.into_iter().map(|[group, version]| gvk([group, version, type_facts.name])).collect()
}

pub(super) fn collect_refs(value: &Value, names: &mut Vec<String>) {
    match value {
        Value::Object(map) => {
            let reference = map.get("$ref").and_then(Value::as_str);
            names.extend(reference.and_then(|reference| reference.strip_prefix(REF_PREFIX)).map(str::to_owned));
            map.values().for_each(|value| collect_refs(value, names));
        }
        Value::Array(items) => items.iter().for_each(|value| collect_refs(value, names)),
        _ => {}
    }
}
