//! A CRD's `additionalPrinterColumns`.
//!
//! Mirrors Kubernetes'
//! `staging/src/k8s.io/apiextensions-apiserver/pkg/registry/customresource/tableconvertor/tableconvertor.go`.

use crate::kinds::columns::{AGE, NAME};
use raftsman_apimachinery::duration;
use raftsman_apimachinery::jsonpath::Template;
use raftsman_apimachinery::value::At;
use serde_json::{Value, json};

/// A table column and the JSONPath of its cells.
#[derive(Debug, Clone)]
pub(super) struct PrinterColumn {
    definition: Value,
    kind: String,
    path: Option<Template>,
}

impl PrinterColumn {
    /// Parses a `CustomResourceColumnDefinition`.
    fn from_json(json: &Value) -> Self {
        let kind = json.text("type").to_owned();
        let path = Template::parse_path(json.text("jsonPath")).ok();
        let description = match json.text("description") {
            "" => format!("Custom resource definition column (in JSONPath format): {}", json.text("jsonPath")),
            text => text.to_owned(),
        };
        let definition = json!({
            "name": json.text("name"), "type": kind, "format": json.text("format"),
            "priority": json.int("priority").unwrap_or(0), "description": description,
        });
        Self { definition, kind, path }
    }

    /// The columns of a version. Defaults to a single Age column.
    pub fn for_version(version: &Value) -> Vec<Self> {
        match version.list("additionalPrinterColumns") {
            [] => {
                let path = Template::parse_path(".metadata.creationTimestamp").ok();
                let mut definition = AGE.definition();
                definition["type"] = "date".into();
                vec![Self { definition, kind: "date".to_owned(), path }]
            }
            columns => columns.iter().map(Self::from_json).collect(),
        }
    }

    /// Table column definitions, starting with Name.
    pub fn definitions(columns: &[Self]) -> Vec<Value> {
        std::iter::once(NAME.definition()).chain(columns.iter().map(|column| column.definition.clone())).collect()
    }

    /// The value at the column's path, or null if it does not have the column's type.
    pub fn cell(&self, object: &Value, now: &str) -> Value {
        let Some(field) = self.path.as_ref().and_then(|path| path.first(object)) else {
            return Value::Null;
        };

        match self.kind.as_str() {
            "string" => match field {
                Value::String(_) => field.clone(),
                Value::Null => Value::Null,
                other => other.to_string().into(),
            },
            "integer" => field.as_i64().or_else(|| field.as_f64().map(|number| number as i64)).into(),
            "number" if field.is_number() => field.clone(),
            "boolean" if field.is_boolean() => field.clone(),
            "date" => match field.as_str() {
                Some(text) if text.parse::<jiff::Timestamp>().is_ok() => duration::age(text, now).into(),
                Some("" | "null") => "<unknown>".into(),
                Some(_) => "<invalid>".into(),
                None => Value::Null,
            },
            _ => Value::Null,
        }
    }
}
