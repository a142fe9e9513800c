//! A pod on its node. Thousands of bindings a second change little of each pod: the rest of its spec stays the text that it is.

use super::bind::Binding;
use super::encode::body;
use super::plan::Draft;
use raftsman_api::meta;
use raftsman_api::status::Status;
use raftsman_api::value::{At, ensure, remove, set};
use raftsman_state::{Body, Meta, Object};
use serde::Deserialize;
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A stored pod, its spec in parts.
#[derive(Deserialize)]
struct Stored<'a> {
    metadata: Value,
    #[serde(borrow, default)]
    spec: BTreeMap<String, &'a RawValue>,
    #[serde(default)]
    status: Value,
}

/// The parts of a spec that a binding looks at.
const READ: [&str; 2] = ["nodeName", "schedulingGates"];

/// The pod as it is with its node.
///
/// # Errors
/// 409 when it cannot have one, 500 when the store holds what is no pod.
pub(super) fn draft(pod: &Object, binding: &Binding, now: &str) -> Result<Draft, Status> {
    let name = pod.key.name();
    let broken = |error: serde_json::Error| Status::internal(format!("the stored {} cannot be read: {error}", pod.key));
    let node = to_raw_value(&binding.node).map_err(broken)?;
    let Stored { metadata, mut spec, status } = serde_json::from_slice(&pod.json).map_err(broken)?;
    let read = READ.iter().filter_map(|part| Some((*part, spec.get(*part)?)));
    let read: Map<String, Value> = read
        .map(|(part, text)| Ok((part.to_owned(), serde_json::from_str(text.get())?)))
        .collect::<Result<_, serde_json::Error>>()
        .map_err(broken)?;
    let mut placed = json!({ "kind": "Pod", "apiVersion": "v1", "metadata": metadata, "spec": read, "status": status });
    place(&mut placed, binding, now).map_err(|why| Status::conflict("", "pods/binding", name, &why))?;
    remove(&mut placed, "spec");
    let meta = placed_meta(&pod.meta, &placed, binding);
    spec.insert("nodeName".to_owned(), &node);
    Ok(Draft { key: pod.key.clone(), meta: Arc::new(meta), body: with_spec(&placed, &spec).map_err(broken)? })
}

/// The pod on its node, or why it cannot be.
fn place(pod: &mut Value, binding: &Binding, now: &str) -> Result<(), String> {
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
    let placed = json!({ "type": "PodScheduled", "status": "True", "lastProbeTime": null, "lastTransitionTime": now });
    let conditions = raftsman_api::conditions::with(pod, [placed]);
    set(pod, "status.conditions", conditions);
    remove(pod, "status.nominatedNodeName");
    Ok(())
}

/// What is known of the pod without decoding it: all that a binding changes of that.
fn placed_meta(before: &Meta, placed: &Value, binding: &Binding) -> Meta {
    let node: Arc<str> = binding.node.as_str().into();
    let mut meta = before.clone();
    for (path, value) in &mut meta.fields {
        match &**path {
            "spec.nodeName" => *value = node.clone(),
            "status.nominatedNodeName" => *value = "".into(),
            _ => {}
        }
    }
    meta.index.insert(0, ("pod-node".into(), node));
    if !binding.labels.is_empty() {
        meta.labels = meta::labels(placed).into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    }
    meta
}

/// The JSON of an object whose spec is there in parts.
fn with_spec(object: &Value, spec: &BTreeMap<String, &RawValue>) -> Result<Body, serde_json::Error> {
    let Body { json, at } = body(object)?;
    let mut out = Vec::with_capacity(json.len() + 4096);
    out.extend_from_slice(json.strip_suffix(b"}").unwrap_or(&json));
    out.extend_from_slice(b",\"spec\":");
    serde_json::to_writer(&mut out, spec)?;
    out.push(b'}');
    Ok(Body { json: out.into(), at })
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::super::encode::extract;
    use super::super::fixture::target;
    use super::*;
    use serde_json::from_slice;

    fn stored(pod: &Value) -> Object {
        let pods = target("pods", "p");
        Object::new(pods.key(), Arc::new(extract(&*pods.kind, pod)), &body(pod).unwrap(), 7)
    }

    fn free() -> Value {
        json!({
            "kind": "Pod", "apiVersion": "v1",
            "metadata": { "name": "p", "namespace": "default", "uid": "u", "generation": 1, "labels": { "a": "b" } },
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
            let draft = draft(&stored(&free()), &binding, "2026-01-01T00:00:00Z").unwrap();
            let object = Object::new(draft.key.clone(), draft.meta.clone(), &draft.body, 8);
            let pod: Value = from_slice(&object.json).unwrap();
            let mut expected = free();
            set(&mut expected, "metadata.resourceVersion", "8");
            set(&mut expected, "spec.nodeName", "n1");
            set(&mut expected, "status.conditions", pod.at("status.conditions").clone());
            remove(&mut expected, "status.nominatedNodeName");
            if !binding.labels.is_empty() {
                set(&mut expected, "metadata.labels.zone", "z");
                set(&mut expected, "metadata.annotations", json!({ "zone": "z" }));
            }
            assert_eq!(pod, expected);
            let told: Vec<&str> = pod.list("status.conditions").iter().map(|one| one.text("status")).collect();
            assert_eq!(told, ["True", "True"]);
            assert!(meta::condition_is_true(&pod, "PodScheduled"));
            assert_eq!(*object.meta, extract(&*target("pods", "p").kind, &pod), "as if it were read anew");
        }
    }

    #[test]
    fn only_a_free_living_ungated_pod_gets_a_node() {
        for (path, value, why) in [
            ("spec.nodeName", json!("n2"), "already assigned to node \"n2\""),
            ("metadata.deletionTimestamp", json!("2026-01-01T00:00:00Z"), "is being deleted"),
            ("spec.schedulingGates", json!([{ "name": "g" }]), "non-empty .spec.schedulingGates"),
        ] {
            let mut pod = free();
            set(&mut pod, path, value);
            let refusal = draft(&stored(&pod), &Binding::to("n1"), "").unwrap_err();
            assert!(refusal.code == 409 && refusal.message.contains(why), "{}", refusal.message);
        }
    }
}
