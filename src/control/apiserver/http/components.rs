//! The `componentstatuses` resource: health of the control plane's components. Upstream prefers `/readyz`, but users
//! and scripts still run `kubectl get cs`.
//!
//! Mirrors Kubernetes' `pkg/registry/core/componentstatus/rest.go`.

use super::handler::{Handler, RequestContext};
use super::negotiate::{self, Format, Shape};
use super::response::{self, HttpResponse};
use super::table;
use raftsman_apimachinery::status::Status;
use raftsman_resources::kind::Column;
use serde_json::{Value, json};

pub(crate) const PLURAL: &str = "componentstatuses";

const fn column(name: &'static str, format: &'static str, description: &'static str) -> Column {
    Column { name, kind: "string", format, priority: 0, description }
}

const COLUMNS: [Column; 4] = [
    column("Name", "name", "The control plane component."),
    column("Status", "", "Whether the component is healthy."),
    column("Message", "", "The result of the health check."),
    column("Error", "", "The error of the health check."),
];

/// A component's name and health.
type Component = (&'static str, Result<(), String>);

/// Lists all components, or gets the named one.
///
/// # Errors
/// 404, 406.
pub(super) fn components(handler: &Handler, name: &str, request: &RequestContext) -> Result<HttpResponse, Status> {
    let health = handler.api.store().health().borrow().clone();
    let store = if health.ready { Ok(()) } else { Err(health.reason) };
    // The scheduler and the controllers run on the leader.
    let leader_health = match handler.api.store().status().leader {
        Some(_) => store.clone(),
        None => Err("no leader is elected".to_owned()),
    };

    let all = [("controller-manager", leader_health.clone()), ("scheduler", leader_health), ("store", store)];
    let selected: Vec<Component> =
        all.into_iter().filter(|(component, _)| name.is_empty() || *component == name).collect();
    if selected.is_empty() {
        return Err(Status::not_found("", PLURAL, name));
    }

    let format = negotiate::format(&request.headers)?;
    let body = render(&selected, !name.is_empty(), format);
    let pretty = negotiate::is_pretty(&request.headers, &request.params);
    Ok(response::negotiated(200, format, pretty, body.to_string().into()))
}

fn render(selected: &[Component], is_single: bool, format: Format) -> Value {
    let mut objects: Vec<Value> = selected.iter().map(object).collect();
    if format.shape == Shape::Table {
        let columns: Vec<Value> = COLUMNS.iter().map(Column::definition).collect();
        let row = |(component, object): (&Component, &Value)| {
            let (status, error) =
                component.1.as_ref().map_or_else(|reason| ("Unhealthy", reason.as_str()), |_| ("Healthy", ""));
            let message = if error.is_empty() { "ok" } else { "" };
            json!({ "cells": [component.0, status, message, error], "object": table::metadata(object, format) })
        };
        let rows: Vec<Value> = selected.iter().zip(&objects).map(row).collect();
        return json!({
            "kind": "Table", "apiVersion": format.meta_api_version(), "metadata": {}, "columnDefinitions": columns, "rows": rows,
        });
    }

    let mut version = "v1";
    let mut kind = "ComponentStatusList";
    if format.shape == Shape::Metadata {
        objects = objects.iter().map(|object| table::metadata(object, format)).collect();
        version = format.meta_api_version();
        kind = "PartialObjectMetadataList";
    }

    match objects.pop() {
        Some(object) if is_single => object,
        last => {
            objects.extend(last);
            json!({ "kind": kind, "apiVersion": version, "metadata": {}, "items": objects })
        }
    }
}

fn object((name, health): &Component) -> Value {
    let condition = match health {
        Ok(()) => json!({ "type": "Healthy", "status": "True", "message": "ok" }),
        Err(error) => json!({ "type": "Healthy", "status": "False", "error": error }),
    };
    json!({ "kind": "ComponentStatus", "apiVersion": "v1", "metadata": { "name": name }, "conditions": [condition] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unhealthy_component_reports_its_error() {
        let all = [("scheduler", Ok(())), ("store", Err("no quorum".to_owned()))];
        let table = render(&all, false, Format { shape: Shape::Table, ..Format::default() });
        assert_eq!(table["rows"][0]["cells"], json!(["scheduler", "Healthy", "ok", ""]));
        assert_eq!(table["rows"][1]["cells"], json!(["store", "Unhealthy", "", "no quorum"]));

        let list = render(&all, false, Format { shape: Shape::Object, ..Format::default() });
        assert_eq!(
            (list["items"][1]["conditions"][0]["error"].as_str(), &list["items"][2]),
            (Some("no quorum"), &Value::Null)
        );

        assert_eq!(
            render(&all[..1], true, Format { shape: Shape::Object, ..Format::default() })["metadata"]["name"],
            "scheduler"
        );
        assert_eq!(
            render(&all[..1], true, Format { shape: Shape::Metadata, ..Format::default() })["kind"],
            "PartialObjectMetadata"
        );
    }
}
