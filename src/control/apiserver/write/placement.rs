//! The fast path of binding a pod. There can be thousands of bindings per second and each changes little, so the
//! managed fields and the rest of the spec stay raw JSON.

use super::bind::Binding;
use super::encode::body;
use super::plan::Draft;
use raftsman_apimachinery::meta;
use raftsman_apimachinery::status::Status;
use raftsman_apimachinery::value::{At, ensure, remove, set};
use raftsman_state::{Body, Meta, Object};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

type RawFields<'a> = BTreeMap<String, &'a RawValue>;

/// A stored pod whose metadata and spec fields are left unparsed.
#[derive(Deserialize)]
struct RawPod<'a> {
    #[serde(borrow)]
    metadata: RawFields<'a>,
    #[serde(borrow, default)]
    spec: RawFields<'a>,
    #[serde(default)]
    status: Value,
}

/// About what a binding adds to a pod: a node name and a condition.
const BINDING_BYTES: usize = 256;

/// The spec fields that a binding reads.
const PARSED_SPEC_FIELDS: [&str; 2] = ["nodeName", "schedulingGates"];

/// Returns the pod with the binding applied.
///
/// # Errors
///
/// 409 if it cannot be bound, 500 if the stored object is not a valid pod.
pub(super) fn draft(pod: &Object, binding: &Binding, now: &str) -> Result<Draft, Status> {
    let name = pod.key.name();
    let decode_error =
        |error: serde_json::Error| Status::internal(format!("the stored {} cannot be read: {error}", pod.key));
    let node = to_raw_value(&binding.node).map_err(decode_error)?;

    let json = pod.json();
    let RawPod { mut metadata, mut spec, status } = serde_json::from_slice(&json).map_err(decode_error)?;
    let managed_fields = metadata.remove("managedFields");

    let mut bound = json!({ "kind": "Pod", "apiVersion": "v1" });
    set(&mut bound, "metadata", parse_fields(&metadata, |_| true).map_err(decode_error)?);
    set(&mut bound, "spec", parse_fields(&spec, |name| PARSED_SPEC_FIELDS.contains(&name)).map_err(decode_error)?);
    set(&mut bound, "status", status);

    assign_node(&mut bound, binding, now).map_err(|message| Status::conflict("", "pods/binding", name, &message))?;
    remove(&mut bound, "spec");
    let meta = bound_meta(&pod.meta, &bound, binding);

    spec.insert("nodeName".to_owned(), &node);
    let body = with_raw_fields(&bound, managed_fields, &spec, json.len()).map_err(decode_error)?;
    Ok(Draft { key: pod.key.clone(), meta: Arc::new(meta), body })
}

fn parse_fields(fields: &RawFields<'_>, is_wanted: fn(&str) -> bool) -> Result<Map<String, Value>, serde_json::Error> {
    let mut parsed = Map::new();
    for (name, text) in fields.iter().filter(|(name, _)| is_wanted(name)) {
        parsed.insert(name.clone(), serde_json::from_str(text.get())?);
    }
    Ok(parsed)
}

