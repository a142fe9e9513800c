//! The `Table` format of `kubectl get`, and `PartialObjectMetadata`.
//!
//! Mirrors Kubernetes' `staging/src/k8s.io/apiserver/pkg/endpoints/handlers/response.go`.

use super::negotiate::Format;
use super::render::RenderOptions;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At;
use raftsman_resources::kind::Strategy;
use raftsman_state::Object;
use serde_json::{Value, json};

/// How much of the object a table row includes (`includeObject`).
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Include {
    None,
    #[default]
    Metadata,
    Object,
}

impl Include {
    /// Parses the query parameter. Fails with 400 for an unsupported value.
    pub(crate) fn parse(text: &str) -> Result<Self, Status> {
        match text {
            "None" => Ok(Self::None),
            "Object" => Ok(Self::Object),
            "" | "Metadata" => Ok(Self::Metadata),
            other => Err(Status::bad_request(format!("includeObject: {other:?} is not None, Metadata or Object"))),
        }
    }
}

/// `columnDefinitions`.
pub(crate) fn columns(kind: &dyn Strategy) -> Value {
    kind.columns().into()
}

/// Renders one row. An object that cannot be decoded has empty cells.
pub(crate) fn row(kind: &dyn Strategy, object: &Object, form: RenderOptions, now: &str) -> Value {
    let json = object.json();
    let shown = kind.convert_stored(&json, object.revision);
    let value: Value = shown.unwrap_or_else(|| serde_json::from_slice(&json).unwrap_or_default());
    let cells = kind.cells(&value, now);
    json!({ "cells": cells, "object": included(value, form) })
}

/// The part of an object that its row includes.
pub(super) fn included(object: Value, form: RenderOptions) -> Value {
    match form.include {
        Include::None => Value::Null,
        Include::Metadata => metadata(&object, form.format),
        Include::Object => object,
    }
}

/// A row with only metadata, for a bookmark.
pub(crate) fn blank_row(kind: &dyn Strategy, object_metadata: &Value, format: Format) -> Value {
    let cells = vec![""; kind.columns().len()];
    json!({ "cells": cells, "object": metadata(&json!({ "metadata": object_metadata }), format) })
}

/// `PartialObjectMetadata`.
pub(crate) fn metadata(object: &Value, format: Format) -> Value {
    json!({
        "kind": "PartialObjectMetadata", "apiVersion": format.meta_api_version(), "metadata": object.at("metadata").clone(),
    })
}

/// Whether a table has its column definitions. In a watch, only the first event does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Columns {
    Included,
    Omitted,
}

/// Returns a table's JSON up to its rows: `{"kind":"Table",…,"rows":[`.
pub(crate) fn head(kind: &dyn Strategy, format: Format, list_metadata: &Value, definitions: Columns) -> String {
    let columns = if definitions == Columns::Included { columns(kind) } else { Value::Null };
    let version = format.meta_api_version();
    format!(
        "{{\"kind\":\"Table\",\"apiVersion\":\"{version}\",\"metadata\":{list_metadata},\"columnDefinitions\":{columns},\"rows\":["
    )
}
