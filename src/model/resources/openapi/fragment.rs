//! Parts of documents that are encoded on their own, so that a change to one kind does not encode the others again.

use super::{Document, documents, gnostic, swagger};
use bytes::Bytes;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;

/// A version of OpenAPI and its encoding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    V3,
    V2Json,
    V2Protobuf,
}

/// The names of a document's paths or schemas, each with its encoded entry.
pub(super) type Entries = Vec<(String, Bytes)>;

/// Some of a document's paths and schemas, in one [`Format`].
pub struct Fragment {
    pub(super) paths: Entries,
    pub(super) schemas: Entries,
}

impl Fragment {
    /// Converts and encodes the paths and schemas of a v3 document.
    pub(super) fn new(format: Format, paths: &Map<String, Value>, schemas: &Map<String, Value>) -> Self {
        let encode_path = |name: &str, item: &Value| match format {
            Format::V3 => json_entry(name, item),
            Format::V2Json => json_entry(name, &swagger::convert_path_item(item)),
            Format::V2Protobuf => gnostic::path_entry(name, &swagger::convert_path_item(item)),
        };
        let encode_schema = |name: &str, schema: &Value| match format {
            Format::V3 => json_entry(name, schema),
            Format::V2Json => json_entry(name, &swagger::convert_schema(schema)),
            Format::V2Protobuf => gnostic::definition_entry(name, &swagger::convert_schema(schema)),
        };

        Self { paths: entries(paths, encode_path), schemas: entries(schemas, encode_schema) }
    }

    /// All built-in kinds. This is slow, so cache the result.
    pub fn built_in(format: Format) -> Self {
        let mut paths = Map::new();
        let mut schemas = Map::new();

        // The server's version is in neither part.
        for Document { mut value, .. } in documents("") {
            for (all, part) in [(&mut paths, "/paths"), (&mut schemas, "/components/schemas")] {
                if let Some(Value::Object(entries)) = value.pointer_mut(part) {
                    all.append(entries);
                }
            }
        }

        Self::new(format, &paths, &schemas)
    }
}

fn entries(values: &Map<String, Value>, encode: impl Fn(&str, &Value) -> Vec<u8>) -> Entries {
    values.iter().map(|(name, value)| (name.clone(), encode(name, value).into_boxed_slice().into())).collect()
}

pub(super) fn json_entry(name: &str, value: &Value) -> Vec<u8> {
    format!("{}:{value}", Value::from(name)).into_bytes()
}

/// Joins fragments of one format into a document. On a name conflict, the earlier entry wins. `version` is the server
/// version.
pub fn join(format: Format, fragments: &[&Fragment], version: &str) -> Vec<u8> {
    let paths = distinct(fragments.iter().flat_map(|fragment| &fragment.paths));
    let schemas = distinct(fragments.iter().flat_map(|fragment| &fragment.schemas));

    let title = if format == Format::V3 { "Kubernetes CRD Swagger" } else { "Kubernetes" };
    let info = json!({ "title": title, "version": version });

    match format {
        Format::V3 => {
            let middle = format!(r#"}}}},"info":{info},"openapi":"3.0.0","paths":{{"#);
            json_document([r#"{"components":{"schemas":{"#, &middle, "}}"], &schemas, &paths)
        }
        Format::V2Json => {
            let middle = format!(r#"}},"info":{info},"paths":{{"#);
            json_document([r#"{"definitions":{"#, &middle, r#"},"swagger":"2.0"}"#], &schemas, &paths)
        }
        Format::V2Protobuf => gnostic::document(&info, &paths, &schemas),
    }
}

/// In the order of their names.
fn distinct<'a>(entries: impl Iterator<Item = &'a (String, Bytes)>) -> Vec<&'a [u8]> {
    let mut by_name: BTreeMap<&str, &[u8]> = BTreeMap::new();
    for (name, entry) in entries {
        by_name.entry(name).or_insert(entry);
    }

    by_name.into_values().collect()
}

fn json_document([start, middle, end]: [&str; 3], schemas: &[&[u8]], paths: &[&[u8]]) -> Vec<u8> {
    let mut parts = vec![start.as_bytes()];
    for (entries, after) in [(schemas, middle), (paths, end)] {
        let with_commas = entries.iter().flat_map(|entry| [b",".as_slice(), *entry]);
        parts.extend(with_commas.skip(1));
        parts.push(after.as_bytes());
    }

    parts.concat()
}

/// The v2 document of the built-in kinds.
#[cfg(test)]
pub(super) fn built_in_v2(format: Format) -> Vec<u8> {
    join(format, &[&Fragment::built_in(format)], "v1.36.0")
}