/// Checks that the pod can be bound, and updates its metadata and status.
fn assign_node(pod: &mut Value, binding: &Binding, now: &str) -> Result<(), String> {
    let name = meta::name(pod);
    if meta::is_deleting(pod) {
        return Err(format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    match pod.text("spec.nodeName") {
        "" => {}
        node => return Err(format!("pod {name} is already assigned to node {node:?}")),
    }
    if !pod.list("spec.schedulingGates").is_empty() {
        return Err(format!("pod {name} has non-empty .spec.schedulingGates"));
    }

    for (path, added) in [("metadata.annotations", &binding.annotations), ("metadata.labels", &binding.labels)] {
        if !added.is_empty()
            && let Some(map) = ensure(pod, path)
        {
            map.extend(added.clone());
        }
    }

    let scheduled =
        json!({ "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": now });
    let conditions = raftsman_apimachinery::conditions::with(pod, [scheduled]);
    set(pod, "status.conditions", conditions);
    remove(pod, "status.nominatedNodeName");

    Ok(())
}

/// Updates the pod's extracted metadata with everything that a binding changes.
fn bound_meta(before: &Meta, bound: &Value, binding: &Binding) -> Meta {
    let node: Arc<str> = binding.node.as_str().into();
    let mut meta = before.clone();

    let fields = before.fields.iter().map(|(path, value)| match path {
        "spec.nodeName" => (path, &*node),
        "status.nominatedNodeName" => (path, ""),
        _ => (path, value),
    });
    meta.fields = fields.collect();
    meta.index.insert(0, ("pod-node".into(), node));
    if !binding.labels.is_empty() {
        meta.labels = meta::labels(bound).into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    }

    meta
}

/// Serializes an object together with its raw fields. `size` is that of the pod before the binding.
fn with_raw_fields(
    object: &Value,
    managed_fields: Option<&RawValue>,
    spec: &RawFields<'_>,
    size: usize,
) -> Result<Body, serde_json::Error> {
    let Body { json, at } = body(object)?;
    let members = json.strip_suffix(b"}").unwrap_or(&json);
    // The closing quote of the revision is a known position within `metadata`.
    let split = at.and_then(|at| members.split_at_checked(at as usize + 1));
    let (head, tail) = split.ok_or_else(|| serde_json::Error::custom("it has no place for a revision"))?;

    let mut out = Vec::with_capacity(size + BINDING_BYTES);
    out.extend_from_slice(head);
    if let Some(managed_fields) = managed_fields {
        out.extend_from_slice(b",\"managedFields\":");
        out.extend_from_slice(managed_fields.get().as_bytes());
    }
    out.extend_from_slice(tail);
    out.extend_from_slice(b",\"spec\":");
    serde_json::to_writer(&mut out, spec)?;
    out.push(b'}');

    Ok(Body { json: out.into(), at })
}

#[cfg(test)]
mod tests {
    use super::super::encode::extract_meta;
    use super::super::fixture::target;
    use super::*;
    use serde_json::from_slice;

    fn stored(pod: &Value) -> Object {
        let pods = target("pods", "p");
        Object::new(pods.key(), Arc::new(extract_meta(&*pods.kind, pod)), &body(pod).unwrap(), 7)
    }

    fn pending_pod() -> Value {
        json!({
            "kind": "Pod", "apiVersion": "v1",
            "metadata": {
                "name": "p", "namespace": "default", "uid": "u", "generation": 1, "labels": { "a": "b" },
                "managedFields": [{ "manager": "m", "fieldsV1": { "f:spec": { "k:{\"name\":\"c\"}": {} } } }],
            },
            "spec": {
                "containers": [{ "name": "c", "image": "i\u{1}\"é", "args": ["\"spec\":{"] }],
                "volumes": [{ "name": "v", "persistentVolumeClaim": { "claimName": "data" } }],
            },
            "status": {
                "phase": "Pending", "nominatedNodeName": "n2",
                "conditions": [{ "type": "PodScheduled", "status": "False" }, { "type": "Other", "status": "True" }],
            },
        })
    }

    #[test]
    fn a_binding_changes_where_the_pod_runs_and_nothing_else() {
        let labels = json!({ "zone": "z" }).as_object().unwrap().clone();
        for binding in [Binding::to("n1"), Binding { annotations: labels.clone(), labels, ..Binding::to("n1") }] {
            let draft = draft(&stored(&pending_pod()), &binding, "2026-01-01T00:00:00Z").unwrap();
            let object = Object::new(draft.key.clone(), draft.meta.clone(), &draft.body, 8);
            let pod: Value = from_slice(&object.json()).unwrap();

            let mut expected = pending_pod();
            set(&mut expected, "metadata.resourceVersion", "8");
            set(&mut expected, "spec.nodeName", "n1");
            set(&mut expected, "status.conditions", pod.at("status.conditions").clone());
            remove(&mut expected, "status.nominatedNodeName");
            if !binding.labels.is_empty() {
                set(&mut expected, "metadata.labels.zone", "z");
                set(&mut expected, "metadata.annotations", json!({ "zone": "z" }));
            }
            assert_eq!(pod, expected);

            let statuses: Vec<&str> =
                pod.list("status.conditions").iter().map(|condition| condition.text("status")).collect();
            assert_eq!(statuses, ["True", "True"]);
            assert!(meta::condition_is_true(&pod, "PodScheduled"));
            assert_eq!(
                *object.meta,
                extract_meta(&*target("pods", "p").kind, &pod),
                "metadata must match a fresh extraction"
            );
        }
    }

    #[test]
    fn rejects_bound_terminating_and_gated_pods() {
        for (path, value, message) in [
            ("spec.nodeName", json!("n2"), "already assigned to node \"n2\""),
            ("metadata.deletionTimestamp", json!("2026-01-01T00:00:00Z"), "is being deleted"),
            ("spec.schedulingGates", json!([{ "name": "g" }]), "non-empty .spec.schedulingGates"),
        ] {
            let mut pod = pending_pod();
            set(&mut pod, path, value);
            let error = draft(&stored(&pod), &Binding::to("n1"), "").unwrap_err();
            assert!(error.code == 409 && error.message.contains(message), "{}", error.message);
        }
    }
}
