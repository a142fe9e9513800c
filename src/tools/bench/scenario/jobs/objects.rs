//! The objects that several jobs use, and their paths.

use crate::cluster::PAUSE_IMAGE;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use raftsman_apimachinery::plural::guess_plural;
use serde_json::{Map, Value, json};
use std::fmt::Display;

pub(super) const NAMESPACE: &str = "default";
pub(super) const PODS: &str = "/api/v1/namespaces/default/pods";
/// Marks the objects to remove after a job.
pub(super) const JOB_LABEL: &str = "bench-job";

const WIDGET_GROUP: &str = "widgets.bench.example";

/// The kinds without a namespace that jobs use.
const CLUSTER_KINDS: [&str; 8] = [
    "ClusterRole",
    "ClusterRoleBinding",
    "CustomResourceDefinition",
    "MutatingWebhookConfiguration",
    "Namespace",
    "PersistentVolume",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionPolicyBinding",
];

/// Adds a type and metadata to `fields`. The label `app` has the object's name.
pub(super) fn object(api_version: &str, kind: &str, name: impl Display, mut fields: Value) -> Value {
    let name = name.to_string();

    fields["apiVersion"] = api_version.into();
    fields["kind"] = kind.into();
    fields["metadata"] = json!({ "name": name, "labels": { JOB_LABEL: "true", "app": name } });
    fields
}

