//! From a manifest to the pod that the node runs. Pure.

use crate::world::api_objects;
use k8s_openapi::api::core::v1::Pod;
use raftsman_api::registry;
use raftsman_api::value::{At, set};
use raftsman_api::yaml;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

/// Annotation of a static pod: which manifest it is of.
pub const HASH: &str = "kubernetes.io/config.hash";
/// Annotation of its mirror: the same.
pub const MIRROR: &str = "kubernetes.io/config.mirror";
const SOURCE: &str = "kubernetes.io/config.source";

/// Whether a pod comes from a manifest of this node. [`crate::plan::gather`] overwrites the annotation in pods from the API.
pub fn is_static(pod: &Pod) -> bool {
    pod.metadata.annotations.as_ref().and_then(|all| all.get(SOURCE)).is_some_and(|source| source != "api")
}

/// Where a manifest is from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    /// A file, by its path.
    File(String),
    /// An address.
    Url(String),
}

/// The pods of a manifest (YAML or JSON), as this node runs them: a file holds one, an address may give a list.
///
/// # Errors
/// What is wrong with the manifest, for people who wrote it.
pub fn read(text: &str, origin: &Origin, node: &str) -> Result<Vec<Pod>, String> {
    let value = yaml::read(text).map_err(|error| error.to_string())?;
    match (value.text("kind"), origin) {
        ("PodList", Origin::Url(_)) => value.list("items").iter().map(|item| pod(item.clone(), origin, node)).collect(),
        ("Pod" | "", _) => Ok(vec![pod(value, origin, node)?]),
        (other, _) => Err(format!("kind {other:?} is no Pod")),
    }
}

fn pod(mut pod: Value, origin: &Origin, node: &str) -> Result<Pod, String> {
    let strategy = registry::by_kind("", "v1", "Pod").ok_or("pods are not known")?;
    let name = pod.text("metadata.name").to_owned();
    if name.is_empty() {
        return Err("metadata.name: Required value".to_owned());
    }
    let uid = match pod.text("metadata.uid") {
        "" => fingerprint(&pod, origin, node),
        uid => uid.to_owned(),
    };
    if pod.text("metadata.namespace").is_empty() {
        set(&mut pod, "metadata.namespace", "default");
    }
    set(&mut pod, "apiVersion", "v1");
    set(&mut pod, "kind", "Pod");
    set(&mut pod, "metadata.name", format!("{name}-{}", node.to_lowercase()));
    set(&mut pod, "spec.nodeName", node);
    let mut annotations = pod.map("metadata.annotations").cloned().unwrap_or_default();
    annotations.insert(HASH.to_owned(), json!(uid));
    annotations.insert(SOURCE.to_owned(), json!(if matches!(origin, Origin::File(_)) { "file" } else { "http" }));
    set(&mut pod, "metadata.annotations", Value::Object(annotations));
    if matches!(origin, Origin::File(_)) {
        // A node in trouble keeps what its administrator put there.
        let mut tolerations = pod.list("spec.tolerations").to_vec();
        tolerations.push(json!({"operator": "Exists", "effect": "NoExecute"}));
        set(&mut pod, "spec.tolerations", Value::Array(tolerations));
    }
    strategy.default(&mut pod);
    if let Some(cause) = strategy.validate(&pod).into_iter().next() {
        return Err(format!("{}: {}", cause.field, cause.message));
    }
    set(&mut pod, "metadata.uid", uid);
    set(&mut pod, "status", json!({"phase": "Pending"}));
    let pod: Pod = serde_json::from_value(pod).map_err(|error| error.to_string())?;
    match pod.spec.as_ref().and_then(|spec| api_objects(spec).next()) {
        Some(named) => Err(format!("a static pod cannot refer to other objects of the API: {named}")),
        None => Ok(pod),
    }
}

/// The same for the same manifest at the same place.
fn fingerprint(pod: &Value, origin: &Origin, node: &str) -> String {
    let place = match origin {
        Origin::File(path) => format!("host:{node}file:{path}"),
        Origin::Url(url) => format!("url:{url}"),
    };
    let hash = Sha256::digest(format!("{pod}{place}"));
    hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}
