//! The entries of `metadata.managedFields`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apimachinery/pkg/util/managedfields/internal/managedfields.go`.

use super::FieldSet;
use raftsman_apimachinery::value::At;
use serde_json::{Map, Value};

/// The kind of write through which a manager owns its fields.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Server-side apply.
    Apply,
    /// Any other write.
    Update,
}

impl Operation {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Apply => "Apply",
            Self::Update => "Update",
        }
    }

    fn parse(name: &str) -> Option<Self> {
        [Self::Apply, Self::Update].into_iter().find(|operation| operation.name() == name)
    }
}

/// One entry of `metadata.managedFields`.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Entry {
    pub manager: String,
    pub operation: Operation,
    pub subresource: String,
    pub api_version: String,
    pub time: String,
    pub fields: FieldSet,
}

fn take_string(entry: &mut Map<String, Value>, field: &str) -> String {
    match entry.remove(field) {
        Some(Value::String(text)) => text,
        _ => String::new(),
    }
}

impl Entry {
    pub fn is(&self, manager: &str, operation: Operation, subresource: &str) -> bool {
        self.manager == manager && self.operation == operation && self.subresource == subresource
    }

    /// Returns `None` if the entry is malformed.
    fn parse(entry: Value) -> Option<Self> {
        let Value::Object(mut entry) = entry else {
            return None;
        };
        (take_string(&mut entry, "fieldsType") == "FieldsV1").then_some(())?;
        Some(Self {
            operation: Operation::parse(&take_string(&mut entry, "operation"))?,
            manager: take_string(&mut entry, "manager"),
            subresource: take_string(&mut entry, "subresource"),
            api_version: take_string(&mut entry, "apiVersion"),
            time: take_string(&mut entry, "time"),
            fields: FieldSet::parse(entry.remove("fieldsV1")?)?,
        })
    }

    fn into_json(self) -> Value {
        let texts = [
            ("manager", self.manager),
            ("operation", self.operation.name().to_owned()),
            ("apiVersion", self.api_version),
            ("time", self.time),
            ("fieldsType", "FieldsV1".to_owned()),
            ("subresource", self.subresource),
        ];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());

        let mut out: Map<String, Value> = texts.map(|(field, text)| (field.to_owned(), text.into())).collect();
        out.insert("fieldsV1".to_owned(), self.fields.into_json());
        Value::Object(out)
    }
}

/// Removes `managedFields` from the object and returns it unparsed.
pub(super) fn take_managed_fields(object: &mut Value) -> Option<Value> {
    object.get_mut("metadata")?.as_object_mut()?.remove("managedFields")
}

/// Returns `None` unless `entries` is an array of valid entries.
pub(super) fn parse_entries(entries: Value) -> Option<Vec<Entry>> {
    let Value::Array(entries) = entries else {
        return None;
    };
    entries.into_iter().map(Entry::parse).collect()
}

/// Parses the entries of a stored object, skipping malformed ones.
pub(super) fn stored_entries(object: &Value) -> Vec<Entry> {
    object.list("metadata.managedFields").iter().cloned().filter_map(Entry::parse).collect()
}

/// Sets `managedFields`, omitting entries that own nothing.
pub(super) fn write_entries(object: &mut Value, mut entries: Vec<Entry>) {
    entries.retain(|entry| !entry.fields.is_empty());
    entries.sort_by(|a, b| {
        (a.operation, &a.time, &a.manager, &a.subresource).cmp(&(b.operation, &b.time, &b.manager, &b.subresource))
    });

    let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) else {
        return;
    };

    if entries.is_empty() {
        metadata.remove("managedFields");
    } else {
        metadata.insert("managedFields".to_owned(), entries.into_iter().map(Entry::into_json).collect());
    }
}