pub(super) fn name_of(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

pub(super) fn collection_of(object: &Value) -> String {
    let api_version = object["apiVersion"].as_str().unwrap_or_default();
    let kind = object["kind"].as_str().unwrap_or_default();
    let root = if api_version.contains('/') { "apis" } else { "api" };

    let resource = guess_plural(kind);

    if CLUSTER_KINDS.contains(&kind) {
        return format!("/{root}/{api_version}/{resource}");
    }
    let namespace = object["metadata"]["namespace"].as_str().unwrap_or(NAMESPACE);
    format!("/{root}/{api_version}/namespaces/{namespace}/{resource}")
}

pub(super) fn path_of(object: &Value) -> String {
    format!("{}/{}", collection_of(object), name_of(object))
}

/// The length of a JSON array; 0 for anything else.
pub(super) fn length(list: &Value) -> usize {
    list.as_array().map_or(0, Vec::len)
}

pub(super) fn has_condition(object: &Value, name: &str) -> bool {
    let mut conditions = object["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|condition| condition["type"] == name && condition["status"] == "True")
}

/// Whether all pods of a Deployment or StatefulSet are current and available.
pub(super) fn is_rolled_out(workload: &Value) -> bool {
    let status = &workload["status"];
    let desired = workload["spec"]["replicas"].as_u64();
    let counts = ["replicas", "updatedReplicas", "availableReplicas"].map(|field| status[field].as_u64().or(Some(0)));

    status["observedGeneration"] == workload["metadata"]["generation"] && counts == [desired; 3]
}

pub(super) fn config_map(name: impl Display, value: impl Display) -> Value {
    object("v1", "ConfigMap", name, json!({ "data": { "value": value.to_string() } }))
}

/// A Secret with `bytes` of data that hardly compresses.
pub(super) fn secret(number: usize, bytes: usize) -> Value {
    let data = STANDARD.encode(crate::load::value(bytes, number as u64));
    object("v1", "Secret", format!("secret-{number}"), json!({ "data": { "value": data } }))
}

/// A Service for the pods of the application `app`.
pub(super) fn service(name: impl Display, app: &str) -> Value {
    let spec = json!({ "selector": { "app": app }, "ports": [{ "name": "http", "port": 80, "targetPort": 8080 }] });
    object("v1", "Service", name, json!({ "spec": spec }))
}

fn pod_spec() -> Value {
    let container = json!({
        "name": "main",
        "image": PAUSE_IMAGE,
        "ports": [{ "name": "http", "containerPort": 8080 }],
        "env": [{ "name": "REVISION", "value": "initial" }],
        "resources": { "requests": { "cpu": "10m", "memory": "16Mi" } },
    });
    json!({ "containers": [container], "terminationGracePeriodSeconds": 1 })
}

pub(super) fn pod(name: impl Display) -> Value {
    object("v1", "Pod", name, json!({ "spec": pod_spec() }))
}

/// A pod that no scheduler handles, for jobs that need only the object.
pub(super) fn pending_pod(number: usize) -> Value {
    let mut pod = pod(format!("pod-{number}"));
    pod["spec"]["schedulerName"] = "nobody".into();
    pod
}

pub(super) fn deployment(name: impl Display, replicas: usize) -> Value {
    let labels = json!({ "app": name.to_string() });
    let spec = json!({
        "replicas": replicas,
        "revisionHistoryLimit": 2,
        "selector": { "matchLabels": labels },
        "template": { "metadata": { "labels": labels }, "spec": pod_spec() },
    });
    object("apps/v1", "Deployment", name, json!({ "spec": spec }))
}

/// A Deployment without pods, whose container has `count` variables. The first one has the value `revision`.
pub(super) fn deployment_with_variables(count: usize, revision: impl Display) -> Value {
    let mut variables: Vec<Value> =
        (0..count).map(|number| json!({ "name": format!("SETTING_{number}"), "value": "on" })).collect();
    if let Some(first) = variables.first_mut() {
        first["value"] = revision.to_string().into();
    }

    let mut deployment = deployment("web", 0);
    // Otherwise each change would also create a ReplicaSet.
    deployment["spec"]["paused"] = true.into();
    deployment["spec"]["template"]["spec"]["containers"][0]["env"] = variables.into();
    deployment
}

/// The value of the first variable in a workload's template.
pub(super) fn first_variable(workload: &Value) -> &str {
    workload["spec"]["template"]["spec"]["containers"][0]["env"][0]["value"].as_str().unwrap_or_default()
}

/// The manifest of `count` applications, each a ConfigMap, a Service and a Deployment without pods. `revision` is the
/// value in each ConfigMap, and an annotation of each Deployment.
pub(super) fn applications(count: usize, revision: impl Display) -> String {
    let application = |number| {
        let name = format!("app-{number}");
        let mut deployment = deployment(&name, 0);
        deployment["metadata"]["annotations"] = json!({ "revision": revision.to_string() });

        [config_map(&name, &revision), service(&name, &name), deployment]
    };

    (0..count).flat_map(application).map(|object| format!("---\n{object}\n")).collect()
}

/// A CRD of the kind `kind`, with one version and a status subresource.
fn crd(group: &str, kind: &str, spec: Value) -> Value {
    let plural = guess_plural(kind);
    let status = json!({ "type": "object", "x-kubernetes-preserve-unknown-fields": true });
    let version = json!({
        "name": "v1",
        "served": true,
        "storage": true,
        "subresources": { "status": {} },
        "schema": { "openAPIV3Schema": { "type": "object", "properties": { "spec": spec, "status": status } } },
    });

    let names = json!({ "plural": plural, "kind": kind });
    let spec = json!({ "group": group, "scope": "Namespaced", "names": names, "versions": [version] });
    object("apiextensions.k8s.io/v1", "CustomResourceDefinition", format!("{plural}.{group}"), json!({ "spec": spec }))
}

/// A CRD like those of operators. Each of its `sections` takes about 650 bytes.
pub(super) fn operator_crd(group: &str, kind: &str, sections: usize) -> Value {
    let field = json!({ "type": "string", "maxLength": 63, "description": "One setting of this resource. ".repeat(3) });
    let section = json!({ "type": "object", "properties": { "a": field, "b": field, "c": field, "d": field } });
    let properties: Map<String, Value> = (0..sections).map(|number| (format!("s{number}"), section.clone())).collect();

    crd(group, kind, json!({ "type": "object", "properties": properties }))
}

/// The CRD that every testbed has. It has a default and a validation rule, and `spec.data` takes any object.
pub(super) fn widget_crd() -> Value {
    let spec = json!({
        "type": "object",
        "required": ["replicas"],
        "x-kubernetes-validations": [{ "rule": "self.replicas <= self.maxReplicas" }],
        "properties": {
            "replicas": { "type": "integer", "minimum": 0 },
            "maxReplicas": { "type": "integer", "default": 10 },
            "data": { "type": "object", "x-kubernetes-preserve-unknown-fields": true },
        },
    });
    crd(WIDGET_GROUP, "Widget", spec)
}

pub(super) fn widget(name: impl Display, data: Value) -> Value {
    let mut widget = object(&format!("{WIDGET_GROUP}/v1"), "Widget", name, json!({ "spec": { "replicas": 3 } }));
    widget["spec"]["data"] = data;
    widget
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_follow_from_the_kind() {
        let path = |api_version, kind| path_of(&object(api_version, kind, "a", json!({})));

        assert_eq!(path("v1", "Namespace"), "/api/v1/namespaces/a");
        assert_eq!(path("g/v1", "Ingress"), "/apis/g/v1/namespaces/default/ingresses/a");
        assert_eq!(path("g/v1", "ValidatingAdmissionPolicy"), "/apis/g/v1/validatingadmissionpolicies/a");
    }
}
