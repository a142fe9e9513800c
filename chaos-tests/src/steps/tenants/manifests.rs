//! Small objects that several steps use. They have no names: `User::create` adds those.

use crate::steps::BUSYBOX;
use serde_json::{Value, json};

pub const INGRESSES: &str = "ingresses.networking.k8s.io";
pub const WEB_PORT: u16 = 8080;
/// What a [`web_pod`] serves.
pub const PAGE: &str = "quiet\n";

/// A pod whose only container runs a shell script.
pub fn script_pod(app: &str, script: &str, limits: &Value) -> Value {
    let container = json!({
        "name": "main", "image": BUSYBOX, "command": ["sh", "-c", script], "resources": { "limits": limits },
    });

    json!({
        "metadata": { "labels": { "app": app } },
        "spec": { "containers": [container], "terminationGracePeriodSeconds": 0 },
    })
}

pub fn web_pod(app: &str) -> Value {
    let script = format!("echo started {app}; printf '{PAGE}' >/tmp/index.html; exec httpd -f -p {WEB_PORT} -h /tmp");

    script_pod(app, &script, &json!({}))
}

pub fn main_container(pod: &mut Value) -> &mut Value {
    &mut pod["spec"]["containers"][0]
}

/// A copy of the pod's main container that runs another script.
pub fn init_container(pod: &Value, name: &str, script: &str) -> Value {
    let mut container = pod["spec"]["containers"][0].clone();
    container["name"] = json!(name);
    container["command"] = json!(["sh", "-c", script]);
    container
}

/// A Deployment, or another controller with the same fields, that selects the pod's labels.
pub fn workload(pod: &Value) -> Value {
    json!({ "spec": { "selector": { "matchLabels": pod["metadata"]["labels"] }, "template": pod } })
}

/// An Ingress that sends these paths to one Service.
pub fn ingress(host: &str, paths: &[impl AsRef<str>], service: &str) -> Value {
    let backend = json!({ "service": { "name": service, "port": { "number": WEB_PORT } } });
    let paths: Vec<Value> = paths
        .iter()
        .map(|path| json!({ "path": path.as_ref(), "pathType": "ImplementationSpecific", "backend": backend }))
        .collect();

    json!({ "spec": { "rules": [{ "host": host, "http": { "paths": paths } }] } })
}

/// A claim without a class gets the default one.
pub fn claim(class: Option<&str>, size: &str) -> Value {
    let mut spec = json!({ "accessModes": ["ReadWriteOnce"], "resources": { "requests": { "storage": size } } });
    if let Some(class) = class {
        spec["storageClassName"] = json!(class);
    }

    json!({ "spec": spec })
}

pub fn annotated(mut object: Value, annotations: Value) -> Value {
    object["metadata"]["annotations"] = annotations;
    object
}

pub fn labeled(mut object: Value, labels: Value) -> Value {
    object["metadata"]["labels"] = labels;
    object
}
