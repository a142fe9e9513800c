//! OpenAPI v2 (Swagger): converts the paths and schemas of v3.

use serde_json::{Map, Value, json};

const GVK_EXTENSION: &str = "x-kubernetes-group-version-kind";

fn members(value: Option<&Value>) -> impl Iterator<Item = (&String, &Value)> {
    value.and_then(Value::as_object).into_iter().flatten()
}

/// Converts a schema keyword by keyword, because a property may have the name of a keyword.
///
/// v2 clients reject unknown fields as soon as a schema lists any, and support neither `oneOf`/`anyOf` nor `nullable`.
/// CRD schemas that use these features are loosened.
pub(super) fn convert_schema(source: &Value) -> Value {
    let is_set = |keyword: &str| source[keyword] == true;
    let preserves_unknown = is_set("x-kubernetes-preserve-unknown-fields");
    let nullable = is_set("nullable");
    if preserves_unknown && let Some(gvk) = source.get(GVK_EXTENSION) {
        return json!({ "type": "object", GVK_EXTENSION: gvk });
    }

    let mut out = Map::new();
    for (key, value) in members(Some(source)) {
        match key.as_str() {
            "type" if nullable || preserves_unknown && matches!(value.as_str(), Some("object" | "array")) => {}
            "properties" | "items" if nullable || preserves_unknown => {}
            "$ref" => {
                out.insert(key.clone(), convert_ref(value));
            }
            // v3 wraps a reference that has siblings in `allOf`.
            "allOf" if value[0]["$ref"].is_string() => {
                out.insert("$ref".to_owned(), convert_ref(&value[0]["$ref"]));
            }
            "properties" => {
                let properties: Map<String, Value> =
                    members(Some(value)).map(|(name, value)| (name.clone(), convert_schema(value))).collect();
                out.insert(key.clone(), properties.into());
            }
            "required" => {
                let nullable =
                    |name: &Value| source["properties"][name.as_str().unwrap_or_default()]["nullable"] == true;
                let left: Vec<&Value> = value.as_array().into_iter().flatten().filter(|name| !nullable(name)).collect();
                if !left.is_empty() {
                    out.insert(key.clone(), json!(left));
                }
            }
            "items" | "additionalProperties" if value.is_object() => {
                drop(out.insert(key.clone(), convert_schema(value)))
            }
            // IntOrString and Quantity: v2 allows only one type.
            "oneOf" if source.get("type").is_none() && value[0]["type"].is_string() => {
                out.insert("type".to_owned(), "string".into());
            }
            "allOf" | "anyOf" | "oneOf" | "not" | "default" | "nullable" | "additionalProperties" => {}
            _ => {
                out.insert(key.clone(), value.clone());
            }
        }
    }

    out.into()
}

fn convert_ref(to: &Value) -> Value {
    to.as_str().unwrap_or_default().replacen("#/components/schemas/", "#/definitions/", 1).into()
}

pub(super) fn convert_path_item(source: &Value) -> Value {
    let convert = |key: &str, value: &Value| match key {
        "parameters" => convert_parameters(value).into(),
        _ => convert_operation(value),
    };
    Value::Object(members(Some(source)).map(|(key, value)| (key.clone(), convert(key, value))).collect())
}

/// v2 inlines the members of a parameter's schema into the parameter.
fn convert_parameters(source: &Value) -> Vec<Value> {
    let flat = |parameter: &Value| {
        let own = members(Some(parameter)).filter(|(key, _)| *key != "schema");
        let all: Map<String, Value> =
            own.chain(members(parameter.get("schema"))).map(|(k, v)| (k.clone(), v.clone())).collect();
        Value::Object(all)
    };
    source.as_array().into_iter().flatten().map(flat).collect()
}

fn convert_operation(source: &Value) -> Value {
    let mut out = source.clone();
    let mut all = convert_parameters(&source["parameters"]);

    let types =
        |content: Option<&Value>| -> Vec<Value> { members(content).map(|(kind, _)| kind.as_str().into()).collect() };
    let body = source.pointer("/requestBody/content");
    if let Some((_, content)) = members(body).next() {
        out["consumes"] = types(body).into();
        all.push(
            json!({ "name": "body", "in": "body", "required": true, "schema": convert_schema(&content["schema"]) }),
        );
    }

    out["produces"] = types(source.pointer("/responses/200/content")).into();
    out["parameters"] = all.into();

    let mut responses = Map::new();
    for (code, response) in members(source.get("responses")) {
        let mut flat = json!({ "description": response["description"] });
        if let Some((_, content)) = members(response.get("content")).next() {
            flat["schema"] = convert_schema(&content["schema"]);
        }
        responses.insert(code.clone(), flat);
    }
    out["responses"] = responses.into();

    if let Some(map) = out.as_object_mut() {
        map.remove("requestBody");
    }
    out
}

