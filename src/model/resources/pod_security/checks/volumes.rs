//! Pod Security checks for volume types.
//!
//! Mirrors these files of Kubernetes:
//! - `staging/src/k8s.io/pod-security-admission/policy/check_hostPathVolumes.go`
//! - `staging/src/k8s.io/pod-security-admission/policy/check_restrictedVolumes.go`

use super::{Violation, plural, quoted};
use raftsman_apimachinery::value::At;
use serde_json::Value;
use std::collections::BTreeSet;

/// The volume types that the restricted level allows.
const ALLOWED_VOLUME_TYPES: &[&str] = &[
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

fn name(volume: &Value) -> &str {
    volume.text("name")
}

/// `volume "a"`, `volumes "a", "b"`.
fn format_volumes(volumes: &[&Value]) -> String {
    format!("{} {}", plural("volume", volumes.len()), quoted(volumes.iter().map(|volume| name(volume))))
}

pub(super) fn host_paths(pod: &Value, _: u64) -> Option<Violation> {
    let bad: Vec<&Value> = pod.list("spec.volumes").iter().filter(|volume| volume.has("hostPath")).collect();
    (!bad.is_empty()).then(|| Violation { reason: "hostPath volumes", detail: format_volumes(&bad) })
}

pub(super) fn restricted(pod: &Value, _: u64) -> Option<Violation> {
    let is_allowed = |volume: &&Value| ALLOWED_VOLUME_TYPES.iter().any(|kind| volume.has(kind));
    let bad: Vec<&Value> = pod.list("spec.volumes").iter().filter(|volume| !is_allowed(volume)).collect();
    if bad.is_empty() {
        return None;
    }

    let kind = |volume: &&Value| {
        let mut fields = volume.as_object().into_iter().flat_map(|fields| fields.keys());
        fields.find(|field| *field != "name").map_or_else(|| "unknown".to_owned(), Clone::clone)
    };
    let kinds: BTreeSet<String> = bad.iter().map(kind).collect();

    let uses = if bad.len() == 1 { "uses" } else { "use" };
    let noun = plural("restricted volume type", kinds.len());
    let detail = format!("{} {uses} {noun} {}", format_volumes(&bad), quoted(kinds.iter().map(String::as_str)));
    Some(Violation { reason: "restricted volume types", detail })
}
