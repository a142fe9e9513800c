//! Reads a stored CRD without parsing its schemas, which can take megabytes and are often never used.

use super::CustomKind;
use super::definition::custom_kinds;
use super::version_schema::VersionSchema;
use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns a CRD's JSON, which must be the same each time.
pub type CrdSource = Arc<dyn Fn() -> Bytes + Send + Sync>;

/// What a CRD serves.
pub struct ServedCrd {
    /// One for each served version.
    pub kinds: Vec<Arc<CustomKind>>,
    /// Covers all that discovery and OpenAPI show: the group, scope, names and versions.
    pub digest: [u8; 32],
    /// One for each version in the spec.
    schemas: Vec<Arc<VersionSchema>>,
}

/// A CRD whose versions have unparsed members.
#[derive(Deserialize)]
struct Outline<'a> {
    #[serde(borrow)]
    spec: SpecOutline<'a>,
    #[serde(default)]
    status: Value,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct SpecOutline<'a> {
    group: Value,
    scope: Value,
    conversion: Value,
    #[serde(borrow)]
    versions: Vec<BTreeMap<String, &'a RawValue>>,
}

impl ServedCrd {
    /// `None` if the CRD serves nothing. The schemas of `previous`, which was read from another revision, are shared if
    /// they are the same.
    pub fn read(source: &CrdSource, revision: u64, previous: Option<&Self>) -> Option<Self> {
        let json = source();
        let outline: Outline<'_> = serde_json::from_slice(&json).ok()?;
        let digest = outline.digest();

        let schemas = match previous.filter(|previous| previous.digest == digest) {
            Some(previous) => previous.schemas.clone(),
            None => (0..outline.spec.versions.len()).map(|position| lazy_schema(source.clone(), position)).collect(),
        };

        let kinds = custom_kinds(&outline.without_schemas(), &schemas, revision);
        (!kinds.is_empty()).then_some(Self { kinds, digest, schemas })
    }
}

impl Outline<'_> {
    fn digest(&self) -> [u8; 32] {
        let names = json!([self.spec.group, self.spec.scope, self.status["acceptedNames"]]);
        let mut hasher = Sha256::new().chain_update(names.to_string());

        for version in &self.spec.versions {
            hasher.update("\n\n");
            for (name, value) in version {
                hasher.update(format!("\n{name:?}:"));
                hasher.update(value.get());
            }
        }

        hasher.finalize().into()
    }

    fn without_schemas(self) -> Value {
        let SpecOutline { group, scope, conversion, versions } = self.spec;
        let parse_version = |members: BTreeMap<String, &RawValue>| -> Map<String, Value> {
            let members = members.into_iter().filter(|(name, _)| name != "schema");
            members.filter_map(|(name, value)| Some((name, serde_json::from_str(value.get()).ok()?))).collect()
        };
        let versions: Vec<_> = versions.into_iter().map(parse_version).collect();

        json!({
            "spec": { "group": group, "scope": scope, "conversion": conversion, "versions": versions },
            "status": self.status,
        })
    }
}

fn lazy_schema(source: CrdSource, position: usize) -> Arc<VersionSchema> {
    VersionSchema::new(move || read_schema(&source(), position).unwrap_or_default())
}

/// `None` if the version has no schema.
fn read_schema(json: &[u8], position: usize) -> Option<Value> {
    let outline: Outline<'_> = serde_json::from_slice(json).ok()?;
    let schema = outline.spec.versions.get(position)?.get("schema")?;

    let mut schema: Value = serde_json::from_str(schema.get()).ok()?;
    Some(schema.get_mut("openAPIV3Schema")?.take())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kind::Strategy as _;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn crd(default: u32, label: &str) -> Value {
        let version = |name: &str, default: u32| {
            let schema =
                json!({ "type": "object", "properties": { "size": { "type": "integer", "default": default } } });
            json!({ "name": name, "served": true, "storage": name == "v2", "schema": { "openAPIV3Schema": schema } })
        };

        json!({
            "metadata": { "labels": { "label": label } },
            "spec": { "group": "example.com", "versions": [version("v1", 1), version("v2", default)] },
            "status": {
                "acceptedNames": { "plural": "things", "kind": "Thing" },
                "conditions": [{ "type": "Established", "status": "True" }],
            },
        })
    }

    fn default_sizes(served: &ServedCrd) -> Vec<Value> {
        let default_size = |kind: &Arc<CustomKind>| {
            let mut object = json!({});
            kind.default(&mut object);
            object["size"].take()
        };

        served.kinds.iter().map(default_size).collect()
    }

    #[test]
    fn schemas_are_parsed_on_first_use_and_again_only_if_they_change() {
        let reads = Arc::new(AtomicUsize::new(0));
        let read = |crd: Value, previous: Option<&ServedCrd>| {
            let reads = reads.clone();
            let source: CrdSource = Arc::new(move || {
                reads.fetch_add(1, Ordering::Relaxed);
                crd.to_string().into()
            });
            ServedCrd::read(&source, 1, previous).unwrap()
        };
        let new_reads = || reads.swap(0, Ordering::Relaxed);

        let first = read(crd(2, "a"), None);
        assert_eq!(new_reads(), 1);
        assert_eq!((default_sizes(&first), new_reads()), (vec![json!(1), json!(2)], 2));

        let labelled = read(crd(2, "b"), Some(&first));
        assert_eq!((default_sizes(&labelled), new_reads()), (vec![json!(1), json!(2)], 1));

        let changed = read(crd(3, "b"), Some(&labelled));
        assert_eq!(default_sizes(&changed), [json!(1), json!(3)]);
    }
}
