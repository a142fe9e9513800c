//! Paths: every resource and its parts, with the operations that are served.

use super::operations::{About, capitalized};
use crate::kind::{KindInfo, Schema, Strategy, Subresource};
use serde_json::{Map, Value, json};

fn segment(name: &str, description: &str) -> Value {
    json!({
        "name": name, "in": "path", "required": true, "description": description,
        "schema": { "type": "string", "uniqueItems": true },
    })
}

fn item(segments: &[Value], operations: Vec<(&str, Value)>) -> Value {
    let mut item: Map<String, Value> =
        operations.into_iter().map(|(method, operation)| (method.to_owned(), operation)).collect();
    let mut parameters = segments.to_vec();
    parameters.push(json!({
        "name": "pretty", "in": "query", "description": "Anything but false: the answer has line breaks.",
        "schema": { "type": "string", "uniqueItems": true },
    }));
    item.insert("parameters".to_owned(), parameters.into());
    Value::Object(item)
}

/// Adds a kind's paths below `base` (`/apis/apps/v1`).
pub(super) fn add(paths: &mut Map<String, Value>, base: &str, kind: &dyn Strategy, server_side_apply: bool) {
    let info = kind.info();
    let about = |name: String| About {
        info,
        identity: [info.group, info.version, info.kind],
        definition: info.definition(),
        name,
        words: format!("the specified {}", info.kind),
        server_side_apply,
        merges_lists: matches!(kind.schema(), Schema::BuiltIn(_)),
        returns_deleted: kind.returns_deleted(),
    };
    let mut segments = Vec::new();
    let mut collection = format!("{base}/{}", info.plural);
    let mut own = about(info.kind.to_owned());
    if info.namespaced {
        paths.insert(collection, item(&[], vec![("get", own.list("ForAllNamespaces"))]));
        collection = format!("{base}/namespaces/{{namespace}}/{}", info.plural);
        segments.push(namespace());
        own = about(format!("Namespaced{}", info.kind));
    }
    let mut operations = vec![("get", own.list("")), ("post", own.post())];
    // With a namespace goes everything in it: they are deleted one by one.
    if own.definition != "io.k8s.api.core.v1.Namespace" {
        operations.push(("delete", own.delete_collection()));
    }
    paths.insert(collection.clone(), item(&segments, operations));
    segments.push(segment("name", &format!("name of the {}", info.kind)));
    let operations = vec![("get", own.get()), ("put", own.put()), ("patch", own.patch()), ("delete", own.delete())];
    paths.insert(format!("{collection}/{{name}}"), item(&segments, operations));
    for part in info.subresources {
        let path = part.path();
        let mut about = about(format!("{}{}", own.name, capitalized(path)));
        about.words = format!("{path} of the specified {}", info.kind);
        paths.insert(format!("{collection}/{{name}}/{path}"), item(&segments, operations_of(*part, about)));
    }
}

/// Adds the one path of a kind that is only ever created.
pub(super) fn add_review(paths: &mut Map<String, Value>, base: &str, info: &KindInfo) {
    let (scope, within, segments) = match info.namespaced {
        true => ("Namespaced", "/namespaces/{namespace}", vec![namespace()]),
        false => ("", "", Vec::new()),
    };
    let about = About {
        info,
        identity: [info.group, info.version, info.kind],
        definition: info.definition(),
        name: format!("{scope}{}", info.kind),
        words: String::new(),
        server_side_apply: false,
        merges_lists: false,
        returns_deleted: false,
    };
    paths.insert(format!("{base}{within}/{}", info.plural), item(&segments, vec![("post", about.post())]));
}

fn namespace() -> Value {
    segment("namespace", "object name and auth scope, such as for teams and projects")
}

/// The methods of a part, and what they are about.
fn operations_of(part: Subresource, mut about: About<'_>) -> Vec<(&'static str, Value)> {
    let other = match part {
        Subresource::Scale => Some((["autoscaling", "v1", "Scale"], "io.k8s.api.autoscaling.v1.Scale")),
        Subresource::Binding => Some((["", "v1", "Binding"], "io.k8s.api.core.v1.Binding")),
        Subresource::Eviction => Some((["policy", "v1", "Eviction"], "io.k8s.api.policy.v1.Eviction")),
        Subresource::Token => {
            Some((["authentication.k8s.io", "v1", "TokenRequest"], "io.k8s.api.authentication.v1.TokenRequest"))
        }
        Subresource::Exec => Some((["", "v1", "PodExecOptions"], "")),
        Subresource::Attach => Some((["", "v1", "PodAttachOptions"], "")),
        Subresource::PortForward => Some((["", "v1", "PodPortForwardOptions"], "")),
        Subresource::Proxy => Some((["", "v1", about.info.proxy_options()], "")),
        Subresource::Log => Some((about.identity, "")),
        _ => None,
    };
    if let Some((identity, definition)) = other {
        (about.identity, about.definition) = (identity, definition.to_owned());
    }
    match part {
        Subresource::Status
        | Subresource::Scale
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval => {
            vec![("get", about.get()), ("put", about.put()), ("patch", about.patch())]
        }
        Subresource::Finalize => vec![("put", about.put())],
        Subresource::Binding | Subresource::Eviction | Subresource::Token => vec![("post", about.post())],
        Subresource::Log => vec![("get", about.get())],
        Subresource::Proxy => {
            ["get", "post", "put", "patch", "delete"].map(|method| (method, about.connect(method))).into()
        }
        Subresource::Exec | Subresource::Attach | Subresource::PortForward => {
            vec![("get", about.connect("get")), ("post", about.connect("post"))]
        }
    }
}
