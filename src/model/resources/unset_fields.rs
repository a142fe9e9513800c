//! Adds the keys that kube-apiserver always writes. Go omits a field only if it is tagged `omitempty` and is not a struct, so
//! clients that index JSON directly rely on keys such as `lastTimestamp: null` and `lastState: {}`.
//!
//! A `PodSpec` is left as it is. Controllers and nodes hash and compare it, so a key added by a newer master would start a rollout.

use crate::kind::Schema;
use raftsman_apimachinery::schema::{Definitions, Field, Shape};
use serde_json::{Map, Value};
use std::sync::LazyLock;

const POD_SPEC: &str = "io.k8s.api.core.v1.PodSpec";

/// How an unset list or pointer appears in an object.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// As null. An empty list is unset too, because upstream's storage format does not tell them apart.
    Served,
    /// Not at all, like after decoding. An empty list is unset.
    Compared,
    /// Not at all, but an empty list stays.
    Sent,
}

/// Adds every key that kube-apiserver writes for an unset field: the form in which objects are stored and served.
pub fn add_unset_fields(schema: Schema<'_>, object: &mut Value) {
    complete_object(schema, object, Form::Served);
}

/// Like [`add_unset_fields`], but without the nulls, which decoding drops: the form in which two objects are compared.
pub fn add_zero_values(schema: Schema<'_>, object: &mut Value) {
    complete_object(schema, object, Form::Compared);
}

/// Like [`add_zero_values`], but keeps empty lists: the manager that sends one owns it.
pub fn add_zero_values_as_sent(schema: Schema<'_>, object: &mut Value) {
    complete_object(schema, object, Form::Sent);
}

fn complete_object(schema: Schema<'_>, object: &mut Value, form: Form) {
    if let Schema::BuiltIn(shape) = schema {
        complete(shape, object, form);
    }
}

fn complete(shape: &Shape, value: &mut Value, form: Form) {
    match (shape, value) {
        (Shape::Struct(index), Value::Object(map)) => {
            let Some(definition) = Definitions::global().get(*index).filter(|definition| definition.name != POD_SPEC)
            else {
                return;
            };
            for field in definition.fields.as_slice().iter().filter(|field| field.always_written) {
                complete_field(field, map, form);
            }

            for (name, inner) in map.iter_mut().filter(|(_, inner)| inner.is_object() || inner.is_array()) {
                if let Some(field) = definition.fields.get(name) {
                    complete(&field.shape, inner, form);
                }
            }
        }
        (Shape::List(shape), Value::Array(items)) => items.iter_mut().for_each(|item| complete(shape, item, form)),
        (Shape::Map(shape), Value::Object(map)) if matches!(**shape, Shape::Struct(_)) => {
            map.values_mut().for_each(|inner| complete(shape, inner, form));
        }
        _ => {}
    }
}

fn complete_field(field: &Field, map: &mut Map<String, Value>, form: Form) {
    let is_unset = match map.get(field.name) {
        None | Some(Value::Null) => true,
        Some(Value::Array(items)) => items.is_empty() && form != Form::Sent && matches!(field.shape, Shape::List(_)),
        Some(_) => false,
    };
    if !is_unset {
        return;
    }

    let zero = zero_value(field);
    if form == Form::Served || !zero.is_null() {
        map.insert(field.name.to_owned(), zero.clone());
    } else {
        map.remove(field.name);
    }
}

/// The JSON that Go's encoder writes for the zero value of a field.
pub(crate) fn zero_value(field: &Field) -> &'static Value {
    static OBJECT: LazyLock<Value> = LazyLock::new(|| Value::Object(Map::new()));
    static TEXT: Value = Value::String(String::new());
    static QUANTITY: LazyLock<Value> = LazyLock::new(|| Value::from("0"));
    static NUMBER: LazyLock<Value> = LazyLock::new(|| Value::from(0));

    match field.shape {
        _ if !field.by_value => &Value::Null,
        Shape::Struct(_) => &OBJECT,
        Shape::Text => &TEXT,
        Shape::Quantity => &QUANTITY,
        Shape::Int32 | Shape::Int64 | Shape::Number | Shape::IntOrString => &NUMBER,
        Shape::Bool => &Value::Bool(false),
        Shape::Map(_) | Shape::List(_) | Shape::Bytes | Shape::Time | Shape::MicroTime | Shape::Any => &Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry;
    use serde_json::json;

    fn served(group: &str, version: &str, plural: &str, mut object: Value) -> Value {
        add_unset_fields(registry::by_resource(group, version, plural).unwrap().schema(), &mut object);
        object
    }

    #[test]
    fn unset_fields_are_written_as_go_writes_them() {
        let event = json!({
            "metadata": {}, "involvedObject": {}, "source": {}, "reportingComponent": "", "reportingInstance": "",
            "firstTimestamp": null, "lastTimestamp": null, "eventTime": null,
        });
        assert_eq!(served("", "v1", "events", json!({})), event);

        let status =
            json!({ "conditions": [{ "type": "Ready", "status": "True" }], "containerStatuses": [{ "name": "c" }] });
        let status = &served("", "v1", "pods", json!({ "status": status }))["status"];
        let condition = json!({ "type": "Ready", "status": "True", "lastProbeTime": null, "lastTransitionTime": null });
        assert_eq!(status["conditions"][0], condition);
        let container = json!({ "name": "c", "state": {}, "lastState": {}, "ready": false, "restartCount": 0, "image": "", "imageID": "" });
        assert_eq!(status["containerStatuses"][0], container);

        let autoscaler = served("autoscaling", "v2", "horizontalpodautoscalers", json!({}));
        assert_eq!(autoscaler["status"], json!({ "currentMetrics": null, "desiredReplicas": 0 }));
    }

    #[test]
    fn an_empty_list_is_written_as_null() {
        let role = served("rbac.authorization.k8s.io", "v1", "roles", json!({ "rules": [] }));
        assert_eq!(role, json!({ "metadata": {}, "rules": null }));
    }

    #[test]
    fn a_pod_template_does_not_change() {
        let volumes =
            json!([{ "name": "v", "ephemeral": { "volumeClaimTemplate": {} } }, { "name": "w", "projected": {} }]);
        let template =
            json!({ "metadata": { "labels": { "a": "b" } }, "spec": { "containers": [{}], "volumes": volumes } });
        for plural in ["deployments", "replicasets", "statefulsets", "daemonsets"] {
            let object = served("apps", "v1", plural, json!({ "spec": { "template": template } }));
            assert_eq!(object["spec"]["template"], template, "{plural}");
        }
    }

    /// Otherwise an object that is read and written back would count as changed.
    #[test]
    fn decoding_the_served_form_gives_the_compared_form() {
        for kind in registry::all() {
            let mut compared = kind.decode(json!({})).unwrap().object;
            let mut served = compared.clone();
            add_zero_values(kind.schema(), &mut compared);
            add_unset_fields(kind.schema(), &mut served);
            let mut decoded = kind.decode(served).unwrap().object;
            add_zero_values(kind.schema(), &mut decoded);
            assert_eq!(decoded, compared, "{}", kind.info().kind);
        }
    }
}
