//! `componentstatuses`: how the parts of the control plane are. Upstream would rather be asked for `/readyz`, but people and their scripts
//! still say `kubectl get cs`.

use super::answer::{self, Answer};
use super::front::{Asked, Front};
use super::negotiate::{self, Format, Shape};
use super::table;
use raftsman_api::kind::Column;
use raftsman_api::status::Status;
use serde_json::{Value, json};

/// As paths name it.
pub(super) const PLURAL: &str = "componentstatuses";

const fn column(name: &'static str, format: &'static str, description: &'static str) -> Column {
    Column { name, kind: "string", format, priority: 0, description }
}

const COLUMNS: [Column; 4] = [
    column("Name", "name", "The part of the control plane."),
    column("Status", "", "Whether it does its work."),
    column("Message", "", "What it says."),
    column("Error", "", "What is wrong."),
];

/// A part of the control plane, and what is wrong with it.
type Component = (&'static str, Result<(), String>);

/// All of them, or the one that has this name.
///
/// # Errors
/// 404, 406.
pub(super) fn components(front: &Front, name: &str, asked: &Asked) -> Result<Answer, Status> {
    let health = front.api.store.health().borrow().clone();
    let store = if health.ready { Ok(()) } else { Err(health.reason) };
    // The master that leads schedules and controls.
    let leads = match front.api.store.status().leader {
        Some(_) => store.clone(),
        None => Err("no master leads".to_owned()),
    };
    let all = [("controller-manager", leads.clone()), ("scheduler", leads), ("store", store)];
    let chosen: Vec<Component> = all.into_iter().filter(|(own, _)| name.is_empty() || *own == name).collect();
    if chosen.is_empty() {
        return Err(Status::not_found("", PLURAL, name));
    }
    let format = negotiate::format(&asked.headers)?;
    let answer = shaped(&chosen, !name.is_empty(), format);
    Ok(answer::text(200, format, asked.params.flag("pretty")?.unwrap_or(false), answer.to_string().into()))
}

fn shaped(chosen: &[Component], one: bool, format: Format) -> Value {
    let mut objects: Vec<Value> = chosen.iter().map(object).collect();
    if format.shape == Shape::Table {
        let columns: Vec<Value> = COLUMNS.iter().map(Column::definition).collect();
        let row = |(component, object): (&Component, &Value)| {
            let (status, error) =
                component.1.as_ref().map_or_else(|why| ("Unhealthy", why.as_str()), |_| ("Healthy", ""));
            let message = if error.is_empty() { "ok" } else { "" };
            json!({ "cells": [component.0, status, message, error], "object": table::metadata(object, format) })
        };
        let rows: Vec<Value> = chosen.iter().zip(&objects).map(row).collect();
        return json!({
            "kind": "Table", "apiVersion": format.meta(), "metadata": {}, "columnDefinitions": columns, "rows": rows,
        });
    }
    let (mut version, mut kind) = ("v1", "ComponentStatusList");
    if format.shape == Shape::Metadata {
        objects = objects.iter().map(|object| table::metadata(object, format)).collect();
        (version, kind) = (format.meta(), "PartialObjectMetadataList");
    }
    match objects.pop() {
        Some(object) if one => object,
        last => {
            objects.extend(last);
            json!({ "kind": kind, "apiVersion": version, "metadata": {}, "items": objects })
        }
    }
}

fn object((name, verdict): &Component) -> Value {
    let condition = match verdict {
        Ok(()) => json!({ "type": "Healthy", "status": "True", "message": "ok" }),
        Err(why) => json!({ "type": "Healthy", "status": "False", "error": why }),
    };
    json!({ "kind": "ComponentStatus", "apiVersion": "v1", "metadata": { "name": name }, "conditions": [condition] })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_part_that_fails_says_why() {
        let all = [("scheduler", Ok(())), ("store", Err("no quorum".to_owned()))];
        let table = shaped(&all, false, Format { shape: Shape::Table, ..Format::default() });
        assert_eq!(table["rows"][0]["cells"], json!(["scheduler", "Healthy", "ok", ""]));
        assert_eq!(table["rows"][1]["cells"], json!(["store", "Unhealthy", "", "no quorum"]));
        let list = shaped(&all, false, Format { shape: Shape::Object, ..Format::default() });
        assert_eq!(
            (list["items"][1]["conditions"][0]["error"].as_str(), &list["items"][2]),
            (Some("no quorum"), &Value::Null)
        );
        assert_eq!(
            shaped(&all[..1], true, Format { shape: Shape::Object, ..Format::default() })["metadata"]["name"],
            "scheduler"
        );
        assert_eq!(
            shaped(&all[..1], true, Format { shape: Shape::Metadata, ..Format::default() })["kind"],
            "PartialObjectMetadata"
        );
    }
}