#[cfg(test)]
mod tests {
    use super::super::fragment::{Format, built_in_v2};
    use super::*;

    fn v2_document() -> Value {
        serde_json::from_slice(&built_in_v2(Format::V2Json)).unwrap()
    }

    #[test]
    fn contains_no_v3_keywords() {
        fn walk(value: &Value, definitions: &Value, at: &str) {
            for (key, value) in members(Some(value)) {
                let at = format!("{at}/{key}");
                if key == "$ref"
                    && let Some(name) = value.as_str()
                {
                    let name = name.strip_prefix("#/definitions/");
                    assert!(name.is_some_and(|name| definitions.get(name).is_some()), "{at}: {value}");
                }

                // Some keywords are also property names.
                let is_keyword = !at.ends_with(&format!("properties/{key}"));
                assert!(
                    !is_keyword || !["allOf", "oneOf", "nullable", "content", "requestBody"].contains(&key.as_str()),
                    "{at}"
                );

                walk(value, definitions, &at);
            }
            for value in value.as_array().into_iter().flatten() {
                walk(value, definitions, at);
            }
        }

        let document = v2_document();
        walk(&document, &document["definitions"], "");

        for member in ["swagger", "info", "paths", "definitions"] {
            assert!(document.get(member).is_some(), "{member}");
        }
    }

    #[test]
    fn has_the_members_that_v2_clients_need() {
        let document = v2_document();

        let spec = &document["definitions"]["io.k8s.api.core.v1.PodSpec"]["properties"];
        assert_eq!(spec["containers"]["items"]["$ref"], "#/definitions/io.k8s.api.core.v1.Container");
        assert_eq!(spec["containers"]["x-kubernetes-patch-merge-key"], "name");
        assert_eq!(spec["affinity"]["$ref"], "#/definitions/io.k8s.api.core.v1.Affinity");
        assert!(spec["affinity"]["description"].is_string());

        let either = &document["definitions"]["io.k8s.apimachinery.pkg.util.intstr.IntOrString"];
        assert_eq!((&either["type"], &either["format"]), (&json!("string"), &json!("int-or-string")));
        let quantity = &document["definitions"]["io.k8s.apimachinery.pkg.api.resource.Quantity"];
        assert_eq!(quantity["type"], "string");

        // kubectl validates a `List` itself, and must accept a CRD's `default: 1`.
        let any = &document["definitions"]["io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON"];
        assert!(any.is_object() && any.get("type").is_none(), "{any}");

        let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
        assert_eq!(patch["x-kubernetes-group-version-kind"]["kind"], "Deployment");
        let parameters = patch["parameters"].as_array().map(Vec::as_slice).unwrap_or_default();
        assert!(
            parameters.iter().any(|parameter| parameter["name"] == "fieldValidation" && parameter["type"] == "string")
        );
        assert!(
            parameters.iter().any(|parameter| parameter["in"] == "body" && parameter["schema"]["$ref"].is_string())
        );
    }

    #[test]
    fn drops_schema_features_unsupported_in_v2() {
        let gvk = json!([{ "group": "example.com", "version": "v1", "kind": "Sla" }]);
        let preserves_unknown = json!({
            "type": "object", "x-kubernetes-preserve-unknown-fields": true, "x-kubernetes-group-version-kind": gvk,
            "properties": { "metadata": {} },
        });
        assert_eq!(
            convert_schema(&preserves_unknown),
            json!({ "type": "object", "x-kubernetes-group-version-kind": gvk })
        );

        let source = json!({ "type": "object", "required": ["free", "maybe"], "properties": {
            "free": { "type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": { "a": {} } },
            "maybe": { "type": "array", "nullable": true, "items": {} },
            "both": { "type": "object", "allOf": [{ "required": ["a"] }], "oneOf": [{ "required": ["b"] }], "not": {} },
            "port": { "x-kubernetes-int-or-string": true, "anyOf": [{ "type": "integer" }, { "type": "string" }] },
        } });
        let expected = json!({ "type": "object", "required": ["free"], "properties": {
            "free": { "x-kubernetes-preserve-unknown-fields": true },
            "maybe": {},
            "both": { "type": "object" },
            "port": { "x-kubernetes-int-or-string": true },
        } });
        assert_eq!(convert_schema(&source), expected);
    }
}
