//! `kubectl get`'s tables and metadata-only forms.

use super::negotiate::Format;
use super::render::Form;
use raftsman_api::kind::Strategy;
use raftsman_api::value::At;
use raftsman_state::Object;
use serde_json::{Value, json};

/// What of the object stands in a row (`includeObject`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Include {
    /// Nothing.
    None,
    /// Its metadata.
    #[default]
    Metadata,
    /// All of it.
    Object,
}

impl Include {
    /// From the query.
    pub(crate) fn parse(text: &str) -> Self {
        match text {
            "None" => Self::None,
            "Object" => Self::Object,
            _ => Self::Metadata,
        }
    }
}

/// `columnDefinitions`.
pub(crate) fn columns(kind: &dyn Strategy) -> Value {
    kind.columns().into()
}

/// One row. An object that cannot be read has empty cells.
pub(crate) fn row(kind: &dyn Strategy, object: &Object, form: Form, now: &str) -> Value {
    let shown = kind.shown(&object.json, object.revision);
    let value: Value = shown.unwrap_or_else(|| serde_json::from_slice(&object.json).unwrap_or_default());
    let cells = kind.cells(&value, now);
    let shown = match form.include {
        Include::None => Value::Null,
        Include::Metadata => metadata(&value, form.format),
        Include::Object => value,
    };
    json!({ "cells": cells, "object": shown })
}

/// `PartialObjectMetadata`.
pub(crate) fn metadata(object: &Value, format: Format) -> Value {
    json!({
        "kind": "PartialObjectMetadata", "apiVersion": format.meta(), "metadata": object.at("metadata").clone(),
    })
}

/// A table's beginning, up to its rows: `{"kind":"Table",…,"rows":[`.
pub(crate) fn head(kind: &dyn Strategy, format: Format, list_metadata: &Value, with_columns: bool) -> String {
    let (columns, version) = (if with_columns { columns(kind) } else { Value::Null }, format.meta());
    format!(
        "{{\"kind\":\"Table\",\"apiVersion\":\"{version}\",\"metadata\":{list_metadata},\"columnDefinitions\":{columns},\"rows\":["
    )
}
