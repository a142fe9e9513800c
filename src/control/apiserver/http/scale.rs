//! Responses of the `scale` subresource.

use super::negotiate::Shape;
use super::render::RenderOptions;
use super::response::{self, HttpResponse};
use super::table;
use crate::write::{Target, scale_of, served_json};
use raftsman_apimachinery::duration;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::At as _;
use raftsman_resources::kind::Column;
use raftsman_state::Object;
use serde_json::{Value, json};

const fn column(name: &'static str, kind: &'static str, description: &'static str) -> Column {
    Column { name, kind, format: "", priority: 0, description }
}

const COLUMNS: [Column; 4] = [
    column("Name", "string", "The name of the scaled object."),
    column("Desired", "integer", "The desired number of replicas."),
    column("Available", "integer", "The observed number of replicas."),
    column("Age", "string", "The time since the object was created."),
];

/// The Scale of an object, in the requested shape.
///
/// # Errors
/// The object cannot be decoded.
pub(super) fn respond(
    code: u16,
    target: &Target,
    object: &Object,
    rendering: RenderOptions,
) -> Result<HttpResponse, Status> {
    let scale = scale_of(&*target.kind, &served_json(target, object)?);
    let body = match rendering.format.shape {
        Shape::Object => scale,
        Shape::Metadata => table::metadata(&scale, rendering.format),
        Shape::Table => as_table(scale, rendering),
    };

    Ok(response::negotiated(code, rendering.format, rendering.pretty, body.to_string().into()))
}

fn as_table(scale: Value, rendering: RenderOptions) -> Value {
    let age = duration::age(scale.text("metadata.creationTimestamp"), &rendering.now());
    let cells = json!([scale.text("metadata.name"), scale.int("spec.replicas"), scale.int("status.replicas"), age]);
    let metadata = json!({ "resourceVersion": scale.text("metadata.resourceVersion") });
    let columns: Vec<Value> = COLUMNS.iter().map(Column::definition).collect();

    json!({
        "kind": "Table",
        "apiVersion": rendering.format.meta_api_version(),
        "metadata": metadata,
        "columnDefinitions": columns,
        "rows": [{ "cells": cells, "object": table::included(scale, rendering) }],
    })
}
