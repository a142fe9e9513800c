//! Printer columns and cells shared by many kinds.
//!
//! Mirrors Kubernetes' `pkg/printers/internalversion/printers.go`.

use crate::kind::Column;
use raftsman_apimachinery::duration;
use raftsman_apimachinery::value::At;
use serde_json::Value;

/// Upstream's placeholder for an empty cell.
pub const NONE: &str = "<none>";

/// A text column, always shown.
pub const fn text(name: &'static str, description: &'static str) -> Column {
    Column { name, kind: "string", format: "", priority: 0, description }
}

/// A text column, shown with `-o wide`.
pub const fn wide(name: &'static str, description: &'static str) -> Column {
    Column { name, kind: "string", format: "", priority: 1, description }
}

pub const fn integer(name: &'static str, description: &'static str) -> Column {
    Column { name, kind: "integer", format: "", priority: 0, description }
}

pub const fn boolean(name: &'static str, description: &'static str) -> Column {
    Column { name, kind: "boolean", format: "", priority: 0, description }
}

pub const NAME: Column = Column {
    name: "Name",
    kind: "string",
    format: "name",
    priority: 0,
    description: "Name must be unique within a namespace. Is required when creating resources, although some resources may allow a client to request the generation of an appropriate name automatically. Name is primarily intended for creation idempotence and configuration definition. Cannot be updated. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names#names",
};

pub const AGE: Column = text(
    "Age",
    "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata",
);

/// Creation time, for kinds that define no columns of their own.
pub const CREATED: Column = Column { name: "Created At", kind: "date", ..AGE };

/// The cell of [`CREATED`].
pub fn created(object: &Value) -> Value {
    object.text("metadata.creationTimestamp").into()
}

pub fn name(object: &Value) -> Value {
    object.text("metadata.name").into()
}

pub fn age(object: &Value, now: &str) -> Value {
    duration::age(object.text("metadata.creationTimestamp"), now).into()
}

/// Returns `text`, or `<none>` if it is empty.
pub fn or_none(text: &str) -> Value {
    if text.is_empty() { NONE.into() } else { text.into() }
}

/// Formats a map as `a=b,c=d`, or `<none>` if it is empty.
pub fn pairs(map: &Value) -> Value {
    let listed: Vec<String> = map
        .as_object()
        .into_iter()
        .flatten()
        .map(|(key, value)| format!("{key}={}", value.as_str().unwrap_or("")))
        .collect();
    or_none(&listed.join(","))
}

/// The cells of the Containers and Images columns, each a comma-separated list.
pub struct ContainerCells {
    pub names: Value,
    pub images: Value,
}

/// The cells that describe the containers of a pod spec.
pub fn containers(spec: &Value) -> ContainerCells {
    let join = |field: &str| {
        let listed: Vec<&str> = spec.list("containers").iter().map(|container| container.text(field)).collect();
        Value::from(listed.join(","))
    };

    ContainerCells { names: join("name"), images: join("image") }
}
