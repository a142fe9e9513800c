//! Conversion of a static pod manifest into the pod that the node runs.
//!
//! Mirrors Kubernetes' `pkg/kubelet/config/common.go`.

use k8s_openapi::api::core::v1::Pod;
use raftsman_apimachinery::value::{At, set};
use raftsman_apimachinery::yaml;
use raftsman_node_objects::cache::api_references;
use raftsman_node_objects::pod::SOURCE_ANNOTATION;
use raftsman_resources::registry;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use std::collections::BTreeSet;

/// Identifies the manifest of a static pod.
pub const HASH_ANNOTATION: &str = "kubernetes.io/config.hash";

/// The source of a manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    File(String),
    Url(String),
}

/// The UIDs of the pods that the runtime had when the agent started.
pub type ExistingPods = BTreeSet<String>;

/// Parses a YAML or JSON manifest into this node's pods. A file holds one pod; a URL may serve a list.
///
/// A pod that is among the `existing` ones is not rejected by validation. An agent accepted its manifest before, and a rule
/// that has become stricter is no order to stop it.
///
/// # Errors
///
/// A user-facing message that says why the manifest is invalid.
pub fn parse_manifest(text: &str, origin: &Origin, node: &str, existing: &ExistingPods) -> Result<Vec<Pod>, String> {
    let value = yaml::read(text).map_err(|error| error.to_string())?;
    match (value.text("kind"), origin) {
        ("PodList", Origin::Url(_)) => {
            value.list("items").iter().map(|item| build_pod(item.clone(), origin, node, existing)).collect()
        }
        ("Pod" | "", _) => Ok(vec![build_pod(value, origin, node, existing)?]),
        (other, _) => Err(format!("expected kind Pod, found {other:?}")),
    }
}

fn build_pod(mut pod: Value, origin: &Origin, node: &str, existing: &ExistingPods) -> Result<Pod, String> {
    let strategy = registry::by_kind("", "v1", "Pod").ok_or("kind Pod is not registered")?;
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
    annotations.insert(HASH_ANNOTATION.to_owned(), json!(uid));
    annotations
        .insert(SOURCE_ANNOTATION.to_owned(), json!(if matches!(origin, Origin::File(_)) { "file" } else { "http" }));
    set(&mut pod, "metadata.annotations", Value::Object(annotations));

    if matches!(origin, Origin::File(_)) {
        // Tolerate all NoExecute taints, so that node problems do not evict the pod.
        let mut tolerations = pod.list("spec.tolerations").to_vec();
        tolerations.push(json!({"operator": "Exists", "effect": "NoExecute"}));
        set(&mut pod, "spec.tolerations", Value::Array(tolerations));
    }

    strategy.default(&mut pod);

    if let Some(cause) = strategy.validate(&pod).into_iter().next() {
        let error = format!("{}: {}", cause.field, cause.message);
        if !existing.contains(&uid) {
            return Err(error);
        }
        tracing::warn!(
            pod = name,
            error,
            "invalid static pod manifest; the existing pod runs on, but a new one would be rejected"
        );
    }

    set(&mut pod, "metadata.uid", uid);
    set(&mut pod, "status", json!({"phase": "Pending"}));
    let pod: Pod = serde_json::from_slice(pod.to_string().as_bytes()).map_err(|error| {
        // The position refers to the serialized pod, not to the user's file.
        error.to_string().replace(&format!(" at line {} column {}", error.line(), error.column()), "")
    })?;

    match pod.spec.as_ref().and_then(|spec| api_references(spec).next()) {
        Some(reference) => Err(format!("a static pod cannot refer to other objects of the API: {reference}")),
        None => Ok(pod),
    }
}

/// Derives a stable UID from the manifest and its location.
fn fingerprint(pod: &Value, origin: &Origin, node: &str) -> String {
    let location = match origin {
        Origin::File(path) => format!("host:{node}file:{path}"),
        Origin::Url(url) => format!("url:{url}"),
    };
    let hash = Sha256::digest(format!("{pod}{location}"));
    hash.iter().take(16).map(|byte| format!("{byte:02x}")).collect()
}
