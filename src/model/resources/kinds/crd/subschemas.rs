//! Enumerates the schemas directly below a schema, each with its path.

use raftsman_apimachinery::bounds::truncated;
use raftsman_apimachinery::value::At;
use serde_json::Value;

pub(super) struct Subschema<'a> {
    /// The keyword that holds it.
    pub keyword: &'static str,
    /// Its key, if the keyword holds a map of schemas.
    pub name: &'a str,
    pub path: String,
    pub schema: &'a Value,
}

pub(super) const JUNCTORS: &[&str] = &["allOf", "anyOf", "oneOf", "not"];
/// The keywords that describe the parts of a value.
pub(super) const CHILDREN: &[&str] = &["properties", "additionalProperties", "items"];

pub(super) fn subschemas<'a>(parent: &'a Value, path: &str, keywords: &[&'static str]) -> Vec<Subschema<'a>> {
    let path = truncated(path);
    let mut nested = Vec::new();

    for &keyword in keywords {
        match parent.at(keyword) {
            Value::Object(fields) if keyword == "properties" => nested.extend(fields.iter().map(|(name, schema)| {
                Subschema { keyword, name, path: format!("{path}.{keyword}[{}]", truncated(name)), schema }
            })),
            Value::Array(schemas) => nested.extend(schemas.iter().enumerate().map(|(index, schema)| Subschema {
                keyword,
                name: "",
                path: format!("{path}.{keyword}[{index}]"),
                schema,
            })),
            schema @ Value::Object(_) => {
                nested.push(Subschema { keyword, name: "", path: format!("{path}.{keyword}"), schema });
            }
            _ => {}
        }
    }

    nested
}

/// The schemas of the junctors and of the parts of a value.
pub(super) fn all_subschemas<'a>(parent: &'a Value, path: &str) -> Vec<Subschema<'a>> {
    let mut nested = subschemas(parent, path, CHILDREN);
    nested.extend(subschemas(parent, path, JUNCTORS));

    nested
}
